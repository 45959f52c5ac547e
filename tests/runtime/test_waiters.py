"""Waiting, and what may interrupt it."""

import asyncio

import pytest

from peerupgrade.runtime.driving.waiters import Waiters, finishes_within

pytestmark = pytest.mark.asyncio


async def test_a_wait_is_cancelled_even_if_it_ends_at_the_same_moment():
    waiters, reached = Waiters(), []
    waiting = asyncio.create_task(finishes_within(waiters.until(lambda: bool(reached)), 10))
    await asyncio.sleep(0)
    reached.append(True)
    waiters.notify()
    waiting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiting


async def test_a_wait_that_takes_too_long_ends():
    assert not await finishes_within(Waiters().until(lambda: False), 0.01)
