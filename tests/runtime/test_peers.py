"""A program learns who its peers are, from heartbeats or from the store."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack, aclosing
from http import HTTPMethod
from pathlib import Path
from unittest.mock import patch

import msgspec
import pytest

from peerupgrade import ConfigError, Node, Settings, UnavailableError
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.core.messages.replies import Failed
from tests.support.ports import free_port
from tests.support.waiting import WAIT_S, eventually, until

CACHE = Path(__file__).parents[1] / "examples/peers/peer_cache.py"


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
    new, old, source = {}, {}, CACHE.read_text()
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


async def offered(node):
    await asyncio.sleep(0.05)
    return [peer.name for peer in await node.peers() if peer.operating]


async def test_a_peer_is_offered_from_its_startup_to_its_shutdown(cluster):
    a, b = await cluster.start("a", "1.0"), await cluster.start("b", "1.0", Node.expect_startup)
    await cluster.advance(minutes=2)
    assert await offered(a) == []
    assert await offered(b) == ["a"]
    b.startup_done()
    assert await offered(a) == ["b"]
    await b.announce_shutdown()
    async with b.guard():
        assert await offered(a) == []


async def test_a_program_that_works_without_reporting_its_startup_is_offered(cluster):
    a, b = await cluster.start("a", "1.0"), await cluster.start("b", "1.0", Node.expect_startup)
    for _ in range(30):
        b.is_active("1.0")
        await cluster.advance(seconds=1)
    assert await offered(a) == ["b"]


async def test_a_peer_with_a_lease_is_not_offered_while_its_stop_waits(cluster):
    a, b = await cluster.start("a", "1.0"), await cluster.start("b", "1.0", lease_s=30)
    async with asyncio.TaskGroup() as tasks, b.guard():
        tasks.create_task(b.stop(leave=True))
        assert await offered(a) == []


async def test_a_watch_tells_who_has_joined_changed_and_left(cluster):
    async def news():
        update = await anext(updates)
        kinds = {kind: getattr(update, kind) for kind in ("joined", "changed", "left")}
        return [(kind, peer.name, peer.labels) for kind, peers in kinds.items() for peer in peers]

    a, b = await cluster.start("a", "1.0"), await cluster.start("b", "1.0", labels={"x": "1"})
    async with aclosing(a.watch_peers()) as updates:
        assert await news() == [("joined", "b", {"x": "1"})]
        b.update_labels({"y": "2"})
        assert await news() == [("changed", "b", {"x": "1", "y": "2"})]
        b.update_labels({"x": None})
        await cluster.start("c", "1.0")
        assert await news() == [("joined", "c", {}), ("changed", "b", {"y": "2"})]
        await cluster.crash("b")
        assert await news() == [("left", "b", {"y": "2"})]


@pytest.mark.parametrize("labels", [{"port": 80}, {"x": "y" * 129}, {"x": "\ud800"}])
def test_wrong_labels_change_nothing(labels):
    node = Node(Settings(name="a", installed="1.0", labels={"x": "1"}))
    with pytest.raises(ConfigError, match="labels"):
        node.update_labels(labels)
    assert node.settings.labels == {"x": "1"}


@pytest.mark.parametrize(
    ("name", "value"), [("port", 8000), ("tls", True), ("id", b"7"), ("ports", ["1"]), (1, "x")]
)
def test_a_label_that_is_not_text_is_named(name, value):
    node = Node(Settings(name="a", installed="1.0", labels={"long": "x" * 128}))
    with pytest.raises(ConfigError, match="must be text") as running:
        node.update_labels({name: value})
    with pytest.raises(ConfigError) as at_first:
        Settings(name="a", installed="1.0", labels={name: value})
    assert f"{name!r}: {value!r}" in running.value.hint
    assert at_first.value.hint == running.value.hint


async def test_a_label_may_be_of_a_subclass_of_text(cluster):
    class Safe(str):
        __slots__ = ()

    a, b = await cluster.start("a", "1.0"), await cluster.start("b", "1.0")
    b.update_labels({Safe("x"): Safe("1"), "method": HTTPMethod.GET})
    await cluster.advance(seconds=1)
    (peer,) = await a.peers()
    assert msgspec.json.encode(peer.labels) == b'{"x":"1","method":"GET"}'  # as for a real store


async def test_each_caller_has_labels_of_its_own(cluster):
    a, b = await cluster.start("a", "1.0"), await cluster.start("b", "1.0", labels={"x": "1"})
    async with aclosing(a.watch_peers()) as one, aclosing(a.watch_peers()) as other:
        (await a.peers())[0].labels["x"] = "changed by a caller"
        (await anext(one))[0].labels["y"] = "added by a watcher"
        assert (await anext(other))[0].labels == {"x": "1"}
        assert (await a.peers())[0].labels == {"x": "1"}
        await cluster.start("c", "1.0")
        assert (await anext(one)).changed == ()
        await b.stop()
        (await anext(one)).left[0].labels.clear()
        assert (await anext(other)).left[0].labels == {"x": "1"}


@pytest.mark.parametrize("changes", [1, 2])
async def test_new_labels_do_not_return_a_node_to_service(cluster, changes):
    node = await cluster.start("a", "1.0", labels={"x": "first"})
    for number in range(changes):
        node.update_labels({"x": str(number)})
    await node.operations.set_away(True)
    await cluster.advance(seconds=10)
    assert node.operating is None


async def test_reading_the_list_asks_the_store_only_for_check_ins(cluster, monkeypatch):
    nodes = [await cluster.start(name, "1.0") for name in "abc"]
    asked, execute = Counter(), cluster.store.execute

    def counted(request):
        asked[type(request).__name__] += 1
        return execute(request)

    monkeypatch.setattr(cluster.store, "execute", counted)
    await cluster.advance(minutes=1)
    assert asked["ReadCheckIns"] == 0
    await offered(nodes[1])
    asked.clear()
    for _ in range(1200):
        assert await offered(nodes[1]) == ["a", "c"]
    assert asked["ReadSnapshot"] <= 5  # these are the master's
    assert 0 < asked["ReadCheckIns"] <= 6


@pytest.mark.asyncio
async def test_peers_that_were_only_heard_of_outlast_an_empty_restart(tmp_path):
    def node(name):
        common = {"store": store.url, "quarantine_s": 3, "installed": "1.0"}
        return Node(Settings(name=name, state_dir=str(tmp_path / name), **common))

    store = EmbeddedServer(tmp_path / "store", persistent=False)
    async with store, node("a") as a, node("b") as b:
        await until(lambda: "b" in a.operations.gossip().sightings)
        await store.stop()
        assert [peer.name for peer in await a.peers()] == ["b"]
        with patch.object(b.operations.ports.store, "call", return_value=Failed("it is cut off")):
            await store.start()
            await until(lambda: a.operations.core.peer_list._snapshot is not None)
            assert [peer.name for peer in await a.peers()] == ["b"]
