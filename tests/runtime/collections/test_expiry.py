"""A program can read the expiry of a record, and keep it when it writes the record again."""

from dataclasses import astuple
from datetime import timedelta

import pytest

from peerupgrade import ConflictError, DataError, Record
from tests.runtime.collections.conftest import register_1


async def with_an_expiring_note(cluster):
    notes = (await cluster.start("a", "1.0", register_1)).collection("notes")
    await notes.put("k", "milk", ttl_s=60)
    return notes, await notes.get("k")


async def test_a_write_can_keep_the_expiry(cluster):
    notes, before = await with_an_expiring_note(cluster)
    await cluster.advance(seconds=40)
    stamp = await notes.put("k", "tea", expect=before.stamp, keep_ttl=True)
    (after,) = [record async for record in notes.scan()]
    assert (after.value, after.expires_at) == ("tea", before.expires_at)
    await cluster.advance(seconds=21)
    with pytest.raises(ConflictError, match="does not exist"):
        await notes.put("k", "rice", expect=stamp, keep_ttl=True)


async def test_by_default_a_write_replaces_the_expiry(cluster):
    notes, before = await with_an_expiring_note(cluster)
    await notes.put("k", "tea", ttl_s=90)
    assert (await notes.get("k")).expires_at - before.expires_at == timedelta(seconds=30)
    await notes.put("k", "tea")
    assert (await notes.get("k")).expires_at is None
    with pytest.raises(DataError, match="both ttl_s and keep_ttl"):
        await notes.put("k", "tea", ttl_s=5, keep_ttl=True)


async def test_the_expiry_is_no_field_of_a_record(cluster):
    _, record = await with_an_expiring_note(cluster)
    made = Record("k", "milk", "1.0", record.stamp)
    assert (record, astuple(record)) == (made, ("k", "milk", "1.0", record.stamp))
    assert made.expires_at is None


async def test_an_expired_record_does_not_return_as_a_permanent_one(cluster):
    notes, _ = await with_an_expiring_note(cluster)
    await cluster.advance(seconds=61)
    with pytest.raises(ConflictError, match="no expiry to keep"):
        await notes.put("k", "tea", keep_ttl=True)
    assert await notes.get("k") is None
