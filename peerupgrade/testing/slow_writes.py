"""Keeps a write to a collection in flight, so that a test can let a raise overtake it.

The store in memory answers without letting any other task run. Left alone, no write would ever be
on its way while the acting version rises, although on a real network some nearly always are.
"""

from __future__ import annotations

import asyncio

from peerupgrade.adapters.memory import MemoryStore
from peerupgrade.core.messages.replies import Reply
from peerupgrade.core.messages.requests import Request, Write
from peerupgrade.runtime.node import Node, internals_of

STEP_S = 0.01  # how often a delayed write, and the test that waits for it, look again
# The delay is short, because the raise may wait for the write, and a program may have time limits.
_STEPS_MAX = 25


class SlowWriteStore(MemoryStore):
    """A node's access to the store in memory, which can delay one write until the next raise."""

    delays_next_write = False

    async def call(self, request: Request) -> Reply:
        """Execute a request, and return its reply."""
        if self.delays_next_write and isinstance(request, Write):
            self.delays_next_write = False
            await self._wait_for_raise(request)
        return await super().call(request)

    async def _wait_for_raise(self, write: Write) -> None:
        for _ in range(_STEPS_MAX):
            record = self._cluster.state.record
            if record is None or record.raised_revision != write.origin.raised_revision:
                return
            await asyncio.sleep(STEP_S)


def delay_next_write(node: Node, wanted: bool | None) -> bool:
    """Set whether a test node's next write is delayed, and return it. With None, only ask."""
    store = internals_of(node).connected.ports.store
    assert isinstance(store, SlowWriteStore)
    if wanted is not None:
        store.delays_next_write = wanted
    return store.delays_next_write
