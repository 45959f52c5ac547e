"""JSON that the commands `gates` and `keyring` print."""

from __future__ import annotations

from msgspec import Struct


class Gates(Struct, frozen=True):
    """The JSON output of `peerupgrade gates`: the places that depend on the acting version."""

    gates: list[FoundGate]


class FoundGate(Struct, frozen=True):
    """A call in a program that depends on the acting version; `problem` is null if it is fine."""

    path: str
    line: int
    call: str
    version: str
    problem: str | None


class KeyList(Struct, frozen=True):
    """The JSON output of `peerupgrade keyring list`."""

    keys: list[KnownKey]


class ChangedKeys(KeyList, frozen=True):
    """The JSON output of `keyring add`, `use` and `remove`; `key` is the affected key's id."""

    key: str = ""


class KnownKey(Struct, frozen=True):
    """A key that encrypts the packets between nodes.

    `key` is its id, and `seals` says whether outgoing packets are encrypted with this key.
    """

    key: str
    seals: bool
