"""Clients that ask a service all the time, and remember everything that goes wrong."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager

from aiohttp import ClientError

Request = Callable[[], Awaitable[str | None]]  # returns the answer, or None if it has sent nothing

_TIMEOUT_S = 60.0
_PAUSE_S = 0.005


class Load:
    """Clients of one service.

    Args:
        address: IP:PORT, or the path of a socket. Only `ask` needs it.

    Attributes:
        answers: how often each text was the answer.
        failed: what went wrong, such as a refused or reset connection.
        longest_pause_s: longest time without an answer.
    """

    def __init__(self, address: str = "") -> None:
        self.address = address
        self.answers, self.failed = Counter[str](), Counter[str]()
        self.longest_pause_s = 0.0
        self._answered_s = time.monotonic()

    async def ask(self, path: str = "/") -> str:
        """Send one request on a connection of its own, and return the text of its answer.

        Raises:
            OSError: the connection failed, or the answer is an error.
        """
        async with asyncio.timeout(_TIMEOUT_S):
            if "/" in self.address:
                reader, writer = await asyncio.open_unix_connection(self.address)
            else:
                host, _, port = self.address.rpartition(":")
                reader, writer = await asyncio.open_connection(host.strip("[]"), int(port))
            try:
                writer.write(f"GET {path} HTTP/1.0\r\nHost: x\r\n\r\n".encode())
                head, _, text = (await reader.read()).decode().partition("\r\n\r\n")
            finally:
                writer.close()
        if " 200 " not in head:
            raise OSError(f"it answers {head[:20]!r}")
        return text

    @asynccontextmanager
    async def clients(self, *requests: Request) -> AsyncIterator[Load]:
        """Run one client for each request, which repeats it until the block ends."""
        asking = [asyncio.create_task(self._repeat(request)) for request in requests]
        try:
            yield self
        finally:
            for task in asking:
                task.cancel()
            endings = await asyncio.gather(*asking, return_exceptions=True)
        for ending in endings:
            if isinstance(ending, Exception):  # a client that has crashed counts no failures
                raise ending

    async def _repeat(self, request: Request) -> None:
        while True:
            try:
                if (answer := await request()) is not None:
                    self.answers[answer] += 1
                    now_s = time.monotonic()
                    self.longest_pause_s = max(self.longest_pause_s, now_s - self._answered_s)
                    self._answered_s = now_s
            except (OSError, ClientError) as error:  # also a time-out
                self.failed[repr(error)] += 1
            await asyncio.sleep(_PAUSE_S)


def under_load(address: str, clients: int = 8) -> AbstractAsyncContextManager[Load]:
    """Keep clients busy, and yield what they have seen."""
    load = Load(address)
    return load.clients(*[load.ask] * clients)
