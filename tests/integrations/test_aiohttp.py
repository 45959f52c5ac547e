"""The aiohttp application of the guide."""

import asyncio

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

import peerupgrade
from peerupgrade import Node, Settings
from peerupgrade.integrations.aiohttp import NODE, add_node
from peerupgrade.testing import Cluster, VirtualTimeLoop
from tests.support.waiting import until

pytestmark = pytest.mark.asyncio


async def test_requests_are_guarded(program):
    app = program("aiohttp_app")
    node = app.app[app.NODE]
    running, release = [], None

    async def slow(request):
        nonlocal release
        running.append(node.is_active("2.0"))
        release = asyncio.get_running_loop().create_future()
        await release
        running.append(node.is_active("2.0"))
        return web.Response()

    app.app.router.add_get("/slow", slow)
    async with TestClient(TestServer(app.app)) as client:
        assert await (await client.get("/greeting")).text() == "hello\n"
        request = asyncio.create_task(client.get("/slow"))
        while not running:
            await asyncio.sleep(0.001)
        node.installed_changed("2.0")
        while node.operating != "2.0":
            await asyncio.sleep(0.001)
        assert await (await client.get("/greeting")).text() == "good morning\n"
        release.set_result(None)
        await request
        assert running == [False, False]  # one answer from start to end
        await node.wait_settled("2.0")
        await node.operations.set_away(True)
        assert (await client.get("/greeting")).status == 503
    assert node.operating is None


@pytest.mark.parametrize("is_inner", [False, True], ids=["application", "sub-application"])
async def test_a_raise_waits_for_every_handler_of_on_startup(program, is_inner):
    module = program("aiohttp_app")
    app, seen = module.app, []
    node = app[NODE]

    async def open_database(_app):
        node.installed_changed("2.0")
        while not (found := (await node.operations.report()).blockers) or node.status().epoch == 0:
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.2)  # a raise would need milliseconds
        seen.extend([*(one.code for one in found), node.is_active("2.0")])

    if is_inner:
        app = web.Application()
        app.add_subapp("/inner", module.app)
    app.on_startup.append(open_database)
    async with TestClient(TestServer(app)):
        assert seen[-2:] == ["program_unhealthy", False]
        await until(lambda: node.status().operating == node.scheme.parse("2.0"))


async def test_only_websockets_are_unguarded(program):
    app = program("aiohttp_app").app

    async def connect(request):
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        await socket.send_str("connected")
        return socket

    app.router.add_get("/socket", connect)
    async with TestClient(TestServer(app)) as client:
        await app[NODE].operations.set_away(True)
        async with client.ws_connect("/socket") as socket:
            assert await socket.receive_str() == "connected"
        to_http_2 = {"Connection": "Upgrade, HTTP2-Settings", "Upgrade": "h2c"}
        assert (await client.get("/greeting", headers=to_http_2)).status == 503


@pytest.mark.parametrize("prefixes", [(), ("/sub",), ("/sub", "/outer")])
async def test_unguarded_paths_are_those_of_the_application(cluster, prefixes):
    settings = peerupgrade.Settings(name="a", installed="1.0", quarantine_s=0, listen="")
    node, found = peerupgrade.Node(settings, connect=cluster.connect), []

    async def count(_request):
        found.append(node._process.lifetime.guards.count)
        return web.Response()

    app = web.Application()
    app.add_routes([web.get("/events", count), web.get("/others", count)])
    add_node(app, node, unguarded={"/events"})
    for prefix in prefixes:
        outer = web.Application()
        outer.add_subapp(prefix, app)
        app = outer
    async with TestClient(TestServer(app)) as client:
        for path in ("/events", "/others"):
            assert (await client.get("".join(reversed(prefixes)) + path)).status == 200
    assert found == [0, 1]


async def test_a_failed_startup_raises_no_version():
    async def fail(_app):
        await asyncio.sleep(0.5)
        raise OSError("no database")

    cluster, app = Cluster(), web.Application()
    await cluster.start("old", "1.0")
    await cluster.stop("old", leave=True)
    node = Node(Settings(name="new", installed="2.0", listen=""), connect=cluster.connect)
    add_node(app, node)
    app.on_startup.append(fail)
    runner = web.AppRunner(app)
    with pytest.raises(OSError, match="no database"):
        await runner.setup()
    await runner.cleanup()
    assert (node.acting, node.is_running) == ("1.0", False)


@pytest.mark.parametrize("is_inner", [False, True], ids=["application", "sub-application"])
@pytest.mark.parametrize("place", range(3))
async def test_the_node_runs_around_every_context_and_cleanup(place, is_inner):
    node = Node(Settings(standalone=True, changes=[]))
    app, outer, seen = web.Application(), web.Application(), []

    async def context(_app):
        seen.append(node.is_running)
        yield
        seen.append(node.is_running)

    async def cleanup(_app):
        seen.append(node.is_running)
        raise OSError("cannot close")

    steps = [lambda: app.cleanup_ctx.append(context), lambda: app.on_cleanup.append(cleanup)]
    steps.insert(place, lambda: add_node(app, node))
    for step in steps:
        step()
    if is_inner:
        outer.add_subapp("/inner", app)
    runner = web.AppRunner(outer if is_inner else app)
    await runner.setup()
    with pytest.raises(OSError, match="cannot close"):
        await runner.cleanup()
    assert (seen, node.is_running) == ([True] * 3, False)


async def test_a_callback_may_need_a_context_that_was_added_before_the_node():
    node = Node(Settings(name="a", installed="1.0", listen=""), connect=Cluster().connect)
    app, opened = web.Application(), {}

    async def context(_app):
        opened["versions"] = []
        yield

    node.on_acting(lambda version, _previous: opened["versions"].append(version))
    app.cleanup_ctx.append(context)
    add_node(app, node)
    runner = web.AppRunner(app)
    await runner.setup()
    assert (opened["versions"], node.operating) == (["1.0"], "1.0")
    await runner.cleanup()


async def start_with_producer(place, *, is_inner=False, is_standalone=False, failures=0):
    """Start an application that opens a producer at `place`, and return the order of events."""
    settings = Settings(name="a", installed="2.0", listen="", standalone=is_standalone)
    node = Node(settings, connect=Cluster().connect)
    app, outer, events = web.Application(), web.Application(), []

    async def open_producer(_app):
        events.append("opened")

    async def context(owner):
        await open_producer(owner)
        yield

    async def later(_app):
        events.append("later")
        yield

    @node.on_acting
    async def switch(version, previous):
        await asyncio.sleep(1)
        if "opened" in events and events.count("failed") < failures:
            events.append("failed")
            raise OSError("the producer is not connected yet")
        events.append((version, previous))

    if place == "before":
        app.cleanup_ctx.append(context)
    elif place == "on_startup":
        app.on_startup.append(open_producer)
    elif place == "outer":
        outer.cleanup_ctx.append(context)
    add_node(app, node)
    if place == "after":
        app.cleanup_ctx.append(context)
    app.cleanup_ctx.append(later)
    if is_inner:
        outer.add_subapp("/inner", app)
    runner = web.AppRunner(outer if is_inner else app)
    await runner.setup()
    await asyncio.sleep(10)
    await runner.cleanup()
    return events


CALL = ("2.0", None)


@pytest.mark.parametrize(
    ("place", "options", "events"),
    [
        ("before", {}, [CALL, "opened", CALL, "later"]),
        ("before", {"is_inner": True}, [CALL, "opened", CALL, "later"]),
        ("before", {"is_standalone": True}, [CALL, "opened", CALL, "later"]),
        ("before", {"failures": 1}, [CALL, "opened", "failed", CALL, "later"]),
        ("after", {}, [CALL, "opened", "later"]),
        ("on_startup", {}, [CALL, "later", "opened"]),
        ("outer", {"is_inner": True}, ["opened", CALL, "later"]),
    ],
)
async def test_a_callback_is_repeated_only_after_earlier_contexts(place, options, events):
    def run():
        with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
            return runner.run(start_with_producer(place, **options))

    assert await asyncio.to_thread(run) == events
