"""Values keep their type, except where older releases must read them."""

import asyncio
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pytest

from peerupgrade.core.messages.requests import StoredDocument
from peerupgrade.runtime.collections import types
from peerupgrade.runtime.collections.formats import Formats
from peerupgrade.runtime.life import declaration
from tests.support.values import replace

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
    assert types.decode_json(types.encode_json(value, keeps_types=True)) == value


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
    assert formats.decode(StoredDocument("1.0", 1, formats.encode(DAY, None, "1.0"))) == DAY


@dataclass
class Note:
    text: str
    day: date = DAY
    _length: int = 0


def test_the_fields_of_a_dataclass_keep_their_types():
    found = types.decode(types.encode([Note("buy milk")], keeps_types=True))
    assert found == [{"text": "buy milk", "day": DAY}]


async def test_what_changes_is_logged_once_with_its_key(cluster, caplog):
    node = await cluster.start("n1", "1.0", lambda node: node.collection("notes").format("1.0"))
    for key in ("monday", "tuesday"):
        await node.collection("notes").put(key, Note("buy milk"))
    (warning,) = [one.getMessage() for one in caplog.records if one.levelname == "WARNING"]
    assert warning == "record 'monday' of 'notes': Note is read back as dict"


async def test_a_field_that_the_older_format_does_not_keep_is_logged(cluster, caplog):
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
    assert "priority" not in caplog.text
    await notes.put("monday", {"text": "buy milk", "priority": "high"})
    assert "record 'monday' of 'notes': priority changes or is lost" in caplog.text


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


async def test_the_log_names_the_moment_from_which_types_are_kept(cluster, caplog, monkeypatch):
    def register(node):
        node.collection("notes").format("1.0")
        node.collection("texts", plain=True).format("1.0")

    config = declaration._config
    with monkeypatch.context() as older:
        older.setattr(declaration, "_config", lambda *a: replace(config(*a), highest_level=2))
        old = await cluster.start("old", "1.0", register)
    notes = (await cluster.start("new", "1.0", register)).collection("notes")
    await notes.put("day", DAY)
    assert (await notes.get("day")).value == "2026-01-02"
    assert "Once the last node has" in caplog.text
    assert "From now on" not in caplog.text
    await old.stop(leave=True)
    async with asyncio.timeout(30):
        while "From now on" not in caplog.text:
            await asyncio.sleep(0.05)
    assert "node.collection('notes', plain=True)" in caplog.text
    assert "texts" not in caplog.text
