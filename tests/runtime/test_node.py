"""What a node tells the program in which it runs."""

import asyncio
import threading

import pytest
import pytest_asyncio
from redis.asyncio import Redis

import peerupgrade
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.errors import RefusedError
from peerupgrade.runtime.driving.waiters import Waiters
from peerupgrade.runtime.life.conditions import NodeConditions


@pytest_asyncio.fixture
async def server(tmp_path):
    async with EmbeddedServer(tmp_path / "server", tcp=True) as running:
        yield running


async def _connections(url):
    async with Redis.from_url(url) as client:
        return len(await client.client_list())


def test_a_node_that_was_never_started_says_so():
    """In a WSGI server or a management command, for example."""
    node = peerupgrade.Node(peerupgrade.Settings(name="a", installed="2.0"))
    notes = node.collection("notes")
    notes.format("1.0")
    with pytest.raises(peerupgrade.UnavailableError, match="does not run in this process"):
        node.is_active("1.0")
    for request in (notes.put("monday", 1), notes.get("monday")):
        with pytest.raises(peerupgrade.UnavailableError, match="was not started: await node"):
            asyncio.run(request)


@pytest.mark.asyncio
async def test_threads_use_the_node_in_event_loops_of_their_own(tmp_path, server):
    """As functions of FastAPI and Django that are not asynchronous."""
    settings = peerupgrade.Settings(
        name="a", installed="1.0", store=server.url, state_dir=str(tmp_path), quarantine_s=0.1
    )
    node, begun, resume = peerupgrade.Node(settings), threading.Event(), threading.Event()
    notes = node.collection("notes")
    notes.format("1.0")

    async def write(key):
        await notes.put(key, 1)

    async def operate():
        async with node.guard():
            begun.set()
            await asyncio.to_thread(resume.wait)

    async with node:
        for key in ("monday", "tuesday"):
            await asyncio.to_thread(asyncio.run, write(key))
            await write(key)
        operating = asyncio.create_task(asyncio.to_thread(asyncio.run, operate()))
        await asyncio.to_thread(begun.wait)
        await asyncio.to_thread(node.installed_changed, "2.0")
        try:
            with pytest.raises(TimeoutError):
                await node.wait_settled("2.0", timeout_s=0.5)
        finally:
            resume.set()
        await operating
        await asyncio.to_thread(asyncio.run, node.wait_settled("2.0", timeout_s=10))


def test_a_node_may_be_entered_any_number_of_times_in_one_event_loop_or_several(tmp_path):
    """As test clients of ASGI frameworks do: a loop of their own for each client."""

    async def enter(node, url):
        for _ in range(2):
            async with node:
                assert await node.serve()
                async with node.guard() as version:
                    assert version == "1.0"
                    draining = asyncio.create_task(node.operations.set_away(True))
                    await asyncio.sleep(0)
                await draining
            assert await _connections(url) == 1
            with pytest.raises(peerupgrade.SuspendedError):
                async with node.guard():
                    pass

    server = EmbeddedServer(tmp_path / "server", tcp=True)
    asyncio.run(server.start())
    try:
        settings = peerupgrade.Settings(
            name="a", installed="1.0", store=server.url, state_dir=str(tmp_path), quarantine_s=0.1
        )
        node = peerupgrade.Node(settings)
        for _ in range(3):
            asyncio.run(enter(node, server.url))
    finally:
        asyncio.run(server.stop())


@pytest.mark.asyncio
async def test_nobody_returns_a_node_to_service_during_its_upgrade(tmp_path, server, monkeypatch):
    settings = peerupgrade.Settings(
        name="a", installed="1.0", store=server.url, state_dir=str(tmp_path), quarantine_s=0.1
    )
    async with peerupgrade.Node(settings) as node:
        monkeypatch.setattr(Membership, "is_in_upgrade", True)
        with pytest.raises(RefusedError, match="out of service for its upgrade: it returns"):
            await node.operations.set_away(False)


@pytest.mark.asyncio
async def test_a_node_that_runs_cannot_be_started_a_second_time(tmp_path, server):
    settings = peerupgrade.Settings(
        name="a", installed="1.0", store=server.url, state_dir=str(tmp_path), quarantine_s=0.1
    )
    async with peerupgrade.Node(settings) as node:
        with pytest.raises(peerupgrade.ConfigError, match="is already running"):
            await node.start()
        assert node.operating == "1.0"
    assert await _connections(server.url) == 1


@pytest.mark.asyncio
async def test_a_node_says_the_acting_version_before_it_has_saved_it(tmp_path, server):
    settings = peerupgrade.Settings(
        name="a", installed="1.0", store=server.url, state_dir=str(tmp_path), quarantine_s=0.1
    )
    node, disk_works = peerupgrade.Node(settings), threading.Event()

    @node.before("2.0")
    async def block_the_disk(_context):
        node._internals.connected.ports.writer.submit(
            lambda: disk_works.wait(120) and None, lambda _: None
        )

    async with node, asyncio.timeout(120):
        node.installed_changed("2.0")
        while str(node.status().acting) != "2.0":
            await asyncio.sleep(0.01)
        assert (node.acting, node.operating) == ("2.0", "1.0")
        disk_works.set()
        while node.operating != "2.0":
            await asyncio.sleep(0.01)


@pytest.mark.asyncio
async def test_the_error_that_ended_a_node_is_kept_if_it_is_stopped_afterwards(monkeypatch):
    waiters = Waiters()
    conditions = NodeConditions(
        None, None, waiters, None, peerupgrade.Settings(name="a", installed="1")
    )
    excluded = peerupgrade.RefusedError("excluded")
    errors = iter([None, excluded])  # and none once it is being stopped
    monkeypatch.setattr(conditions, "_error", lambda: next(errors, None))
    ended = asyncio.create_task(conditions.wait_ended())
    await asyncio.sleep(0)
    waiters.notify()
    assert await ended is excluded
