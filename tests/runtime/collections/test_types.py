"""Values keep their type, except where older releases must read them."""

from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pytest

from peerupgrade import DataError
from peerupgrade.core.messages.requests import StoredDocument
from peerupgrade.runtime.collections import types
from peerupgrade.runtime.collections.formats import Formats

DAY = date(2026, 1, 2)
VALUES = [
    datetime(2026, 1, 2, 3, 4, tzinfo=UTC),
    datetime(2026, 1, 2, 3, 4, tzinfo=ZoneInfo("Europe/Berlin")),
    datetime(2026, 1, 2, 3, 4),  # noqa: DTZ001 - people store such ones
    DAY,
    time(3, 4, 5, 6),
    timedelta(days=-1, microseconds=3),
    Decimal("1.10"),
    UUID(int=5),
    (1, (2, DAY)),
    {1, 2},
    frozenset("a"),
    {"days": [(DAY, None)], "rest": b"x"},
    {DAY: 1, (1, 2): 2},
    {1: 1.5},
]
LARGE = [2**64, -(2**63) - 1, {2**70: (2**64 - 1, True)}]


@pytest.mark.parametrize("value", [*VALUES, *LARGE], ids=repr)
def test_a_value_is_read_as_it_was_written(value):
    found = types.decode(types.encode(value, keeps_types=True))
    assert (found, type(found)) == (value, type(value))
    assert types.decode_json(types.encode_json(value)) == value


@pytest.mark.parametrize("value", VALUES, ids=repr)
def test_older_releases_get_what_they_can_read(value):
    payload = types.encode(value, keeps_types=False)
    assert payload == msgspec.msgpack.encode(value)
    if payload != types.encode(value, keeps_types=True):
        assert types.decode(payload) != value


@pytest.mark.parametrize("value", LARGE, ids=repr)
def test_older_releases_get_no_large_integers(value):
    with pytest.raises(OverflowError):
        types.encode(value, keeps_types=False)


def test_codecs_of_the_application_get_plain_values():
    formats = Formats("days")
    formats.register("1.0", None, date.fromisoformat, None, None)
    assert formats.read(StoredDocument("1.0", 1, formats.encode(DAY, 0, 0).payload)) == DAY


@dataclass
class Note:
    text: str
    day: date = DAY
    _length: int = 0


def test_the_fields_of_a_dataclass_keep_their_types():
    found = types.decode(types.encode([Note("buy milk")], keeps_types=True))
    assert found == [{"text": "buy milk", "day": DAY}]


async def test_a_field_that_the_older_format_does_not_keep_is_refused(cluster):
    def old(node):
        node.collection("notes").format("1.0")

    def new(node):
        old(node)
        node.collection("notes").format(
            "2.0",
            upgrade=lambda text: {"text": text, "priority": "normal"},
            downgrade=lambda note: note["text"],
        )

    await cluster.start("n1", "1.0", old)
    notes = (await cluster.start("n2", "2.0", new)).collection("notes")
    await notes.put("monday", {"text": "buy milk", "priority": "normal"})
    with pytest.raises(DataError, match=r"'monday' of 'notes' is not written.* change priority"):
        await notes.put("monday", {"text": "buy bread", "priority": "high"})
    assert (await notes.get("monday")).value["text"] == "buy milk"


async def test_a_release_candidate_shows_what_is_new(cluster):
    node = await cluster.start("n1", "2.0rc1")
    assert node.is_active("2.0.dev0")
    assert not node.is_active("2.0")
    node = await cluster.install("n1", "2.0")
    await node.wait_settled("2.0")
    assert node.is_active("2.0.dev0")


async def test_a_plain_collection_returns_no_types_even_of_earlier_records(cluster, caplog):
    value, plain = {"day": DAY, "sums": (Decimal("1.10"),)}, {"day": "2026-01-02", "sums": ["1.10"]}
    first = await cluster.start("n1", "1.0", lambda node: node.collection("notes").format("1.0"))
    second = await cluster.start(
        "n2", "1.0", lambda node: node.collection("notes", plain=True).format("1.0")
    )
    typed, untyped = first.collection("notes"), second.collection("notes")
    await typed.put("earlier", value)
    await untyped.put("later", value)
    assert (await typed.get("earlier")).value == value
    assert (await untyped.get("earlier")).value == plain
    assert (await typed.get("later")).value == plain
    assert "notes" not in caplog.text  # a new cluster has its types from the start
