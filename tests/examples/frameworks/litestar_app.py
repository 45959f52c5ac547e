"""Litestar: the application is wrapped as a whole."""

from litestar import Litestar, get

import peerupgrade
from peerupgrade.integrations.asgi import NodeMiddleware

node = peerupgrade.Node(peerupgrade.Settings(name="web-3", cluster="shop", installed="2.0"))


@get("/greeting")
async def greeting() -> str:
    return "good morning" if node.is_active("2.0") else "hello"


app = NodeMiddleware(Litestar([greeting]), node)
