"""Whole upgrades over a Redis Cluster, and through a failover that Sentinel makes."""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from peerupgrade import Node, Settings
from tests.acceptance.cluster import Cluster
from tests.adapters.topologies import (
    PASSWORD,
    cluster_url,
    kill_primary,
    pair,
    port_of,
    sentinel,
    watched_with_a_replica,
)
from tests.adapters.topologies import cluster as redis_cluster
from tests.runtime.collections.conftest import register_2
from tests.support.servers import on_every_server

pytestmark = pytest.mark.asyncio


@asynccontextmanager
async def program(cluster):
    """A member that keeps notes, of release 2.0 already."""
    settings = {
        **cluster.settings,
        "name": "notes",
        "store": cluster.url,
        "state_dir": str(cluster.directory / "notes"),
        "installed": "2.0",
    }
    node = Node(Settings(**settings))
    register_2(node)
    async with node:
        yield node


async def change_notes(notes):
    """Everything that a collection can, while 1.0 is written. The keys are in one partition."""
    stamp = await notes.put("{n}k", {"text": "one two", "words": 2}, expect=0)
    batch = notes.batch()
    batch.put("{n}l", {"text": "three", "words": 1}, ttl_s=60)
    batch.put("{n}m", {"text": "four", "words": 1})
    batch.put("{n}k", {"text": "five", "words": 1}, expect=stamp)
    await batch.commit()
    await notes.delete("{n}m")
    assert (await notes.get("{n}k")).format == "1.0"
    assert set(await notes.get_many(["{n}k", "{n}l", "{n}m"])) == {"{n}k", "{n}l"}


async def kept_notes(notes):
    found = {one.key: (one.value["text"], one.format) async for one in notes.scan()}
    assert found == {"{n}k": ("five", "2.0"), "{n}l": ("three", "2.0")}


async def upgrade(cluster, nodes, version):
    for node in nodes:
        node.tell(do="installed", installed=version)
    await cluster.completed(version, timeout_s=120)
    assert [node.operated[-1] for node in nodes] == [version] * len(nodes)


@on_every_server
@pytest.mark.parametrize("partitions", [1, 4])
async def test_over_a_redis_cluster(binary, tmp_path, partitions):
    slots = [(0, 5460), (5461, 10922), (10923, 16383)]
    async with (
        redis_cluster(tmp_path, binary, slots) as servers,
        Cluster(cluster_url(servers[0]), tmp_path, partitions=partitions) as cluster,
    ):
        nodes = await cluster.form("1.0", "a", "b", "c")
        async with program(cluster) as node:
            notes = node.collection("notes")
            await change_notes(notes)
            await upgrade(cluster, nodes, "2.0")
            await kept_notes(notes)
            found = {one.subject for one in await node.operations.doctor()}
            others = {f"store at 127.0.0.1:{port_of(one)}" for one in servers}
            assert len(found & others) == (2 if partitions > 1 else 0)


@on_every_server
async def test_through_a_failover_by_three_sentinels(binary, tmp_path):
    async with AsyncExitStack() as stack:
        first, _ = await pair(stack, tmp_path, binary)
        watchers = [
            await stack.enter_async_context(
                sentinel(tmp_path / f"s{number}", binary, port_of(first), "")
            )
            for number in range(3)
        ]
        for watcher in watchers:
            await watched_with_a_replica(watcher, "")
        hosts = ",".join(f"127.0.0.1:{watcher}" for watcher in watchers)
        url = f"redis+sentinel://:{PASSWORD}@{hosts}/main"
        cluster = await stack.enter_async_context(Cluster(url, tmp_path))
        nodes = await cluster.form("1.0", "a", "b", "c")
        node = await stack.enter_async_context(program(cluster))
        notes = node.collection("notes")
        await change_notes(notes)
        await upgrade(cluster, nodes, "2.0")
        await kept_notes(notes)
        await kill_primary(first, watchers, "")
        node.installed_changed("3.0")
        await upgrade(cluster, nodes, "3.0")
        await kept_notes(notes)
        assert all(node.operated == ["1.0", "2.0", "3.0"] for node in nodes)
        kinds = [entry["kind"] for entry in await cluster.history()]
        assert "verified" in kinds
