"""What each kept release has stored opens whole in this one."""

import json
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
from redis import Redis

import peerupgrade
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.adapters.migrations import first_format
from peerupgrade.core.admission import violated_level_rule
from peerupgrade.core.model.levels import HIGHEST_LEVEL, LOWEST_LEVEL
from tests.releases import fill
from tests.releases.stored import restore
from tests.support.releases import RELEASES

pytestmark = pytest.mark.asyncio

STORED = [release / "stored.json" for release in RELEASES]
on_every_release = pytest.mark.parametrize("stored", STORED, ids=lambda path: path.parent.name)


@asynccontextmanager
async def opened(stored, directory):
    async with EmbeddedServer(directory / "server", tcp=True) as server:
        restore(json.loads(stored.read_text()), server.url, directory / "state")
        yield lambda *names, **more: fill.make(server.url, directory / "state", *names, **more)


@pytest.mark.parametrize("level", range(1, HIGHEST_LEVEL + 1))
async def test_this_release_joins_a_cluster_of_every_earlier_level(level):
    assert violated_level_rule(level, LOWEST_LEVEL, HIGHEST_LEVEL) == ""


@on_every_release
async def test_shared_data_and_its_backlog(stored, tmp_path):
    async with opened(stored, tmp_path) as make:
        nodes = [make("data", name, "2.0") for name in "ab"]
        notes = fill.with_notes(nodes[0], newer=True)
        rebuilt = []

        @nodes[0].migration("2.0")
        async def rebuild(step):
            rebuilt.append(step.checkpoint)

        async with nodes[0], nodes[1]:  # both convert it
            assert [node.acting for node in nodes] == ["2.0", "2.0"]
            keys = [f"note {number}" for number in range(fill.RECORDS)]
            found = await notes.get_many(["short-lived", *keys])
            assert [found[key].value["text"] for key in keys] == [
                f"text of {key[5:]}" for key in keys
            ]
            report = await nodes[0].operations.report()
            record = report.snapshot.record
            assert (record.hold.reason, record.pause.reason) == ("holiday", "night")
            assert report.snapshot.slots["b"].by == "script"
            assert report.snapshot.collections["notes"].parked.keys() == {"broken"}
            assert rebuilt == []  # it is paused
            client = peerupgrade.Client(await nodes[0].serve(), fill.TOKEN)
            await client.resolve_parked(collection="notes", action="delete", by="ann")
            await client.resume_data(by="ann")
            await nodes[1].wait_migrated("2.0", 120)
            assert rebuilt == [{"row": 7}]


@on_every_release
async def test_the_store_of_a_node_that_has_its_own(stored, tmp_path, monkeypatch):
    async with opened(stored, tmp_path):
        monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state" / "home"))
        for _ in range(2):
            settings = peerupgrade.Settings(name="a", installed="1.0", cluster="own")
            node = peerupgrade.Node(settings)
            notes = fill.with_notes(node)
            async with node:
                assert (await notes.get("monday")).value == "buy milk"


@on_every_release
async def test_a_rollout_and_exclusions(stored, tmp_path):
    async with opened(stored, tmp_path) as make:
        record = json.loads(stored.read_text())["keys"]["pu:{rollout}:members"][1]
        installed = {name: json.loads(member)["installed"] for name, member in record}
        nodes = {name: make("rollout", name, version) for name, version in installed.items()}
        for node in nodes.values():
            fill.installs(node)
        await fill.start(*nodes.values())
        client = peerupgrade.Client(await nodes["a"].serve(), fill.TOKEN)
        rollout = (await client.upgrade()).rollout
        assert (rollout.version, rollout.reason) == ("2.0", "new")
        assert rollout.strategy.bake_s == 3600
        assert (rollout.pause.by, rollout.done, rollout.total) == ("canary", 1, 2)
        assert [(one.name, one.reason) for one in (await client.members()).excluded] == [
            ("c", "broken")
        ]
        await client.resume_upgrade(by="ann")
        await client.change_upgrade(by="ann", strategy={"bake_s": 0})
        await nodes["b"].wait_settled("2.0", 120)
        for node in nodes.values():
            await node.stop()


async def test_nodes_wait_while_one_of_an_older_release_runs(tmp_path):
    async with opened(STORED[0], tmp_path) as make:
        node = make("data", "a", "2.0")
        with Redis.from_url(node.settings.store) as store:
            store.set("pu:{data}:lock", "of an old master")
            before = store.hgetall("pu:{data}:record")
            settings = replace(node.settings, start_timeout_s=1.0)
            with pytest.raises(peerupgrade.UnavailableError, match="stop all of them"):
                await peerupgrade.Node(settings).__aenter__()
            assert store.hgetall("pu:{data}:record") == before
            store.delete("pu:{data}:lock")
            async with node:
                assert node.acting == "2.0"
                # The scripts of 0.1.0 refuse its nodes now.
                after = store.hgetall("pu:{data}:record")
                assert after[b"generation"] != before[b"generation"]


async def test_a_store_that_has_run_on_stays_verified(tmp_path):
    """Release 0.1.0 named the server process in another way."""
    async with opened(STORED[0], tmp_path) as make:
        node = make("data", "a", "2.0")
        with Redis.from_url(node.settings.store) as store:
            info = store.info()
            store.hset("pu:{data}:record", "identity", f"{info['run_id']}:{info['master_replid']}")
        async with node:
            kinds = [entry["kind"] for entry in await node.operations.history(3)]
            assert "unverified" not in kinds


async def test_a_conversion_that_was_interrupted_goes_on(tmp_path, monkeypatch):
    async with opened(STORED[0], tmp_path) as make:
        node = make("data", "a", "2.0")
        convert = first_format.convert_store
        interrupted = []

        def interrupt(*hashes):
            interrupted.append(True)
            if len(interrupted) == 1:
                raise ConnectionResetError
            return convert(*hashes)

        monkeypatch.setattr("peerupgrade.adapters.redis.first_format.convert_store", interrupt)
        async with node:
            assert node.acting == "2.0"
        assert len(interrupted) == 2
