"""A client that writes and reads notes through all nodes, and checks every response."""

from __future__ import annotations

import asyncio
from itertools import count
from typing import Any

from aiohttp import ClientError, ClientSession

from peerupgrade.lab.demo.agents import NEW, DemoCluster, DemoNode

_WORKERS = 4
_NOTES_PER_WORKER = 50
_PAUSE_S = 0.05
_FAILURES_SHOWN = 3


class LoadGenerator:
    """The demo's client, which writes and reads notes and counts every failed request.

    A note is a short text that the demo's web service stores. Requests are never repeated. Several
    tasks send them concurrently, each for its own notes, so the last acknowledged value of a note
    is always known.

    Attributes:
        notes: The last acknowledged value of each note.
        served, failed: The numbers of successful and of failed requests.
        failures: Descriptions of the first failures.
    """

    def __init__(self, session: ClientSession, cluster: DemoCluster) -> None:
        self._session = session
        self._cluster = cluster
        self._is_ending = False
        self.notes: dict[str, str] = {}
        self.served = self.failed = 0
        self.failures: list[str] = []

    async def run(self) -> None:
        """Send requests until `end` is called."""
        await asyncio.gather(*(self._work(worker) for worker in range(_WORKERS)))

    def end(self) -> None:
        """Finish the current requests, and send no more."""
        self._is_ending = True

    async def _work(self, worker: int) -> None:
        for turn in count():
            if self._is_ending:
                return
            note, text = f"{worker}-{turn % _NOTES_PER_WORKER}", f"as written in turn {turn}"
            self.notes.pop(note, None)  # unknown until the write is acknowledged
            if await self._send(self._cluster.next_node(), "PUT", note, {"text": text}) is not None:
                self.notes[note] = text
                await self._read(self._cluster.next_node(), note)
            await asyncio.sleep(_PAUSE_S)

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
            self._fail(f"{node.name}: {note} is {answer['text']!r}, not {self.notes[note]!r}")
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
            self._fail(f"{node.name}: {method} {note}: {str(error) or type(error).__name__}")
            return None
        if response.status != 200:
            self._fail(f"{node.name}: {method} {note}: {answer.get('error', response.status)}")
            return None
        self.served += 1
        return answer

    def _fail(self, reason: str) -> None:
        self.failed += 1
        if len(self.failures) < _FAILURES_SHOWN:
            self.failures.append(reason)
