"""The application that `platform` deploys. The variable RELEASE describes it, as JSON.

    /page   asks the newest gate, with a fallback
    /gate   writes a file in the format of the newest active change, as into its own database
    /note   does the same with a collection

Its node is that of the module `upgrades`, the recipe of the guide's page about containers.
It answers with the status 409 if it meets a format that it cannot read.
"""

from __future__ import annotations

import asyncio
import importlib
import json
import os
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from peerupgrade.integrations.asgi import Application, Message, Receive, Send

UNREADABLE = 409


class _Plain:
    """The application without a node."""

    def __init__(self, release: dict[str, Any]) -> None:
        self._is_broken = release["is_broken"]

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        if scope["type"] == "http":
            status, text = await self.answer(scope["path"])
            await send({"type": "http.response.start", "status": status, "headers": []})
            await send({"type": "http.response.body", "body": text.encode()})
            return
        await receive()
        if self._is_broken:
            await asyncio.sleep(1)
            await send({"type": "lifespan.startup.failed", "message": "no database"})
            return
        await send({"type": "lifespan.startup.complete"})
        await receive()
        await send({"type": "lifespan.shutdown.complete"})

    async def answer(self, path: str) -> tuple[int, str]:
        return 200, path


class _Gated(_Plain):
    """The application with a node."""

    def __init__(self, release: dict[str, Any]) -> None:
        super().__init__(release)
        self._formats = ["0", *release["settings"]["changes"]]
        self._database = Path(release["database"])
        self.node = importlib.import_module("upgrades").node
        self._notes = self.node.collection("notes")
        self._notes.format("0")
        for change in self._formats[1:]:
            self._notes.format(change, upgrade=str, downgrade=str)

    async def answer(self, path: str) -> tuple[int, str]:
        from peerupgrade import DataError, PeerUpgradeError

        try:
            if path == "/page":
                return 200, str(self.node.is_active(self._formats[-1], fallback=False))
            if path == "/gate":
                return self._write_database()
            await self._notes.get("note")
            await self._notes.put("note", "text")
        except PeerUpgradeError as error:
            return UNREADABLE if isinstance(error, DataError) else 500, str(error)
        return 200, ""

    def _write_database(self) -> tuple[int, str]:
        found = self._database.read_text()
        if found not in self._formats:
            return UNREADABLE, found
        active = [name for name in self._formats if self.node.is_active(name)][-1]
        draft = self._database.with_suffix(f".{os.getpid()}")
        draft.write_text(active)
        draft.replace(self._database)
        return 200, active


def make() -> Application:
    release = json.loads(os.environ["RELEASE"])
    if not release["settings"]:
        return _Plain(release)
    from peerupgrade.integrations.asgi import NodeMiddleware

    application = _Gated(release)
    return NodeMiddleware(application, application.node)
