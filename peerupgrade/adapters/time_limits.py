"""Limits the wait for a server, without counting the time in which this process could not listen.

An ordinary time limit also expires while the process is frozen, or while the program blocks the
event loop. The reply may then be waiting in our own socket, and the server would be blamed for it.

So a limit is divided into steps, and the timer of each step is set when the previous one fires.
However late a timer fires, it counts as one step. On an idle event loop, the steps add up to the
limit. On a busy one, they last for more turns of the loop than a request needs.

Never use this for a lease, which must expire whether the process runs or not.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

STEPS = 10


@asynccontextmanager
async def listening_for(limit_s: float) -> AsyncIterator[None]:
    """Like `asyncio.timeout`, raise `TimeoutError` if the block outlasts the limit."""
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def step(left: int) -> None:
        nonlocal timer
        if left:
            timer = loop.call_later(limit_s / STEPS, step, left - 1)
        else:
            limit.reschedule(loop.time())

    async with asyncio.timeout(None) as limit:
        timer = loop.call_later(limit_s / STEPS, step, STEPS - 1)
        try:
            yield
        finally:
            timer.cancel()
