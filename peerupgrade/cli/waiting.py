"""The one loop in which commands wait for a cluster.

Theory of operation: a command gives the loop a function that looks at the cluster once, and returns
None for as long as the wait goes on. The loop does what all waits have in common. It keeps to
`--timeout`, and prints progress without repeating itself. It also outlasts a node that does not
answer, because that node may be restarting for the very upgrade that the command follows.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import TypeVar

from peerupgrade.api.client import Client
from peerupgrade.cli.options.target import AskedNode, connect_for_verdict, next_poll
from peerupgrade.cli.terminal.show import Outage, print_message
from peerupgrade.errors import NotFoundError, UnavailableError

_T = TypeVar("_T")


class Wait:
    """The waits of one command, which together may last for `timeout`.

    Attributes:
        answers: Whether the latest look has got an answer.
    """

    def __init__(self, timeout: timedelta | None = None) -> None:
        self._ends_s = None if timeout is None else time.monotonic() + timeout.total_seconds()
        self._outage = Outage()
        self._reported: object = None
        self._reported_s = time.monotonic()
        self.answers = True

    @property
    def time_left(self) -> timedelta | None:
        """What remains of the timeout; None if there is none."""
        if self._ends_s is None:
            return None
        return timedelta(seconds=max(0.0, self._ends_s - time.monotonic()))

    async def until(self, look: Callable[[], Awaitable[_T | None]]) -> _T:
        """Repeat `look` until it returns something other than None, and return that.

        Raises:
            TimeoutError: The time is over. The first look is never cut short, so that a timeout of
                zero asks once.
        """
        result = await self._look(look)
        left = self.time_left
        async with asyncio.timeout(None if left is None else left.total_seconds()):
            while result is None:
                await next_poll()
                result = await self._look(look)
        return result

    async def _look(self, look: Callable[[], Awaitable[_T | None]]) -> _T | None:
        try:
            result = await look()
        except (NotFoundError, UnavailableError) as error:
            self._outage.report(error)
            self.answers = False
            return None
        self._outage.end()
        self.answers = True
        return result

    def report(self, text: str, *, key: object = None, every_s: float = 0.0) -> None:
        """Print a line of progress, unless it is empty or repeats the last one.

        `key` is compared in place of a text that changes with every second. With `every_s`, the
        line is also left out if that time has not passed since the last one.
        """
        key, now_s = text if key is None else key, time.monotonic()
        if text and key != self._reported and now_s >= self._reported_s + every_s:
            self._reported, self._reported_s = key, now_s
            print_message(text)


class NodeWait(Wait):
    """Waits that find a node of the command's cluster afresh for each look.

    Attributes:
        client: The client of the node that has answered last.
    """

    def __init__(self, target: AskedNode, client: Client, timeout: timedelta | None = None) -> None:
        super().__init__(timeout)
        self._target, self.client = target, client

    async def asking(self, look: Callable[[Client], Awaitable[_T | None]]) -> _T:
        """Like `until`, for a look that takes the client of a node."""

        async def ask() -> _T | None:
            client = connect_for_verdict(self._target)
            result = await look(client)
            self.client = client
            return result

        return await self.until(ask)
