"""Every middleware replies 503 if a request fails at a gate that has no answer."""

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer
from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route

from peerupgrade import Node, Settings, UnansweredGateError
from peerupgrade.integrations.aiohttp import add_node
from peerupgrade.integrations.asgi import NodeMiddleware
from peerupgrade.runtime.node import internals_of
from peerupgrade.testing import Cluster

pytestmark = pytest.mark.asyncio

EXPECTED = {"gate": 503, "wrapped": 503, "caught": 200, "plain": 200, "bug": 500}


@pytest.fixture
def node():
    """A node that will start while its store is down."""
    cluster = Cluster()
    cluster.store.down = True
    return Node(Settings(ephemeral=True, changes=["cents"]), connect=cluster.connect)


def handle(node, how):
    if how == "bug":
        raise KeyError(how)
    try:
        if how != "plain":
            node.is_active("cents")
    except UnansweredGateError as error:
        if how == "wrapped":
            raise RuntimeError(how) from error
        if how == "gate":
            raise


@pytest.mark.parametrize("is_outside", [False, True], ids=["added", "wrapping"])
async def test_asgi(node, is_outside):
    def view(request):
        handle(node, request.path_params["how"])
        return Response()

    app = Starlette(routes=[Route("/{how}", view)])
    if is_outside:
        app = NodeMiddleware(app, node)
    else:
        app.add_middleware(NodeMiddleware, node=node)

    async def get(how):
        sent, raised = [], None

        async def send(message):
            sent.append(message)

        try:
            await app(
                {"type": "http", "method": "GET", "path": f"/{how}", "headers": []}, None, send
            )
        except (KeyError, RuntimeError) as error:  # the server must still log other errors
            raised = error
        assert (len(sent), raised is not None) == (2, how in ("bug", "wrapped"))
        return sent[0]["status"]

    async with node:
        assert {how: await get(how) for how in EXPECTED} == EXPECTED
        for _ in range(10):
            await get("gate")
        assert internals_of(node).answers.failures(0) == (0, 0), "the release is not to blame"


async def test_aiohttp(node):
    async def view(request):
        handle(node, request.match_info["how"])
        return web.Response()

    app = web.Application()
    app.router.add_get("/{how}", view)
    add_node(app, node)
    async with TestClient(TestServer(app)) as client:
        assert {how: (await client.get(f"/{how}")).status for how in EXPECTED} == EXPECTED
