"""The demo's web service, which stores notes as shared data of the cluster.

    python -m peerupgrade.demo.service VERSION CLUSTER HOME PORT

An agent runs the service. The service also embeds a node of its own, because only an embedded node
can use shared data. So each demo node is two members of the cluster.
"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import sys
from importlib import import_module
from pathlib import Path
from typing import Any

from aiohttp import web

from peerupgrade.errors import PeerUpgradeError, StaleVersionError
from peerupgrade.runtime.node import Node
from peerupgrade.settings import Settings

COLLECTION = "notes"
_RETRY_S, _ATTEMPTS = 0.01, 200
_HAS_SOCKET = "LISTEN_FDS" in os.environ  # from the agent; then two releases run side by side


def member_name(node: str) -> str:
    """Return the cluster member name of the node embedded in a demo node's web service."""
    return f"{node}-notes"


def member_names(node: str) -> tuple[str, str]:
    """Return the names of a demo node's two members: its agent and its embedded node."""
    return node, member_name(node)


class Notes:
    """The HTTP handlers of the demo's service, which keeps notes as shared data.

    A note is a short text. `release` is the module of the running release, whose functions
    `register`, `write` and `read` define the format in which notes are stored.
    """

    def __init__(self, node: Node, release: Any) -> None:
        self._node = node
        self._notes = node.collection(COLLECTION)
        self._release = release
        release.register(self._notes)

    def app(self) -> web.Application:
        """Build the aiohttp application with the routes for notes and for readiness."""
        app = web.Application()
        app.router.add_get("/readyz", self._readyz)
        app.router.add_get("/notes/{id}", self._get)
        app.router.add_put("/notes/{id}", self._put)
        return app

    async def _readyz(self, _request: web.Request) -> web.Response:
        status = 200 if self._node.operating else 503
        return web.json_response({"version": self._node.settings.installed}, status=status)

    async def _get(self, request: web.Request) -> web.Response:
        try:
            record = await self._notes.get(request.match_info["id"])
            if record is None:
                return web.json_response({"error": "there is no such note"}, status=404)
            note = self._release.read(record.value)
        except (PeerUpgradeError, ValueError) as error:
            return web.json_response({"error": str(error)}, status=500)
        return web.json_response({**note, "format": record.format})

    async def _put(self, request: web.Request) -> web.Response:
        note = self._release.write((await request.json())["text"])
        for _ in range(_ATTEMPTS):
            try:
                await self._notes.put(request.match_info["id"], note)
            except StaleVersionError:  # the acting version is rising at this moment
                await asyncio.sleep(_RETRY_S)
            except PeerUpgradeError as error:
                return web.json_response({"error": str(error)}, status=500)
            else:
                return web.json_response({})
        return web.json_response({"error": "the node does not operate"}, status=503)


async def _serve(node: Node, app: web.Application, port: int) -> None:
    """Run the node, and serve the demo's web application until SIGTERM or the node's end."""
    stopped = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopped.set)
    runner = web.AppRunner(app, access_log=None)
    async with node:
        await runner.setup()
        try:
            address = ("127.0.0.1", port)
            listening = socket.socket(fileno=3) if _HAS_SOCKET else socket.create_server(address)
            await web.SockSite(runner, listening).start()
            tasks = [asyncio.create_task(work) for work in (stopped.wait(), node.wait_ended())]
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                task.cancel()
        finally:
            await runner.cleanup()


def main() -> None:
    """Run the demo's service, with the arguments VERSION CLUSTER HOME PORT."""
    version, cluster, home, port = sys.argv[1:]
    release = import_module(f"peerupgrade.demo.releases.v{version.partition('.')[0]}")
    suffix = f"-{version}" if _HAS_SOCKET and version != "1.0" else ""
    settings = Settings(
        name=member_name(Path(home).name) + suffix,
        cluster=cluster,
        installed=version,
        store=os.environ["PEERUPGRADE_STORE"],
        state_dir=f"{home}/notes{suffix}",
        quarantine_s=1.0,
        on_stop="leave" if _HAS_SOCKET else "stay",
        stop_timeout_s=3.0,
    )
    node = Node(settings)
    asyncio.run(_serve(node, Notes(node, release).app(), int(port)))


if __name__ == "__main__":
    main()
