"""Logs a warning, with the stack, if an event loop does not respond during a callback.

One thread watches all event loops of a process. It polls, because waking it for each callback would
delay every switch to a new version.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TypeAlias

from peerupgrade.adapters.posix import after_fork
from peerupgrade.adapters.threads import start_thread, unpatched
from peerupgrade.tricks.peeking import stack_of

_Where: TypeAlias = tuple[asyncio.AbstractEventLoop, int]  # an event loop and its thread

_log = logging.getLogger("peerupgrade")

_BLOCKED_S = 1.0
_PAUSE_S = 0.5
_thread_id = unpatched("_thread", "get_ident")


class _Watcher:
    """A thread that runs until it is dismissed and its callbacks have ended."""

    def __init__(self) -> None:
        self.callbacks: dict[object, _Where] = {}
        self.dismissal = unpatched("_thread", "allocate_lock")()
        self.dismissal.acquire()
        _watchers.append(self)
        with suppress(RuntimeError):  # the process is ending
            start_thread("peerupgrade-watch", self._watch)

    def _watch(self) -> None:
        is_dismissed = False
        while self.callbacks or not is_dismissed:
            is_dismissed |= self.dismissal.acquire(timeout=_PAUSE_S)
            for loop, thread in set(self.callbacks.copy().values()):
                _check(loop, thread)


_watchers: list[_Watcher] = []  # several only if threads have begun their first callbacks together


@contextmanager
def watching_loop() -> Iterator[None]:
    """Watch the running event loop during the block."""
    watcher, key = next(iter(_watchers), None) or _Watcher(), object()
    watcher.callbacks[key] = asyncio.get_running_loop(), _thread_id()
    try:
        yield
    finally:
        del watcher.callbacks[key]


def dismiss_watchers() -> None:
    """Let the thread end, because a node has stopped. The next callback starts another one."""
    with suppress(IndexError):
        while True:
            _watchers.pop().dismissal.release()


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
    _log.warning(
        "something blocks the event loop, so this node does not respond: use asynchronous calls or"
        " asyncio.to_thread; in a master job, see `peerupgrade guide peers`. It is here:\n%s",
        stack_of(thread),
    )
    while not response.acquire(timeout=_BLOCKED_S) and not loop.is_closed():
        pass


after_fork(_watchers.clear)
