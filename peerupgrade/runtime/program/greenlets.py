"""Under gevent, runs the synchronous code of a program where the rest of it runs.

The node has a real thread there (`adapters/threads.py`). But gevent binds the program's sockets to
the thread that opened them, and can start a subprocess only in the main one. So plain callbacks,
and what a callback gives to `asyncio.to_thread`, become greenlets of the program's thread.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from weakref import WeakSet

from peerupgrade.adapters.threads import ThreadPerCall

_loops: WeakSet[asyncio.AbstractEventLoop] = WeakSet()


class Greenlets(ThreadPerCall):
    """An executor that runs each call in a greenlet of the thread that has made the executor."""

    def __init__(self) -> None:
        super().__init__()
        self._gevent = sys.modules["gevent"]
        self._hub = self._gevent.get_hub()

    def _begin(self, work: Callable[[], None]) -> None:
        self._hub.loop.run_callback_threadsafe(self._gevent.spawn, work)

    def install(self) -> None:
        """Let `asyncio.to_thread` use this executor in the running event loop."""
        loop = asyncio.get_running_loop()
        loop.set_default_executor(self)
        _loops.add(loop)


def uses_greenlets() -> bool:
    """Return True if `asyncio.to_thread` leads from this event loop to the program's thread."""
    return asyncio.get_running_loop() in _loops
