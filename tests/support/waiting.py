"""Waiting for a condition, instead of sleeping for a fixed time."""

import asyncio
import os
import time

# A busy machine is slow, so waits are long. Set the variable to see an expected failure sooner.
WAIT_S = float(os.environ.get("TESTS_WAIT_S", "120"))


def wait_until(condition, timeout_s=WAIT_S):
    """Wait until a condition holds, without an event loop."""
    deadline_s = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.02)


async def until(condition, timeout_s=WAIT_S):
    """Wait until a condition holds."""
    pause_s = 0.005
    async with asyncio.timeout(timeout_s):
        while not condition():
            await asyncio.sleep(pause_s)
            pause_s = min(pause_s * 1.1, 0.025)  # a long wait leaves the processor to others


async def eventually(ask, timeout_s=WAIT_S, interval_s=0.2):
    """Call a coroutine function until it returns something true, and return that."""
    async with asyncio.timeout(timeout_s):
        while not (found := await ask()):
            await asyncio.sleep(interval_s)
        return found


async def until_in_thread(condition, timeout_s=WAIT_S):
    """Wait until a condition holds that blocks while it is evaluated."""
    await eventually(lambda: asyncio.to_thread(condition), timeout_s)
