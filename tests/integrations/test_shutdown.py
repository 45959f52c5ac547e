"""Web servers withdraw their node from its peers when their shutdown begins, not when it ends."""

import asyncio
import signal

import pytest
from aiohttp import web

from peerupgrade import Node, Settings
from peerupgrade.integrations.aiohttp import add_node
from peerupgrade.integrations.asgi import NodeMiddleware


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
