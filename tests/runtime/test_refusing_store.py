"""A store that answers and refuses, or holds something else, is not a store that is away."""

import asyncio
import logging
from dataclasses import replace

import pytest
import pytest_asyncio
from redis.asyncio import Redis

import peerupgrade
from peerupgrade.adapters.embedded.binary import available_servers
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.adapters.redis.link import RedisLink
from peerupgrade.adapters.redis.store import RedisStore
from peerupgrade.adapters.redis.url import parse_store_url
from peerupgrade.core.messages.requests import Init

KEYS = Keys("default")
PROTECTED = "enable-protected-configs yes"  # so that its directory can be taken away
pytestmark = pytest.mark.asyncio


@pytest_asyncio.fixture
async def raw(tmp_path):
    async with (
        EmbeddedServer(tmp_path / "server", tcp=True, extra_config=[PROTECTED]) as server,
        Redis.from_url(server.url, decode_responses=True) as client,
    ):
        client.url = server.url
        yield client


async def full(raw, _directory):
    await raw.config_set("maxmemory", 1)


async def roomy(raw):
    await raw.config_set("maxmemory", 0)


async def unsaved(raw, directory):
    (directory / "gone").mkdir()
    await raw.config_set("dir", str(directory / "gone"))
    (directory / "gone").rmdir()
    await raw.config_set("save", "3600 1")
    await raw.bgsave()
    while (await raw.info("persistence"))["rdb_last_bgsave_status"] == "ok":
        await asyncio.sleep(0.01)


async def saved(raw):
    await raw.config_set("stop-writes-on-bgsave-error", "no")
    await raw.config_set("save", "")  # else it cannot end in order


async def replica(raw, _directory):
    await raw.execute_command("REPLICAOF", "127.0.0.1", 1)


async def primary(raw):
    await raw.execute_command("REPLICAOF", "NO", "ONE")


async def foreign(raw, _directory):
    if await raw.exists(KEYS.record):
        await raw.rename(KEYS.record, "kept")
    await raw.set(KEYS.record, "something else")


async def own(raw):
    await raw.delete(KEYS.record)
    if await raw.exists("kept"):
        await raw.rename("kept", KEYS.record)


async def garbled(raw, _directory):
    await raw.hsetnx(KEYS.record, "generation", "g")
    await raw.hset(KEYS.record, "bootstrap_expect", "many")


async def readable(raw):
    await raw.hset(KEYS.record, "bootstrap_expect", "1")
    if not await raw.hexists(KEYS.record, "acting"):
        await raw.delete(KEYS.record)


STATES = {  # begin, end, the server's words, the remedy, what the doctor says
    "full": (full, roomy, "OOM command not allowed", "increase its maxmemory", "out of memory"),
    "cannot save": (
        unsaved,
        saved,
        "MISCONF",
        "free disk space or repair",
        "cannot write to its disk",
    ),
    "read-only": (replica, primary, "read-only", "URL of the primary", "accepts no writes"),
    "wrong type": (foreign, own, "WRONGTYPE", "peerupgrade doctor to find the key", KEYS.record),
    "unreadable": (garbled, readable, "many", "another program", "many"),
}


async def at_rest(node):
    async with asyncio.timeout(120):
        await node.wait_operating()
        while (await node.operations.report()).blockers:
            await asyncio.sleep(0.05)


async def blocked(node):
    """The reasons, once the store is among them."""
    async with asyncio.timeout(120):
        while True:
            report = await node.operations.report()
            if "store_refuses" in {one.code for one in report.blockers}:
                return report
            await asyncio.sleep(0.05)


@pytest.mark.parametrize("formed", [True, False])
@pytest.mark.parametrize("state", STATES)
async def test_it_is_a_reason_of_its_own(state, formed, raw, tmp_path, caplog):
    begin, end, words, remedy, cause = STATES[state]
    caplog.set_level(logging.WARNING)
    settings = peerupgrade.Settings(
        name="a",
        installed="1.0",
        store=raw.url,
        state_dir=str(tmp_path),
        quarantine_s=0.1,
        lock_ttl_s=0.6,
    )
    node = peerupgrade.Node(settings)
    if not formed:
        await begin(raw, tmp_path)
    try:
        await node.start()
        if formed:
            await at_rest(node)  # else a commit could repair the record
            await begin(raw, tmp_path)
        await asyncio.sleep(1.0)  # long enough for a master to lose its lock
        report = await blocked(node)
        (blocker,) = [one for one in report.blockers if one.code == "store_refuses"]
        assert words in blocker.evidence
        assert remedy in blocker.remedy
        misleading = {"forming", "store_unreachable", "no_master"}
        assert misleading.isdisjoint(one.code for one in report.blockers)
        assert words in report.note
        (found,) = [one for one in await node.operations.doctor() if one.level == "error"]
        assert cause in found.text
        if not formed:
            assert words in caplog.text
        await end(raw)
        await at_rest(node)
    finally:
        await node.stop()


async def test_the_doctor_leaves_nothing_behind(raw, tmp_path):
    settings = peerupgrade.Settings(
        name="a", installed="1.0", store=raw.url, state_dir=str(tmp_path), quarantine_s=0.1
    )
    async with peerupgrade.Node(settings) as node:
        before = set(await raw.keys("*")) - {KEYS.lock}
        assert {one.level for one in await node.operations.doctor()} == {"ok"}
        assert set(await raw.keys("*")) - {KEYS.lock} == before


async def test_the_doctor_warns_if_the_members_can_need_more_connections(raw, tmp_path):
    """At rest a member has one connection, so the limit is reached only in an upgrade."""
    first = peerupgrade.Settings(
        name="a", installed="1.0", store=raw.url, state_dir=str(tmp_path / "a"), quarantine_s=0.1
    )
    async with peerupgrade.Node(first) as node:
        for name in "bcdefghijk":
            other = replace(first, name=name, state_dir=str(tmp_path / name), on_stop="stay")
            async with peerupgrade.Node(other):
                pass
        limit = await raw.config_get("maxclients")
        await raw.config_set("maxclients", 22)
        try:
            (found,) = [one for one in await node.operations.doctor() if one.level == "warning"]
        finally:
            await raw.config_set("maxclients", limit["maxclients"])
    assert found.text == "it accepts 22 connections, but 11 members need up to 23 in an upgrade"
    assert "maxclients" in found.hint


async def test_the_doctor_warns_of_another_number_of_partitions(raw, tmp_path):
    settings = peerupgrade.Settings(
        name="a", installed="1.0", store=raw.url, state_dir=str(tmp_path / "a"), quarantine_s=0.1
    )
    other = replace(settings, name="b", state_dir=str(tmp_path / "b"), partitions=4)
    async with peerupgrade.Node(settings), peerupgrade.Node(other) as node:
        (found,) = [one for one in await node.operations.doctor() if one.level == "warning"]
    assert found.text == "the setting partitions is 4, but the shared data has 1"


@pytest.mark.parametrize("command", ["XADD", "HGETALL", "EVALSHA", "SETRANGE"])
@pytest.mark.parametrize("binary", available_servers(), ids=lambda one: one.name)
async def test_a_command_that_the_server_does_not_know_is_named(command, binary, tmp_path):
    extra = [f'rename-command {command} ""']
    async with EmbeddedServer(tmp_path / "server", binary=binary, extra_config=extra) as server:
        link = RedisLink(parse_store_url(server.url), timeout_s=2.0, slot_key=KEYS.record)
        store = RedisStore(link, "default")
        try:
            if command == "SETRANGE":
                said = str(await store.refusal())
            else:
                with pytest.raises(peerupgrade.ConfigError) as refused:
                    await store.call(Init("g", 1, 0))
                said = str(refused.value)
            lacks = "does not let scripts run" if command == "XADD" else "does not know the command"
            assert f"{lacks} {command}" in said
        finally:
            await store.aclose()
