"""Each integration counts its calls by name, and the bake time goes by those counts (R69)."""

import asyncio
import os
from contextlib import suppress
from random import Random
from string import ascii_lowercase
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from peerupgrade import Node, Settings
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.work import NO_NOTES, WorkNotes
from peerupgrade.integrations import aiohttp, asgi, wsgi
from peerupgrade.runtime.node import internals_of
from peerupgrade.runtime.program.work import NotReady, Work
from peerupgrade.testing import Cluster

VERSION = parse_version("1.0")
FAILED = {"GET /orders/{id}": 1, "GET /users/{id}": 1, "GET /health/bad": 1}


@pytest.fixture
def node():
    return Node(Settings(standalone=True, changes=[]))


def report(work, notes=NO_NOTES):
    return work.report(0.0, VERSION, notes, NotReady.FAILURE, 900.0)


def seen(node):
    """Return the failures of each suspect name, and whether any work was done."""
    found = report(internals_of(node).work)
    return {one.name: one.failed for one in found.tallies}, found.worked is not None


def serve(node, route, status, times=1, **how):
    for _ in range(times):
        internals_of(node).work.count_request("GET", route, "/", status, **how)


# --- counters -------------------------------------------------------------------------------------


def test_a_scanner_neither_displaces_a_route_nor_gets_its_paths_reported():
    work, rng = Work(), Random(1)
    for number in range(5000):
        word = "".join(rng.choices(ascii_lowercase, k=8))
        work.count_request(word, None, f"/{word}/secret", rng.choice((404, 500)))
        work.count_request("GET", None, f"/Secret{number}", 500)
        if number % 500 == 0:
            work.count_request("GET", "/orders/{id}", "/orders/secret", 500)
        if number % 50 == 0:
            work.count_request("GET", None, "/api/v1/reset/secret", 500)
    found = report(work)
    failed = {one.name: one.failed for one in found.tallies}
    assert (failed["GET /orders/{id}"], failed["GET /api/v1/reset*"]) == (10, 100)
    assert len(failed) <= 16
    assert "secret" not in str(found).lower()
    assert found.worked is None


def test_rare_errors_before_the_routing_are_outweighed_by_the_routes():
    work = Work()
    for _ in range(10):
        work.count_request("GET", None, "/orders/1", 500)
        for _ in range(3):
            work.count_request("GET", "/orders/{id}", "/orders/1", 200)
    assert report(work).tallies == ()


def test_a_busy_process_samples_its_successes_only_until_something_fails():
    work = Work()
    report(work)
    samples = [work.sample(200) for _ in range(1000)]
    assert 0 in samples
    assert 1000 <= sum(samples) < 1100
    assert work.sample(500) == 1
    work.count_request("GET", "/", "/", 500)
    report(work)
    assert {work.sample(200) for _ in range(1000)} == {1}


def test_successes_are_reported_only_for_names_that_the_cluster_asks_for():
    work = Work()
    work.count_job("task mail", 200)
    assert report(work).tallies == ()
    assert report(work, WorkNotes(watched=("task mail",))).tallies[0].succeeded == 1


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_a_forked_child_counts_for_its_parent():
    work = Work()
    if not (child := os.fork()):
        work.count_job("task charge", 500)
        work.count_job("task mail", 200)
        os._exit(0)
    os.waitpid(child, 0)
    found = report(work)
    assert ([one.name for one in found.tallies], found.worked) == (["task charge"], VERSION)


# --- in a cluster ---------------------------------------------------------------------------------


async def replaced(cluster, *old_answers):
    """Stop the old release right after these answers, and only then start the new one."""
    old = await cluster.start("old", "1.0", bake_s=200)
    for answer in old_answers:
        serve(old, *answer)
    await cluster.stop("old", leave=True)
    return await cluster.start("new", "2.0", bake_s=200)


@pytest.mark.parametrize(("before", "passes"), [(200, False), (500, True)])
async def test_only_a_route_that_has_worked_before_holds_the_time(cluster, before, passes):
    new = await replaced(cluster, ("/price", before, 5))
    for _ in range(11):
        serve(new, "/price", 500)
        serve(new, "/", 200, 20)
        await cluster.advance(seconds=20)
    assert new.is_active("2.0") == passes
    await new.wait_settled("2.0", timeout_s=450)  # the failures expire


async def test_one_request_of_the_old_release_makes_the_new_one_wait_for_work(cluster):
    new = await replaced(cluster, ("/price", 200))
    serve(new, "/health", 200, 9, is_work=False)
    serve(new, None, 404, 9)
    await cluster.advance(seconds=300)
    assert not new.is_active("2.0")
    serve(new, "/price", 200)
    await new.wait_settled("2.0", timeout_s=15)


@pytest.mark.parametrize("unready_s", [30, 300])
async def test_an_unguarded_probe_holds_the_time_only_after_its_warm_up(cluster, unready_s):
    new = await replaced(cluster)
    for at_s in range(0, 220, 5):
        serve(new, "/ready", 503 if at_s < unready_s else 200, is_work=False)
        serve(new, "/live", 200, is_work=False)
        await cluster.advance(seconds=5)
    assert new.is_active("2.0") == (unready_s == 30)


async def test_the_shutdown_of_an_unready_release_does_not_end_its_bake_time(cluster):
    await cluster.start("old", "1.0")
    new = await cluster.start("new", "2.0", bake_s=20)
    await cluster.stop("old", leave=True)
    for _ in range(40):
        serve(new, "/ready", 503, is_work=False)
        await cluster.advance(seconds=1)
    await new.announce_shutdown()
    await cluster.advance(seconds=5)
    assert not new.is_active("2.0")


@pytest.mark.parametrize(("successes", "passes"), [(0, False), (3, True)])
async def test_the_calls_of_recycled_workers_add_up(cluster, successes, passes):
    new = await replaced(cluster)
    for number in range(11):
        worker = await cluster.start(f"w{number}", "2.0", bake_s=200)
        serve(worker, "/price", *((200, successes) if successes and number % 2 else (500, 1)))
        await cluster.advance(seconds=20)
        await cluster.stop(f"w{number}", leave=True)
    await cluster.advance(seconds=5)
    assert new.is_active("2.0") == passes


async def test_rare_errors_on_many_members_are_outweighed_by_the_others(cluster):
    await replaced(cluster)
    nodes = [await cluster.start(name, "2.0", bake_s=200) for name in "abc"]
    for _ in range(11):
        serve(nodes[0], "/price", 500)
        serve(nodes[1], "/price", 500)
        serve(nodes[2], "/price", 200, 5)
        await cluster.advance(seconds=20)
    assert nodes[0].is_active("2.0")


# --- web frameworks -------------------------------------------------------------------------------


def fail_for(path, word):
    if word in path:
        raise KeyError(word)


async def call_asgi(app, *paths):
    events, started = asyncio.Queue(), asyncio.Event()

    async def send(_message):
        started.set()

    events.put_nowait({"type": "lifespan.startup"})
    lifespan = asyncio.create_task(app({"type": "lifespan"}, events.get, send))
    await started.wait()
    for path in paths:
        scope = {"type": "http", "method": "GET", "path": path, "headers": [], "query_string": b""}
        with suppress(KeyError):
            await app(scope, None, send)
    events.put_nowait({"type": "lifespan.shutdown"})
    await lifespan


@pytest.mark.asyncio
async def test_fastapi(node):
    from fastapi import APIRouter, FastAPI

    def outer(app):
        async def call(scope, receive, send):
            async def failing_send(message):
                fail_for(scope.get("path", ""), "late")
                await send(message)

            await app(scope, receive, failing_send)

        return call

    app, router = FastAPI(), APIRouter()
    router.get("/{id}")(lambda id: fail_for(id, "bad"))  # noqa: A006
    for prefix in ("/orders", "/users", "/health"):
        app.include_router(router, prefix=prefix)
    app.add_middleware(asgi.NodeMiddleware, node=node, unguarded={"/health/bad", "/health/ok"})
    app.add_middleware(outer)
    await call_asgi(app, "/orders/bad", "/users/late", "/health/bad", "/health/ok", "/scan")
    assert seen(node) == (FAILED, False)


@pytest.mark.asyncio
async def test_aiohttp(node):
    async def view(request):
        fail_for(request.path, "bad")
        return web.Response()

    @web.middleware
    async def outer(request, handler):
        response = await handler(request)
        fail_for(request.path, "late")
        return response

    app = web.Application(middlewares=[outer])
    app.add_routes(web.get(f"/{name}/{{id}}", view) for name in ("orders", "users", "health"))
    aiohttp.add_node(app, node, unguarded={"/health/bad", "/health/ok"})
    async with TestClient(TestServer(app)) as client:
        for path in ("/orders/bad", "/users/late", "/health/bad", "/health/ok", "/scan"):
            await client.get(path)
    assert seen(node) == (FAILED, False)


def test_django(node):
    from django.core.signals import got_request_exception

    from peerupgrade.integrations.django import node_middleware

    def request(path, route=None):
        match = route and SimpleNamespace(route=route)
        return SimpleNamespace(method="GET", path=path, path_info=path, resolver_match=match)

    def view(request):
        got_request_exception.send(None, request=request)
        return SimpleNamespace(status_code=500)

    factory = node_middleware(node, unguarded={"/health"})
    respond = factory(view)
    respond(request("/orders/1", "orders/<int:id>"))
    respond(request("/health", "health"))
    view(request("/users/1"))  # as an outer middleware
    assert seen(node) == ({"GET /orders/<int:id>": 1, "GET /health": 1, "GET /users*": 1}, False)


def flask_client(node):
    flask = pytest.importorskip("flask")
    app = flask.Flask(__name__)
    app.get("/orders/<id>", endpoint="orders")(lambda id: fail_for(id, "bad") or "")  # noqa: A006
    app.get("/health", endpoint="health")(lambda: "")
    app.get("/gate", endpoint="gate")(lambda: str(node.is_active("cents")))
    app.get("/stream", endpoint="stream")(lambda: (fail_for(part, "bad") for part in ["bad"]))
    app.wsgi_app = wsgi.NodeMiddleware(app.wsgi_app, node, unguarded={"/health"})
    return app.test_client()


def test_flask(node):
    client = flask_client(node)
    assert [client.get(path).status_code for path in ("/orders/bad", "/health")] == [500, 200]
    with pytest.raises(KeyError):
        client.get("/stream")
    assert seen(node) == ({"GET /orders/<id>": 1, "GET /stream": 1}, False)
    assert client.get("/orders/1").text == ""
    assert seen(node)[1]


@pytest.mark.asyncio
async def test_flask_replies_503_at_a_gate_without_an_answer():
    cluster = Cluster()
    cluster.store.down = True
    async with Node(Settings(ephemeral=True, changes=["cents"]), connect=cluster.connect) as node:
        response = await asyncio.to_thread(flask_client(node).get, "/gate")
        assert (response.status_code, response.headers["Retry-After"]) == (503, "1")
        assert seen(node) == ({}, False)


# --- job queues -----------------------------------------------------------------------------------


def retry(signal, *, for_error):
    raise signal from (KeyError("price") if for_error else None)


@pytest.mark.asyncio
async def test_taskiq(node):
    from taskiq import InMemoryBroker, SimpleRetryMiddleware

    from peerupgrade.integrations.taskiq import NodeMiddleware

    retries = SimpleRetryMiddleware(default_retry_count=3, default_retry_label=True)
    broker = InMemoryBroker(await_inplace=True).with_middlewares(NodeMiddleware(node), retries)

    @broker.task(task_name="charge")
    async def charge(word):
        fail_for(word, "bad")

    async with node:
        await charge.kiq("bad")
        assert seen(node) == ({"job charge": 3}, False)
        await charge.kiq("good")
        assert seen(node)[1]


@pytest.mark.asyncio
async def test_arq(node):
    from arq import Retry, func

    from peerupgrade.integrations.arq import NodeJobs

    async def charge(_context, for_error):
        retry(Retry(), for_error=for_error)

    (job,) = NodeJobs(node).guarded([func(charge, name="charge")])
    async with node:
        for for_error in (True, False):
            with pytest.raises(Retry):
                await job.coroutine({}, for_error)
    assert seen(node) == ({"job charge": 1}, False)


@pytest.mark.asyncio
async def test_faststream(node):
    from faststream.exceptions import NackMessage
    from faststream.redis import RedisBroker, TestRedisBroker

    from peerupgrade.integrations.faststream import node_middleware

    broker = RedisBroker(middlewares=[node_middleware(node)])

    @broker.subscriber("orders")
    async def charge(word: str):
        fail_for(word, "bad")
        retry(NackMessage(), for_error=word == "error")

    async with node, TestRedisBroker(broker, connect_only=False):
        for word in ("bad", "error", "later"):
            with suppress(KeyError, NackMessage):
                await broker.publish(word, "orders")
    assert seen(node) == ({"job Charge": 2}, False)
