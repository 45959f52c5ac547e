"""Commands for the keys that encrypt packets between nodes: `keygen` and `keyring`.

Keys are never arguments, which every user of the machine can see.
"""

from __future__ import annotations

import sys
from dataclasses import dataclass
from getpass import getpass
from typing import Annotated

from cyclopts import Parameter

from peerupgrade.adapters.keyring_file import KeyringFile
from peerupgrade.adapters.wire.keyring import Key, Keyring
from peerupgrade.base.reading.texts import decode
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import flag
from peerupgrade.cli.options.target import Output
from peerupgrade.cli.outputs import ChangedKeys, KeyList, KnownKey
from peerupgrade.cli.terminal.show import print_message, print_table, print_value

_KEY_BYTES_MAX = 1024


@Parameter(name="*")
@dataclass(frozen=True, slots=True, kw_only=True)
class KeyringOptions:
    """The options that all `peerupgrade keyring` commands share."""

    keyring: Annotated[
        str, Parameter(env_var="PEERUPGRADE_KEYRING", help="File with the gossip keys.")
    ]
    output: Output = "table"


_Name = Annotated[str, Parameter(help="Id of the key, as shown by `keyring list`.")]


@command("keygen")
def keygen() -> None:
    """Print a new gossip key.

    Such a key encrypts the packets that nodes send to each other directly (gossip).

    Examples:
        (umask 077; peerupgrade keygen > new.key)
    """
    print(Key.new().to_text())


@command("keyring list", prints="cli.outputs:KeyList")
def list_(*, place: KeyringOptions) -> None:
    """List the ids of the keys; the keys themselves are never shown.

    The keys encrypt the packets that nodes send to each other directly (gossip).

    Examples:
        peerupgrade keyring list --keyring gossip.keys
    """
    keyring = KeyringFile(place.keyring).load()
    if place.output == "json":
        print_value(KeyList(_known_keys(keyring)))
        return
    print_table(
        ("KEY", "ENCRYPTS"), ((k.name, "yes" if k is keyring.sealing else "") for k in keyring.keys)
    )


@command("keyring add", prints="cli.outputs:ChangedKeys")
def add(
    *,
    new: Annotated[bool, flag("Create a key instead of reading one.")] = False,
    place: KeyringOptions,
) -> None:
    """Add a key, read from standard input, and print its id.

    The key decrypts the packets that other nodes send directly (gossip). To encrypt with it, run
    `keyring use`. The first key of a new file encrypts immediately.

    Examples:
        peerupgrade keyring add --keyring gossip.keys < new.key
        peerupgrade keyring add --new --keyring gossip.keys
    """
    key = Key.new() if new else _read_key()
    file = KeyringFile(place.keyring)
    with file.editing():
        keyring = file.load().adding(key) if file.path.exists() else Keyring([key])
        file.save(keyring)
    if key is keyring.sealing:
        _report(place, keyring, key, "encrypts: copy the file to every node")
    else:
        _report(place, keyring, key, "can decrypt: add it on all nodes, then run keyring use")


@command("keyring use", prints="cli.outputs:ChangedKeys")
def use(key: _Name, /, *, place: KeyringOptions) -> None:
    """Encrypt packets with another key, once every node has it.

    This concerns the packets that nodes send to each other directly (gossip).

    Examples:
        peerupgrade keyring use 1a2b3c4d --keyring gossip.keys
    """
    file = KeyringFile(place.keyring)
    with file.editing():
        keyring = file.load().using(key)
        file.save(keyring)
    _report(
        place, keyring, keyring.sealing, "encrypts: use it on all nodes, then remove the old one"
    )


@command("keyring remove", prints="cli.outputs:ChangedKeys")
def remove(key: _Name, /, *, place: KeyringOptions) -> None:
    """Remove a key, once no node encrypts with it.

    The keys encrypt the packets that nodes send to each other directly (gossip).

    Examples:
        peerupgrade keyring remove 1a2b3c4d --keyring gossip.keys
    """
    file = KeyringFile(place.keyring)
    with file.editing():
        before = file.load()
        keyring = before.removing(key)
        file.save(keyring)
    _report(place, keyring, before.named(key), "is removed")


def _read_key() -> Key:
    if sys.stdin.isatty():
        return Key.from_text(getpass("key: "))
    return Key.from_text(decode(sys.stdin.buffer.read(_KEY_BYTES_MAX), "the standard input"))


def _report(place: KeyringOptions, keyring: Keyring, key: Key, message: str) -> None:
    if place.output == "json":
        print_value(ChangedKeys(_known_keys(keyring), key.name))
        return
    print(key.name)
    sealing = "" if key is keyring.sealing else f"; {keyring.sealing.name} encrypts"
    print_message(f"key {key.name} {message}{sealing}")


def _known_keys(keyring: Keyring) -> list[KnownKey]:
    return [KnownKey(key.name, key is keyring.sealing) for key in keyring.keys]
