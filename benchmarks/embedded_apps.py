"""The applications of the benchmark `embedding`, each with and without a node.

    python -P benchmarks/embedded_apps.py asgi|aiohttp PORT [STORE STATE_DIR]

Without a store, the application has no node and does not import peerupgrade. This module imports
nothing else of the benchmarks, so that a process loads only what an application would. Both
variants import redis-py, as an application with a Redis server does.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import redis.asyncio  # noqa: F401 - see above

if TYPE_CHECKING:
    from aiohttp import web
    from fastapi import FastAPI

    from peerupgrade import Node

VERSION = "2.0"


def make_node(name: str, store: str, state_dir: str) -> Node:
    """Make a node with the default settings, so it gossips and listens for operators."""
    import peerupgrade

    return peerupgrade.Node(
        peerupgrade.Settings(
            name=name, installed=VERSION, store=store, state_dir=state_dir, quarantine_s=0.0
        )
    )


def asgi(node: Node | None) -> FastAPI:
    """Make a FastAPI application whose one real route asks a gate."""
    from fastapi import FastAPI

    app = FastAPI()

    @app.get("/")
    async def note() -> dict[str, bool]:
        return {"titles": node is None or node.is_active(VERSION)}

    if node is not None:
        from peerupgrade.integrations.asgi import NodeMiddleware

        app.add_middleware(NodeMiddleware, node=node)
    return app


def aiohttp(node: Node | None) -> web.Application:
    """Make the same application with aiohttp."""
    from aiohttp import web

    async def note(_: web.Request) -> web.Response:
        return web.json_response({"titles": node is None or node.is_active(VERSION)})

    app = web.Application()
    app.add_routes([web.get("/", note)])
    if node is not None:
        from peerupgrade.integrations.aiohttp import add_node

        add_node(app, node)
    return app


def serve(framework: str, port: str, store: str = "", state_dir: str = "") -> None:
    """Serve an application until the process is told to stop."""
    node = make_node(f"web-{port}", store, state_dir) if store else None
    if framework == "asgi":
        import uvicorn

        uvicorn.run(asgi(node), host="127.0.0.1", port=int(port), log_level="warning")
    else:
        from aiohttp import web

        web.run_app(aiohttp(node), host="127.0.0.1", port=int(port), print=None)


if __name__ == "__main__":
    serve(*sys.argv[1:])
