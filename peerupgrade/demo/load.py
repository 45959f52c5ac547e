"""A client that writes and reads notes through all nodes, and checks every response."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from functools import partial
from itertools import count
from typing import Any

from aiohttp import ClientError, ClientSession

from peerupgrade.demo.agents import NEW, DemoCluster, DemoNode
from peerupgrade.demo.load_generator import LoadGenerator

_WORKERS = 4
_NOTES_PER_WORKER = 50
_PAUSE_S = 0.05


class NotesLoad(LoadGenerator):
    """The demo's client, which writes and reads notes and counts every failed request.

    A note is a short text that the demo's web service stores. Requests are never repeated. Several
    tasks send them concurrently, each for its own notes, so the last acknowledged value of a note
    is always known.

    Attributes:
        notes: The last acknowledged value of each note.
    """

    def __init__(self, session: ClientSession, cluster: DemoCluster) -> None:
        super().__init__(_PAUSE_S)
        self._session = session
        self._cluster = cluster
        self.notes: dict[str, str] = {}

    async def run(self) -> None:
        """Send requests until `end` is called."""
        requests = (partial(self._write, worker, count()) for worker in range(_WORKERS))
        await asyncio.gather(*map(self.repeat, requests))

    async def _write(self, worker: int, turns: Iterator[int]) -> None:
        turn = next(turns)
        note, text = f"{worker}-{turn % _NOTES_PER_WORKER}", f"as written in turn {turn}"
        self.notes.pop(note, None)  # unknown until the write is acknowledged
        if await self._send(self._cluster.next_node(), "PUT", note, {"text": text}) is not None:
            self.notes[note] = text
            await self._read(self._cluster.next_node(), note)

    async def verify(self) -> tuple[int, int]:
        """Count the notes whose last value all nodes read, and those that have the new format."""
        formats = [
            {await self._read(node, note) for node in self._cluster.nodes} for note in self.notes
        ]
        return sum(None not in seen for seen in formats), formats.count({NEW})

    async def _read(self, node: DemoNode, note: str) -> str | None:
        """Read a note through a node; return its format, or None if that fails or is wrong."""
        answer = await self._send(node, "GET", note)
        if answer is None:
            return None
        if answer["text"] != self.notes[note]:
            self.failed[f"{node.name}: {note} is {answer['text']!r}, not {self.notes[note]!r}"] += 1
            return None
        return str(answer["format"])

    async def _send(
        self, node: DemoNode, method: str, note: str, body: dict[str, str] | None = None
    ) -> dict[str, Any] | None:
        url = f"{node.url}/notes/{note}"
        node.requests += 1
        try:
            async with self._session.request(method, url, json=body) as response:
                answer: dict[str, Any] = await response.json()
        except (ClientError, TimeoutError, ValueError) as error:
            self.failed[f"{node.name}: {method} {note}: {str(error) or type(error).__name__}"] += 1
            return None
        if response.status != 200:
            self.failed[
                f"{node.name}: {method} {note}: {answer.get('error', response.status)}"
            ] += 1
            return None
        self.count(method)
        return answer
