"""Runs plain `def` hooks in a thread.

A hook may work for minutes. In the event loop it would keep the master from renewing its lock, so
the next master would run the same hook beside it. But a short hook expects, like any plain function
in an asyncio program, that no handler runs in between. So the loop waits for its first second.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from contextvars import copy_context
from functools import partial
from math import inf
from typing import TypeVar

from peerupgrade.adapters.threads import in_thread_alone
from peerupgrade.base.boundary import boundary
from peerupgrade.runtime.program.calling import call
from peerupgrade.runtime.program.greenlets import uses_greenlets

_HOLD_S = 1.0
_IN_THREAD = (
    "This hook has run in a thread. If it needs the event loop, or a connection of the main thread,"
    " declare it with `async def`."
)

_Context = TypeVar("_Context")


class HookThread:
    """Calls the hooks of one node, never two at the same time.

    `lease_s` is the duration of the shortest lease that the event loop has to renew.

    Attributes:
        unreported: The hook that was given a thread, until a call has returned its outcome.
    """

    def __init__(self, lease_s: float = inf) -> None:
        self._hold_s = min(_HOLD_S, lease_s / 3)
        self._running: asyncio.Future[Awaitable[None] | None] | None = None
        self.unreported: object = None

    async def wait_idle(self) -> None:
        """Wait until no hook runs in a thread, where it cannot be cancelled."""
        if self._running is not None:
            await asyncio.wait([self._running])

    async def call(
        self, hook: Callable[[_Context], Awaitable[None] | None], context: _Context
    ) -> None:
        """Call a hook: in the event loop if it is asynchronous, and otherwise in a thread."""
        await self.wait_idle()  # a cancelled attempt may still be at work; mutant: hook twice
        last, is_same, self.unreported = self._running, self.unreported is hook, None
        if is_same and last and not last.exception() and not inspect.isawaitable(last.result()):
            return  # that attempt has succeeded
        # A plain function would block the event loop, and the master could not extend its lock.
        if inspect.iscoroutinefunction(hook):  # mutant: hook thread
            await call(hook, context)
            return
        work = partial(boundary()(hook), context)
        loop = asyncio.get_running_loop()
        self._running = (
            loop.run_in_executor(None, copy_context().run, work)
            if uses_greenlets()
            else in_thread_alone(work, self._hold_s)
        )
        # After a cancellation, asyncio would log the error itself, with all its secrets.
        self._running.add_done_callback(lambda ended: ended.cancelled() or ended.exception())
        self.unreported = hook
        await asyncio.wait([running := self._running])
        self.unreported = None
        if (error := running.exception()) is not None:
            error.add_note(_IN_THREAD)
        result = running.result()
        await call(lambda: result)  # a wrapper around an asynchronous hook returns a coroutine
