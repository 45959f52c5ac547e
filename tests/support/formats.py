"""Reads everything that one release of peerupgrade writes and another one reads.

The tests also run this with the last release: `python -P -m tests.support.formats`. It then reads
JSON that maps the names of `READERS` to bytes in base64, and prints the values as `plain` shows
them. If something imported here moves, keep the old place as well.
"""

import json
import sys
from base64 import b64decode

import msgspec

from peerupgrade.adapters import wire
from peerupgrade.adapters.wire.frames import Frames
from peerupgrade.adapters.wire.keyring import Key, Keyring
from peerupgrade.adapters.wire.packets import packet_from_bytes

KEYS = [Key(bytes(range(number, number + 32))) for number in (1, 2)]


def _fields(read):
    return lambda data: read(json.loads(data))


def _keyring(data):
    lines = [line for line in data.decode().splitlines() if not line.startswith("#")]
    return [Key.from_text(line).name for line in lines]


READERS = {
    "record in the store": _fields(wire.record_from_fields),
    "member in the store": _fields(wire.member_from_fields),
    "tombstone in the store": _fields(wire.tombstone_from_fields),
    "slot in the store": _fields(wire.slot_from_fields),
    "step in the store": _fields(wire.hook_from_fields),
    "RecordChanged": wire.broadcast_from_text,
    "MemberChanged": wire.broadcast_from_text,
    "MasterHeartbeat": wire.broadcast_from_text,
    "LockReleased": wire.broadcast_from_text,
    "MemberExcluded": wire.broadcast_from_text,
    "MemberReplaced": wire.broadcast_from_text,
    "StoreUnverified": wire.broadcast_from_text,
    "Ping": packet_from_bytes,
    "PingRequest": packet_from_bytes,
    "Ack": packet_from_bytes,
    "Update": packet_from_bytes,
    "Table": packet_from_bytes,
    "sealed frame": lambda data: Frames("blue", Keyring(KEYS)).open(data),
    "keyring": _keyring,
    "persisted state": wire.persisted_from_bytes,
}


def released_name(kind):
    """Return the name under which the kept releases know an internal type."""
    return {"HookState": "StepState", "HookPhase": "StepPhase"}.get(kind.__name__, kind.__name__)


def plain(value):
    """Return a value as JSON has it, with the name of its type."""
    name = released_name(type(value))
    return json.loads(msgspec.json.encode({"type": name, "value": value}))


def read_all(written):
    """Read what another release has written: name -> bytes in base64."""
    return {name: plain(READERS[name](b64decode(text))) for name, text in written.items()}


if __name__ == "__main__":
    json.dump(read_all(json.load(sys.stdin)), sys.stdout)
