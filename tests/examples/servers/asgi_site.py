"""An ASGI application behind the middleware."""

import time
from contextlib import asynccontextmanager

from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route
from upgrades import node
from work import BUSY_S, answer, gates, note, start_up

from peerupgrade.integrations.asgi import NodeMiddleware


async def view(request):
    action, key = request.path_params.values()
    time.sleep(BUSY_S)
    try:
        answer(key, gates() if action == "gates" else await {"note": note}[action](key))
    except Exception as error:
        answer(key, type(error).__name__)
        raise
    return Response()


@asynccontextmanager
async def lifespan(_app):
    start_up()
    yield


app = Starlette(lifespan=lifespan, routes=[Route("/{action}/{key}", view)])
app.add_middleware(NodeMiddleware, node=node)
