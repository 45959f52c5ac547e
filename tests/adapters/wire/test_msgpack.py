"""The msgpack library reads every kind of packet and of stored value that msgspec has written."""

import json
import re
import zlib
from base64 import b64decode
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import get_args
from uuid import UUID

import msgpack
import pytest

import peerupgrade
from peerupgrade.adapters.wire.fields import _HEADER, _from_fields, persisted_to_bytes
from peerupgrade.adapters.wire.packets import packet_from_bytes, packet_to_bytes
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.messages.packets import Packet
from peerupgrade.core.model.holds import Hold
from peerupgrade.runtime.collections import types
from tests.adapters.wire.packets import RECORD, SPREAD, heartbeats_of
from tests.releases.written import filled
from tests.support.values import replace

# For the code of each extension: a value, and what the extension contains.
EXTENSIONS = {
    100: ((1, "a"), [1, "a"]),
    101: ({1}, [1]),
    102: (frozenset({1}), [1]),
    103: (datetime.fromisoformat("2026-05-28T09:30"), "2026-05-28T09:30:00"),
    104: (date(2026, 5, 28), "2026-05-28"),
    105: (time(9, 30), "09:30:00"),
    106: (timedelta(1, 2, 3), [1, 2, 3]),
    107: (Decimal("1.50"), "1.50"),
    108: (UUID(int=1), "00000000-0000-0000-0000-000000000001"),
    109: ({date(2026, 5, 28): 1}, [[(104, "2026-05-28"), 1]]),
    110: (2**64, "0x10000000000000000"),
}


def read(data):
    """Decode with msgpack; an extension becomes a pair of its code and its content."""
    return msgpack.unpackb(
        data, strict_map_key=False, timestamp=3, ext_hook=lambda code, inner: (code, read(inner))
    )


@pytest.mark.parametrize("kind", get_args(Packet))
def test_a_packet(kind):
    packet = filled(kind)
    payload = packet_to_bytes(packet)
    sender, digest, *_, heartbeats = array = read(payload[1:])
    assert (sender, digest[0]) == (packet.sender, packet.digest.generation)
    assert [one[3] for one in heartbeats] == [one.installed for one in heartbeats_of(packet)]
    assert packet_from_bytes(payload[:1] + msgpack.packb(array)) == packet


def test_a_compressed_record_in_a_packet():
    record = replace(RECORD, level=3, hold=Hold("ann", "a long reason " * 100, 1))
    compressed = read(packet_to_bytes(replace(SPREAD, record=record))[1:])[2]
    assert read(zlib.decompress(compressed))["acting"] == "1.10"


def test_the_state_on_disk():
    state = filled(PersistedState)
    fields = read(persisted_to_bytes(state)[_HEADER.size :])
    assert _from_fields(PersistedState, fields) == state


@pytest.mark.parametrize("keeps_types", [False, True])
def test_a_document_of_the_types_that_msgpack_has(keeps_types):
    moment = datetime(2026, 5, 28, microsecond=1, tzinfo=UTC)
    value = {"größe": [None, True, -(2**63), 2**64 - 1, 0.1, b"\xff", moment], 7: {}}
    assert read(types.encode(value, keeps_types=keeps_types)) == value


@pytest.mark.parametrize("code", [*types._EXTENSIONS, types._PAIRS])
def test_a_document_with_an_extension(code):
    value, content = EXTENSIONS[code]
    assert read(types.encode(value, keeps_types=True)) == (code, content)


def test_the_checkpoint_of_a_hook():
    (packed,) = json.loads(types.encode_json(Decimal("1.50"))).values()
    assert read(b64decode(packed)) == (107, "1.50")


def test_nothing_else_writes_msgpack():
    package = Path(peerupgrade.__file__).parent
    writes = re.compile(r"msgpack(?:\.| import .*\b)(?:encode|Encoder|pack|Packer)")
    found = {
        path.relative_to(package).as_posix(): count
        for path in (*package.rglob("*.py"), *package.rglob("*.lua"))
        if (count := len(writes.findall(path.read_text("utf-8"))))
    }
    assert found == {
        "adapters/wire/fields.py": 1,
        "adapters/wire/packets.py": 1,
        "integrations/celery/records.py": 2,  # between a worker and its children
        "integrations/job_records.py": 1,  # plain text; see tests/releases/test_mixed_backlog.py
        "runtime/collections/parts.py": 1,  # to notice a change; nothing is stored or sent
        "runtime/collections/types.py": 4,
        "runtime/forks/family.py": 2,  # for forks of the same process; nothing is stored or sent
    }, "read the new kind of value in this file, and then count its encoder here"
