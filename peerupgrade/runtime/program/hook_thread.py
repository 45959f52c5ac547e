"""Runs plain `def` hooks in a thread.

A hook may work for minutes. In the event loop it would keep the master from renewing its lock, so
the next master would run the same hook beside it.
"""

from __future__ import annotations

import asyncio
import inspect
import logging
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar

from peerupgrade.adapters.threads import in_thread
from peerupgrade.boundary import boundary
from peerupgrade.compat.hooks import needs_event_loop
from peerupgrade.runtime.program.calling import call
from peerupgrade.runtime.program.greenlets import uses_greenlets

_log = logging.getLogger("peerupgrade")

_Context = TypeVar("_Context")


class HookThread:
    """Calls the hooks of one node, never two at the same time."""

    def __init__(self) -> None:
        self._running: asyncio.Future[Awaitable[None] | None] | None = None
        self._bound_to_loop: list[object] = []

    @property
    def is_busy(self) -> bool:
        """True while a hook runs in a thread, where it cannot be cancelled."""
        return self._running is not None and not self._running.done()

    async def call(
        self, hook: Callable[[_Context], Awaitable[None] | None], context: _Context
    ) -> None:
        """Call a hook: in the event loop if it is asynchronous, and otherwise in a thread."""
        # A cancelled attempt may still be at work.
        if self._running is not None and self.is_busy:  # mutant: hook twice
            await asyncio.wait([self._running])
        if inspect.iscoroutinefunction(hook) or hook in self._bound_to_loop:  # mutant: hook thread
            await call(hook, context)
            return
        work = partial(boundary()(hook), context)
        loop = asyncio.get_running_loop()
        self._running = loop.run_in_executor(None, work) if uses_greenlets() else in_thread(work)
        try:
            result = await asyncio.shield(self._running)
        except Exception as error:
            if needs_event_loop(error):
                self._bound_to_loop.append(hook)
                _log.warning(
                    "The hook %s does not work in a thread, so its next attempt runs in the event"
                    " loop, and blocks the node meanwhile. Declare it with `async def`.",
                    getattr(hook, "__name__", hook),
                )
            raise
        await call(lambda: result)  # a wrapper around an asynchronous hook returns a coroutine
