"""What benchmarks and tests add to the load generator: a block, plain requests, and pauses."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager

from peerupgrade.demo.load_generator import LoadGenerator, Request

_TIMEOUT_S = 60.0
_PAUSE_S = 0.005


class Load(LoadGenerator):
    """Clients of one service.

    Args:
        address: IP:PORT, or the path of a socket. Only `ask` needs it.
        pause_s: How long a client waits after each request.

    Attributes:
        longest_pause_s: longest time without an answer.
    """

    def __init__(self, address: str = "", pause_s: float = _PAUSE_S) -> None:
        super().__init__(pause_s)
        self.address = address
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
    async def clients(self, *requests: Request, finish: bool = False) -> AsyncIterator[Load]:
        """Run one client for each request, which repeats it until the block ends.

        The last requests are cancelled, unless they must `finish` for their outcome to be known.
        """
        asking = [asyncio.create_task(self.repeat(request)) for request in requests]
        try:
            yield self
            if finish:
                self.end()
                await asyncio.wait(asking)
        finally:
            for task in asking:
                task.cancel()
            endings = await asyncio.gather(*asking, return_exceptions=True)
        for ending in endings:
            if isinstance(ending, Exception):  # a client that has crashed counts no failures
                raise ending

    def count(self, answer: str) -> None:
        """Count an answer, and measure the time since the previous one."""
        super().count(answer)
        now_s = time.monotonic()
        self.longest_pause_s = max(self.longest_pause_s, now_s - self._answered_s)
        self._answered_s = now_s


def under_load(address: str, clients: int = 8) -> AbstractAsyncContextManager[Load]:
    """Keep clients busy, and yield what they have seen."""
    load = Load(address)
    return load.clients(*[load.ask] * clients)
