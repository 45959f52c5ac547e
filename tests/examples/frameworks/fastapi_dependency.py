"""FastAPI: the node as a dependency."""

from typing import Annotated

from fastapi import Depends, FastAPI, Request

import peerupgrade
from peerupgrade.integrations.asgi import NodeMiddleware


def current_node(request: Request) -> peerupgrade.Node:
    return request.scope["peerupgrade"]


app = FastAPI()
settings = peerupgrade.Settings(name="web-2", cluster="shop", installed="2.0")
app.add_middleware(NodeMiddleware, node=peerupgrade.Node(settings))


@app.get("/version")
async def version(node: Annotated[peerupgrade.Node, Depends(current_node)]) -> str | None:
    return node.operating
