"""An ASGI application behind the middleware."""

import time

from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route
from upgrades import node
from work import BUSY_S, answer, gates, note

from peerupgrade.integrations.asgi import NodeMiddleware


async def view(request):
    action, key = request.path_params.values()
    time.sleep(BUSY_S)
    try:
        answer(key, gates() if action == "gates" else await note(key))
    except Exception as error:
        answer(key, type(error).__name__)
        raise
    return Response()


app = Starlette(routes=[Route("/{action}/{key}", view)])
app.add_middleware(NodeMiddleware, node=node)
