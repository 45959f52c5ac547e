"""The store sends a node its record only when that is new."""

from contextlib import aclosing

import pytest
from redis.asyncio import Redis

from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.adapters.redis import store as module
from peerupgrade.adapters.redis.link import RedisLink
from peerupgrade.adapters.redis.store import RedisStore
from peerupgrade.adapters.redis.url import parse_store_url
from peerupgrade.core.messages.requests import Init, ReadRecord, ReleaseHold, SetHold
from tests.support.server import answering, greet

pytestmark = pytest.mark.asyncio


async def test_a_record_is_sent_only_to_those_who_do_not_have_it(tmp_path, monkeypatch):
    read, original = [], module.record_from_fields
    monkeypatch.setattr(module, "record_from_fields", lambda one: read.append(1) or original(one))
    async with EmbeddedServer(tmp_path) as server:
        link = RedisLink(parse_store_url(server.url), timeout_s=5.0, slot_key="k")
        one, other = (RedisStore(link, "known", timeout_s=5.0) for _ in range(2))
        first = await one.call(Init("g", 1, 0))
        assert (await one.call(ReadRecord())) == first
        assert len(read) == 1
        held = await other.call(SetHold("ann", "why"))
        assert (await one.call(ReadRecord())).record == held.view.record
        assert len(read) == 3  # neither had it
        released = await other.call(ReleaseHold("ann"))
        one.learn(released.view.record)
        assert (await one.call(ReadRecord())).record == released.view.record
        assert len(read) == 4
        async with Redis.from_url(server.url) as client:
            await client.flushall()
        assert (await one.call(ReadRecord())).record is None
        await one.aclose()
        await other.aclose()


async def test_a_failure_names_the_request():
    async def refuse(reader, writer):
        await greet(reader, writer)
        await reader.read(1000)
        writer.close()

    async with answering(refuse) as port:
        link = RedisLink(parse_store_url(f"redis://127.0.0.1:{port}"), timeout_s=5.0, slot_key="k")
        async with aclosing(RedisStore(link, "known", timeout_s=5.0)) as store:
            assert (await store.call(ReadRecord())).reason.startswith("cannot read: ")
