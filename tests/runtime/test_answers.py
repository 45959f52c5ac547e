"""Requests that mostly fail hold back the bake time, and nothing else (R69)."""

from contextlib import suppress
from random import Random

import pytest

from peerupgrade.core.rollout.bake_end import EndBake
from peerupgrade.integrations.asgi import NodeMiddleware


async def application(scope, _receive, send):
    if scope["path"] == "/raises":
        raise KeyError("price")
    await send({"type": "http.response.start", "status": int(scope["path"][1:])})


async def ask(node, path):
    async def send(message):
        assert f"/{message['status']}" == path

    with suppress(KeyError):
        scope = {"type": "http", "method": "GET", "path": path}
        await NodeMiddleware(application, node, unguarded={"/204"})(scope, None, send)


async def deployed(cluster, bake_s=200):
    await cluster.start("old", "1.0")
    node = await cluster.start("new", "2.0", bake_s=bake_s)
    await cluster.stop("old", leave=True)
    return node


@pytest.mark.parametrize(
    ("path", "share", "passes"),
    [("/500", 0.05, True), ("/404", 1, True), ("/503", 0.8, False), ("/raises", 1, False)],
)
async def test_only_a_majority_of_server_errors_counts(cluster, path, share, passes):
    node, rng = await deployed(cluster), Random(1)
    for _ in range(220):
        await ask(node, path if rng.random() < share else "/200")
        await ask(node, "/204")
        await cluster.advance(seconds=1)
    assert node.is_active("2.0") == passes


@pytest.mark.parametrize("remedy", ["recovery", "bake end"])
async def test_errors_are_not_forgotten_when_the_clients_give_up(cluster, remedy):
    node = await deployed(cluster)
    for _ in range(12):
        await ask(node, "/500")
    await cluster.advance(minutes=10)
    (blocker,) = (await node.operations.report()).blockers
    assert "12 of 12 requests have failed on new" in blocker.evidence
    if remedy == "bake end":
        await node.operations.run_command(EndBake("ann"))
    else:
        for _ in range(12):
            await ask(node, "/200")
        await cluster.advance(seconds=195)
        assert not node.is_active("2.0")
    await node.wait_settled("2.0", timeout_s=15)
