"""The load generator of the demo, the benchmarks and the tests."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable

from aiohttp import ClientError

Request = Callable[[], Awaitable[str | None]]  # returns the answer, or None to count nothing


class LoadGenerator:
    """Clients that repeat their requests, and count each answer and each reason for a failure."""

    def __init__(self, pause_s: float) -> None:
        self.answers, self.failed = Counter[str](), Counter[str]()
        self._pause_s, self._is_ending = pause_s, False

    async def repeat(self, request: Request) -> None:
        """Run one client until `end` is called. Errors other than those of a connection end it."""
        while not self._is_ending:
            try:
                if (answer := await request()) is not None:
                    self.count(answer)
            except (OSError, ClientError) as error:  # also a time-out
                self.failed[repr(error)] += 1
            await asyncio.sleep(self._pause_s)

    def count(self, answer: str) -> None:
        """Count a request that has succeeded."""
        self.answers[answer] += 1

    def end(self) -> None:
        """Let the clients finish their current requests, and send no more."""
        self._is_ending = True
