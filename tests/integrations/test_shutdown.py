"""Web servers withdraw their node when their shutdown begins, and can be stopped while it waits."""

import asyncio
import os
import re
import signal
import sys
from contextlib import asynccontextmanager
from subprocess import PIPE, STDOUT, Popen

import pytest
from aiohttp import web

from peerupgrade import Node, Settings
from peerupgrade.errors import UnavailableError
from peerupgrade.integrations.aiohttp import add_node
from peerupgrade.integrations.asgi import NodeMiddleware
from tests.support.waiting import WAIT_S


async def watched_node(cluster):
    async def is_offered():
        await cluster.advance(seconds=0.1)
        return any(peer.operating for peer in await watcher.peers())

    watcher = await cluster.start("watcher", "1.0")
    return Node(Settings(name="web", installed="1.0"), connect=cluster.connect), is_offered


async def test_aiohttp(cluster):
    async def look(app):
        seen.append(await is_offered())

    (node, is_offered), app, seen = await watched_node(cluster), web.Application(), []
    app.on_startup.append(look)
    app.on_shutdown.append(look)
    add_node(app, node)
    runner = web.AppRunner(app)
    await runner.setup()
    await look(app)
    await runner.cleanup()
    assert seen == [False, True, False]


class Server:
    signals = 0

    def handle_exit(self, number, frame):
        self.signals += 1


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
async def test_asgi(cluster, number):
    async def app(scope, receive, send):
        await receive()
        assert not await is_offered()
        await send({"type": "lifespan.startup.complete"})
        await receive()
        await send({"type": "lifespan.shutdown.complete"})

    node, is_offered = await watched_node(cluster)
    server, events, answers = Server(), asyncio.Queue(), asyncio.Queue()
    before = signal.signal(number, server.handle_exit)
    try:
        async with asyncio.TaskGroup() as tasks:
            lifespan = NodeMiddleware(app, node)({"type": "lifespan"}, events.get, answers.put)
            tasks.create_task(lifespan)
            await events.put({"type": "lifespan.startup"})
            await answers.get()
            assert await is_offered()
            assert signal.getsignal(number).__self__ is server
            signal.raise_signal(number)
            assert not await is_offered()
            assert server.signals == 1
            await events.put({"type": "lifespan.shutdown"})
        assert signal.getsignal(number) == server.handle_exit
    finally:
        signal.signal(number, before)


async def enter(node):
    async with node:
        pass


async def wait_by_hand(node):
    await node.start()
    await node.wait_operating(patient=True)


def in_startup(wait):
    async def start(node):
        node.expect_startup()
        async with node:
            await wait(node)

    return start


async def watch_peers(node):
    async for _ in node.watch_peers():
        pass


@pytest.fixture
def server():
    server = Server()
    before = signal.signal(signal.SIGTERM, server.handle_exit)
    yield server
    assert signal.signal(signal.SIGTERM, before) == server.handle_exit


@pytest.mark.parametrize(
    ("start", "expected"),
    [
        (enter, 9),
        (wait_by_hand, 9),
        (in_startup(lambda node: node.wait_migrated("2.0")), 1),
        (in_startup(watch_peers), 1),
    ],
)
async def test_a_signal_ends_each_wait_of_a_start(cluster, server, start, expected):
    settings = [
        Settings(name=name, installed="1.0", bootstrap_expect=expected, quarantine_s=0)
        for name in "ab"
    ]
    nodes = [Node(one, connect=cluster.connect) for one in settings]
    starts = [asyncio.create_task(start(node)) for node in nodes]
    await cluster.advance(seconds=10)
    signal.raise_signal(signal.SIGTERM)
    await cluster.advance(seconds=10)
    for node, task in zip(nodes, starts, strict=True):
        assert "told to stop" in str(task.exception())
        await node.stop()
    assert server.signals == 1


async def test_a_signal_leaves_the_waits_of_a_running_program_alone(cluster, server):
    node = await cluster.start("a", "1.0")
    waits = [asyncio.create_task(wait) for wait in (node.wait_settled("2.0"), watch_peers(node))]
    await cluster.advance(seconds=1)
    signal.raise_signal(signal.SIGTERM)
    await cluster.advance(seconds=10)
    assert [wait.cancel() for wait in waits] == [True, True]


async def test_a_stopped_server_exits_before_it_hears_of_a_failure(cluster, server, monkeypatch):
    seen, events = [], asyncio.Queue()
    monkeypatch.setattr(sys, "exit", lambda: seen.append("exit"))

    async def send(message):
        seen.append(message["type"])

    node = Node(Settings(name="a", installed="1.0", bootstrap_expect=2), connect=cluster.connect)
    await events.put({"type": "lifespan.startup"})
    asyncio.get_running_loop().call_later(10, signal.raise_signal, signal.SIGTERM)
    with pytest.raises(UnavailableError):
        await NodeMiddleware(None, node)({"type": "lifespan"}, events.get, send)
    assert seen == ["exit", "lifespan.startup.failed"]


def test_a_signal_ends_the_wait_for_a_node_in_a_thread(server):
    """A worker of gunicorn has such a handler while it imports the application."""

    @asynccontextmanager
    async def connect(_settings):
        async with asyncio.timeout(WAIT_S):
            while True:
                os.kill(os.getpid(), signal.SIGTERM)
                await asyncio.sleep(0.1)
        yield

    node = Node(Settings(name="a", installed="1.0"), connect=connect)
    try:
        with pytest.raises(SystemExit, match="143"):
            node.start_in_thread()
    finally:
        node.stop_thread()


WAITING = """
from contextlib import asynccontextmanager
import asyncio, peerupgrade
from starlette.applications import Starlette
from peerupgrade.integrations.asgi import NodeMiddleware
from peerupgrade.testing import Cluster

settings = peerupgrade.Settings(name="a", installed="1.0", quarantine_s=0, bootstrap_expect=EXPECT)
node = peerupgrade.Node(settings, connect=lambda settings: Cluster().connect(settings))

@asynccontextmanager
async def poll(app):
    for turn in range(10_000):
        await node.peers()
        await asyncio.sleep(0.1)
        if turn == 5:
            print("Waiting for a peer", flush=True)
    yield

app = NodeMiddleware(Starlette(lifespan=poll), node)
"""


@pytest.mark.parametrize("expect", [2, 1], ids=["cluster", "peers"])
def test_uvicorn_ends_while_its_node_waits(tmp_path, expect):
    """The status 3, for a failed startup, would make a server end its other workers."""
    (tmp_path / "waiting.py").write_text(WAITING.replace("EXPECT", str(expect)))
    command = [sys.executable, "-m", "uvicorn", "waiting:app", "--port", "0"]
    with Popen(command, cwd=tmp_path, stdout=PIPE, stderr=STDOUT, text=True) as process:
        try:
            assert any(re.search("Waiting for (1 more|a peer)", text) for text in process.stdout)
            process.terminate()
            assert process.wait(WAIT_S) == 0
        finally:
            process.kill()
