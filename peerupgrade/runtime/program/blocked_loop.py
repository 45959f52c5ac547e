"""Logs a warning, with the stack, if an event loop does not respond during a callback.

One thread watches all event loops of a process. It polls, because waking it for each callback would
delay every switch to a new version.
"""

from __future__ import annotations

import asyncio
import logging
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from typing import TypeAlias

from peerupgrade.adapters.posix import after_fork
from peerupgrade.adapters.threads import start_thread, unpatched

_Where: TypeAlias = tuple[asyncio.AbstractEventLoop, int]  # an event loop and its thread

_log = logging.getLogger("peerupgrade")

_BLOCKED_S = 1.0
_PAUSE_S = 0.5
_thread_id = unpatched("_thread", "get_ident")


@contextmanager
def watching_loop() -> Iterator[None]:
    """Watch the running event loop during the block."""
    watched, key = _watched(), object()
    watched[key] = asyncio.get_running_loop(), _thread_id()
    try:
        yield
    finally:
        del watched[key]


@cache
def _watched() -> dict[object, _Where]:
    """Start the thread, and return the dictionary in which it finds the running callbacks."""
    watched: dict[object, _Where] = {}

    def watch() -> None:
        while True:
            unpatched("time", "sleep")(_PAUSE_S)
            for loop, thread in set(watched.copy().values()):
                _check(loop, thread)

    with suppress(RuntimeError):  # the process is ending
        start_thread("peerupgrade-watch", watch)
    return watched


def _check(loop: asyncio.AbstractEventLoop, thread: int) -> None:
    """Test whether an event loop responds. If not, log its thread's stack and wait for it."""
    response = unpatched("_thread", "allocate_lock")()
    response.acquire()
    try:
        loop.call_soon_threadsafe(response.release)
    except RuntimeError:  # the loop is closed
        return
    if response.acquire(timeout=_BLOCKED_S) or not loop.is_running():  # the program may have ended
        return
    stack = traceback.format_stack(sys._current_frames().get(thread))  # noqa: SLF001
    _log.warning(
        "something blocks the event loop, so this node does not respond: use asynchronous calls or"
        " asyncio.to_thread; in a master job, see `peerupgrade guide peers`. It is here:\n%s",
        "".join(stack),
    )
    while not response.acquire(timeout=_BLOCKED_S) and not loop.is_closed():
        pass


after_fork(_watched.cache_clear)
