"""Which requests count as failed, and what that does to the bake time (R69)."""

import asyncio
from contextlib import suppress
from random import Random
from types import SimpleNamespace

import pytest

from peerupgrade import Node, Settings
from peerupgrade.core.rollout.bake_end import EndBake
from peerupgrade.integrations.asgi import NodeMiddleware
from peerupgrade.integrations.django import node_middleware
from peerupgrade.runtime.node import internals_of
from peerupgrade.runtime.program.answers import Answers


async def application(scope, _receive, send):
    if scope["path"] == "/raises":
        raise KeyError("price")
    if scope["path"] == "/hangs":
        await asyncio.Event().wait()
    await send({"type": "http.response.start", "status": int(scope["path"][1:])})
    if scope["path"] == "/206":
        raise KeyError("the first part of a stream")


async def ask(node, path, timeout_s=0.1):
    async def send(message):
        assert f"/{message['status']}" == path

    with suppress(KeyError, TimeoutError):
        scope = {"type": "http", "method": "GET", "path": path}
        async with asyncio.timeout(timeout_s):
            await NodeMiddleware(application, node, unguarded={"/204"})(scope, None, send)


async def deployed(cluster, bake_s=200):
    await cluster.start("old", "1.0")
    node = await cluster.start("new", "2.0", bake_s=bake_s)
    await cluster.stop("old", leave=True)
    return node


@pytest.mark.parametrize(
    ("path", "share", "passes"),
    [
        ("/500", 0.05, True),
        ("/404", 1, True),
        ("/503", 0.8, False),
        ("/raises", 1, False),
        ("/206", 1, False),
        ("/hangs", 1, False),
    ],
)
async def test_only_a_majority_of_server_errors_counts(cluster, path, share, passes):
    node, rng = await deployed(cluster), Random(1)
    for _ in range(220):
        await ask(node, path if rng.random() < share else "/200")
        await ask(node, "/204")
        await cluster.advance(seconds=1)
    assert node.is_active("2.0") == passes


@pytest.mark.parametrize("remedy", ["recovery", "bake end"])
async def test_errors_last_for_a_bake_time_when_the_clients_give_up(cluster, remedy):
    node = await deployed(cluster, bake_s=800)
    for _ in range(12):
        await ask(node, "/500")
        await cluster.advance(seconds=5)
    await cluster.advance(minutes=10)
    (blocker,) = (await node.operations.report()).blockers
    assert "has failed 12 of 12 times on new" in blocker.evidence
    if remedy == "bake end":
        await node.operations.run_command(EndBake("ann"))
    else:
        for _ in range(12):
            await ask(node, "/200")
        await cluster.advance(seconds=795)
        assert not node.is_active("2.0")
    await node.wait_settled("2.0", timeout_s=15)


async def test_requests_that_never_end_have_failed_until_others_are_answered(cluster):
    node = await deployed(cluster, bake_s=400)
    for _ in range(500):  # as if each had killed a forked worker
        internals_of(node).answers.begin()
    await cluster.advance(minutes=10)
    assert not node.is_active("2.0")
    await ask(node, "/200")
    await node.wait_settled("2.0", timeout_s=700)


@pytest.mark.parametrize(("error", "times"), [(ImportError("urls"), 5), (SystemExit(1), 1)])
def test_an_error_that_django_cannot_turn_into_an_answer_counts(error, times):
    def view(_request):
        raise error

    node = Node(Settings(standalone=True, changes=[]))
    for _ in range(times):
        with pytest.raises(type(error)):
            node_middleware(node)(view)(SimpleNamespace(method="GET", path="/", path_info="/"))
    assert internals_of(node).answers.failures(0) == (times, times)


def test_an_outage_shows_within_seconds_however_many_requests_have_succeeded():
    answers = Answers()

    def after(now_s, status, times):
        for _ in range(times):
            answers.count(status)
        return answers.has_just_failed(now_s)

    assert not after(0.0, 200, 10_000)
    assert not after(3.0, 500, 4)
    assert after(6.0, 500, 1)
    assert answers.failures(6.0) == (0, 0)
    assert after(600.0, 500, 0)  # the clients have given up
    assert after(603.0, 500, 5)
    assert after(606.0, 200, 100)
    assert not after(640.0, 200, 100)
