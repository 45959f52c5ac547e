"""A program learns who its peers are, from heartbeats or from the store."""

import asyncio
from contextlib import AsyncExitStack, aclosing

import pytest

from peerupgrade import Node, Settings, UnavailableError
from peerupgrade.adapters.embedded.address import free_port
from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.support.guide import programs
from tests.support.waiting import WAIT_S, eventually, until


async def test_without_gossip_the_store_tells_of_each_change(cluster):
    node, seen = await cluster.start("a", "1.0"), []

    async def watch():
        async for peers in node.watch_peers():
            seen.append([(peer.name, peer.installed, peer.is_alive) for peer in peers])  # noqa: PERF401

    watching = asyncio.create_task(watch())
    await cluster.start("cron", "1.0", observer=True)
    await cluster.advance(seconds=5)
    await cluster.start("b", "2.0", labels={"port": "7"}, address="http://b")
    await cluster.advance(seconds=30)
    (peer,) = await node.peers()
    assert (peer.address, peer.labels, peer.operating) == ("http://b", {"port": "7"}, "1.0")
    await cluster.crash("b")
    await cluster.advance(seconds=60)
    await cluster.stop("a")
    await watching
    assert seen == [[], [("b", "2.0", True)], [("b", "2.0", False)]]


async def test_an_outage_of_the_store_is_not_an_empty_cluster(cluster):
    a, b = await cluster.start("a", "1.0"), await cluster.start("b", "1.0")
    await cluster.advance(seconds=5)
    before = await a.peers()
    cluster.cut_off("a", "b")
    await cluster.advance(seconds=60)
    assert await a.peers() == before
    with pytest.raises(UnavailableError):
        await b.peers()


@pytest.mark.asyncio
async def test_a_watch_in_another_thread_ends_with_its_node():
    node = Node(Settings(standalone=True, installed="1.0"))
    assert await node.peers() == ()
    await asyncio.to_thread(node.start_in_thread)
    async with asyncio.timeout(WAIT_S), aclosing(node.watch_peers()) as changes:
        assert await anext(changes) == ()
        waiting = asyncio.ensure_future(anext(changes, "ended"))
        await asyncio.to_thread(node.stop_thread)
        assert await waiting == "ended"


@pytest.mark.asyncio
async def test_heartbeats_tell_of_a_stop_while_the_store_is_down(tmp_path):
    def node(name):
        common = {"store": store.url, "quarantine_s": 0, "stop_timeout_s": 1, "installed": "1.0"}
        return Node(Settings(name=name, state_dir=str(tmp_path / name), **common))

    async def knows_of_the_stop():
        return [(peer.name, peer.is_alive) for peer in await a.peers()] == [("b", False)]

    async with EmbeddedServer(tmp_path / "store") as store, node("a") as a, node("b") as b:
        await until(lambda: "b" in a.operations.gossip().sightings)
        await store.stop()
        await b.stop()
        await eventually(knows_of_the_stop)


@pytest.mark.asyncio
async def test_the_cache_of_the_guide_changes_its_format_without_a_failed_message(
    tmp_path, monkeypatch
):
    new, old, source = {}, {}, programs()["peer_cache"]
    exec(source, new)
    exec(source.replace('line.startswith("[")', "False").replace('="2.0"', '="1.0"'), old)
    sent = {}

    async def send():
        while True:
            key = f"k{len(sent)}"
            await a.put(key, "x")
            sent[key] = a.node.is_active("2.0")
            await asyncio.sleep(0.01)

    async with EmbeddedServer(tmp_path / "store") as store, AsyncExitStack() as stack:
        monkeypatch.setenv("PEERUPGRADE_STORE", store.url)
        monkeypatch.setenv("PEERUPGRADE_QUARANTINE_S", "0")
        monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
        async with old["running"]("b", "127.0.0.1", free_port()) as b:
            a = await stack.enter_async_context(new["running"]("a", "127.0.0.1", free_port()))
            sending = (await stack.enter_async_context(asyncio.TaskGroup())).create_task(send())
            await until(lambda: len(b.entries) > 5)
            assert not any(sent.values())
        async with new["running"]("b", "127.0.0.1", free_port()) as b:
            await until(lambda: sum(sent.get(key, False) for key in b.entries) > 5)
        sending.cancel()
