"""A node does not join while the master's peerupgrade is too old to run beside it (R36)."""

import asyncio

import pytest
import pytest_asyncio
from redis.asyncio import Redis

from peerupgrade import Node, RefusedError, Settings
from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.support.waiting import WAIT_S, until

pytestmark = pytest.mark.asyncio

ADVICE = "upgrade peerupgrade on all nodes to 0.6.0 first, or stop all of them"
each_kind = pytest.mark.parametrize("ephemeral", [False, True], ids=["host", "container"])


@pytest_asyncio.fixture
async def make(tmp_path, monkeypatch):
    def make(name, release="0.6.0", **given):
        monkeypatch.setattr("peerupgrade.runtime.life.declaration.__version__", release)
        if not given.get("ephemeral"):
            given |= {"state_dir": str(tmp_path / name)}
        return Node(
            Settings(name=name, installed="1.0", store=server.url, quarantine_s=0.1, **given)
        )

    async with EmbeddedServer(tmp_path / "server") as server:
        yield make


@each_kind
async def test_a_new_node_does_not_start_until_that_master_has_stopped(make, ephemeral):
    async with asyncio.timeout(WAIT_S):
        async with make("old", "0.5.9", on_stop="stay") as old:
            with pytest.raises(
                RefusedError, match=r"the master, old, runs peerupgrade 0\.5\.9"
            ) as no:
                await make("new", ephemeral=ephemeral).__aenter__()
            assert (no.value.rule, no.value.hint) == ("older_release", ADVICE)
            assert (await old.operations.report()).snapshot.members.keys() == {"old"}
        async with make("new", ephemeral=ephemeral) as new:
            assert new.acting == "1.0"


async def test_a_member_whose_program_may_run_waits_and_then_joins_by_itself(make, caplog):
    async with make("old", "0.5.9") as old:
        async with make("b", "0.5.9", on_stop="stay"):
            pass
        node = make("b", on_stop="stay")
        await node.start()
        await until(lambda: ADVICE in caplog.text)
        assert (await old.operations.report()).snapshot.members["b"].release == "0.5.9"
    async with asyncio.timeout(WAIT_S):
        while (await node.operations.report()).snapshot.members["b"].release != "0.6.0":
            await asyncio.sleep(0.05)
    await node.stop()


@each_kind
async def test_the_entry_and_the_lock_of_a_killed_master_only_delay_the_start(make, ephemeral):
    old, keys = make("old", "0.5.9", on_stop="stay"), "pu:{default}:"
    async with asyncio.timeout(WAIT_S), Redis.from_url(old.settings.store) as store:
        async with old:
            entry = await store.hget(keys + "members", "old")
        await store.hset(keys + "members", "old", entry)
        await store.set(keys + "lock", "of the killed master", px=1500)
        async with make("new", ephemeral=ephemeral) as new:
            assert len((await new.operations.report()).snapshot.members) == 2


async def test_the_lock_of_a_successor_is_not_taken_for_that_of_the_killed_master(make):
    old, keys = make("old", "0.5.9", on_stop="stay"), "pu:{default}:"
    async with asyncio.timeout(WAIT_S), Redis.from_url(old.settings.store) as store:
        async with old:
            entry = await store.hget(keys + "members", "old")
        await store.hset(keys + "members", "old", entry)
        await store.set(keys + "lock", "of a successor", px=3000)
        await store.config_resetstat()
        new = make("new")
        await new.start()
        while "cmdstat_pttl" not in await store.info("commandstats"):
            await asyncio.sleep(0.01)
        await store.persist(keys + "lock")
        await store.hincrby(keys + "record", "epoch", 1)
        await new.wait_operating()
        assert new.acting == "1.0"
        await new.stop()


async def test_it_joins_beside_an_outdated_member_that_is_not_master(make):
    async with make("first"), make("old", "0.5.9"), make("new") as new:
        assert new.acting == "1.0"


async def test_a_node_announces_all_that_keeps_0_6_0_from_taking_it_for_outdated(make):
    async with make("a") as node:
        own = (await node.operations.report()).snapshot.members["a"]
    assert (own.reports_probes, own.takes_job_locks) == (True, True)
    assert (own.reversible, own.backlogs, own.check_in_ms) == ({}, (), 5000)
