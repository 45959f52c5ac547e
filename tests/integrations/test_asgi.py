"""ASGI applications of the guide, with the real frameworks."""

import asyncio
import re
from contextlib import nullcontext
from functools import partial

import pytest
from starlette.testclient import TestClient

import peerupgrade
from peerupgrade.integrations.asgi import NodeMiddleware


def upgrade(client, node):
    """Install 2.0 on the only node, and wait until the cluster acts at it."""
    client.portal.call(node.installed_changed, "2.0")
    client.portal.call(node.wait_migrated, "2.0")


def test_fastapi(program):
    app = program("fastapi_app")
    with TestClient(app.app) as client:
        assert client.get("/notes/monday").status_code == 404
        assert client.put("/notes/monday?text=milk").status_code == 200
        assert client.get("/notes/monday").json() == {"text": "milk"}
        upgrade(client, app.node)
        assert client.get("/notes/monday").json() == {"text": "milk", "link": "/notes/monday"}
    assert app.node.operating is None


def test_the_node_is_a_dependency(program):
    app = program("fastapi_dependency")
    with TestClient(app.app) as client:
        assert client.get("/version").json() == "1.0"


@pytest.mark.parametrize("name", ["litestar_app", "django_app"])
def test_frameworks_that_are_wrapped(program, name):
    app = program(name)
    if name == "django_app":  # views that are not asynchronous run in threads
        app.urlpatterns.append(app.path("synchronous", lambda _: app.HttpResponse(guarded(app))))
    for _ in range(2):  # test clients start and stop an application for each test
        with TestClient(app.app) as client:
            assert client.get("/greeting").text == "hello"
        assert app.node.operating is None
    with TestClient(app.app) as client:
        upgrade(client, app.node)
        assert client.get("/greeting").text == "good morning"
        if name == "django_app":
            assert client.get("/synchronous").text == "2.0"


def guarded(app):
    return str(app.node._process.lifetime.guards.current.version)


def test_a_suspended_node_sends_clients_elsewhere(program):
    app = program("litestar_app")
    with TestClient(app.app) as client:
        client.portal.call(app.node.operations.set_away, True)
        answer = client.get("/greeting")
        assert (answer.status_code, answer.headers["retry-after"]) == (503, "1")
        app.app._unguarded = {"/greeting"}
        assert client.get("/greeting").status_code == 200


def test_the_server_learns_why_the_node_does_not_start(program):
    app, sent = program("litestar_app"), []

    async def start():
        newer = peerupgrade.Settings(name="newer", installed="2.0", quarantine_s=0)
        async with peerupgrade.Node(newer, connect=program.cluster.connect):
            await app.app({"type": "lifespan"}, receive, send)

    async def receive():
        return {"type": "lifespan.startup"}

    async def send(message):
        sent.append(message)

    with pytest.raises(peerupgrade.RefusedError):
        asyncio.run(start())
    (answer,) = sent
    assert answer["type"] == "lifespan.startup.failed"
    assert "the cluster acts at 2.0" in answer["message"]


def test_an_application_that_ignores_lifespans(program):
    app = program("litestar_app")

    async def hello(scope, receive, send):
        if scope["type"] == "http":
            await send({"type": "http.response.start", "status": 200, "headers": []})
            await send({"type": "http.response.body", "body": b"hello"})

    with TestClient(NodeMiddleware(hello, app.node)) as client:
        assert client.get("/").text == "hello"
    assert app.node.operating is None


def test_a_server_without_lifespan_events(program, caplog):
    app = program("fastapi_dependency")
    with TestClient(app.app) as client:  # of an earlier test
        assert client.get("/version").json() == "1.0"
    client = TestClient(app.app)  # without `with`, each request has an event loop of its own
    for _ in range(2):
        assert client.get("/version").json() == "1.0"
    assert "the server sends no lifespan events, so node web-2 starts with" in caplog.text


def test_a_node_that_cannot_start_without_lifespan_events_says_why(program, caplog):
    app = program("fastapi_dependency")

    async def ask():
        newer = peerupgrade.Settings(name="newer", installed="2.0", quarantine_s=0)
        async with peerupgrade.Node(newer, connect=program.cluster.connect):
            sent = []
            scope = {
                "type": "http",
                "method": "GET",
                "path": "/",
                "headers": [],
                "query_string": b"",
            }
            await app.app(scope, None, partial(remember, sent))
            return sent[0]["status"]

    async def remember(sent, message):
        sent.append(message)

    assert asyncio.run(ask()) == 503
    assert "requests get the status 503: node 'web-2' is not admitted" in caplog.text


@pytest.mark.parametrize(
    ("path", "root_path"),
    [("/events", ""), ("/api/events", "/api"), ("/api/events", "/api/"), ("/events", "/api")],
)
def test_unguarded_paths_are_those_of_the_application(program, path, root_path):
    app, found = program("litestar_app"), []

    async def stream(scope, receive, send):
        if scope["type"] == "http":
            found.append(app.node._process.lifetime.guards.count)
            await send({"type": "http.response.start", "status": 200, "headers": []})
            await send({"type": "http.response.body"})

    guarded = NodeMiddleware(stream, app.node, unguarded={"/events"})
    with TestClient(guarded, root_path=root_path) as client:
        client.get(path)
        client.get("/apievents")
    assert found == [0, 1]


def test_a_long_request_is_named(program):
    app = program("fastapi_app")

    @app.app.get("/slow")
    async def slow():
        app.node.installed_changed("2.0")
        while not (found := await reasons()) or "GET /slow" not in found[0].evidence:
            await asyncio.sleep(0.1)
        return found[0].evidence, found[0].remedy

    async def reasons():
        found = (await app.node.operations.report()).blockers
        return [one for one in found if one.code == "still_running"]

    with TestClient(app.app) as client:
        evidence, remedy = client.get("/slow").json()
        client.portal.call(app.node.wait_settled, "2.0")
        assert client.portal.call(reasons) == []
    assert re.fullmatch(
        r"GET /slow, open for \d seconds on web-1, started at 1.0, holds back the switch to 2.0",
        evidence,
    )
    assert "`unguarded`" in remedy


def test_an_application_that_fails_to_start_takes_the_node_along(program):
    app = program("fastapi_app")

    async def fail(scope, receive, send):
        await receive()
        await send({"type": "lifespan.startup.failed", "message": "no disk"})
        raise OSError("no disk")

    with pytest.raises(OSError, match="no disk"), TestClient(NodeMiddleware(fail, app.node)):
        pass
    assert not app.node.is_running


@pytest.mark.parametrize("fails", [False, True])
async def test_the_version_rises_only_after_a_successful_startup(cluster, fails):
    await cluster.start("old", "1.0")
    await cluster.stop("old", leave=True)
    settings = peerupgrade.Settings(name="new", installed="2.0", listen="")
    node, sent = peerupgrade.Node(settings, connect=cluster.connect), asyncio.Queue()

    async def app(scope, receive, send):
        await receive()
        for _ in range(10):
            assert (node.acting, node.is_active("2.0")) == ("1.0", False)
            await asyncio.sleep(1)
        if fails:
            raise OSError("no database")
        await send({"type": "lifespan.startup.complete"})
        await asyncio.sleep(1)

    receive = partial(asyncio.sleep, 0, {"type": "lifespan.startup"})
    with pytest.raises(OSError, match="no database") if fails else nullcontext():
        await NodeMiddleware(app, node)({"type": "lifespan"}, receive, sent.put)
    assert (node.acting, sent.qsize()) == (("1.0", 0) if fails else ("2.0", 1))


def test_a_node_that_an_import_has_started_in_a_thread_is_used_as_it_is(program):
    app = program("fastapi_app")
    app.node.start_in_thread()
    with TestClient(app.app) as client:
        assert client.put("/notes/monday?text=milk").status_code == 200
    assert app.node.is_running
    app.node.stop_thread()


def test_such_a_node_is_stopped_with_the_application_on_request(program):
    app = program("fastapi_app")
    app.node.start_in_thread()
    with TestClient(NodeMiddleware(app.app, app.node, stops_node=True)):
        assert app.node.is_running
    assert not app.node.is_running
    app.node.stop_thread()
