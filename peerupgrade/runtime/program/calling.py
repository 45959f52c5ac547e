"""Calls the application's callbacks, and warns if one of them blocks the event loop."""

from __future__ import annotations

import asyncio
import inspect
import logging
import sys
import threading
import time
import traceback
from collections.abc import Awaitable, Callable
from typing import ParamSpec, TypeAlias, TypeVar

from peerupgrade.errors import ConfigError

_P = ParamSpec("_P")
_T = TypeVar("_T")
_Where: TypeAlias = tuple[asyncio.AbstractEventLoop, int]  # an event loop and its thread

log = logging.getLogger("peerupgrade")

_BLOCKED_S = 1.0
_PAUSE_S = 0.5


def check_callback(what: str, callback: object) -> None:
    """Check that a decorator was applied to a function.

    `what` is the name of the decorator, such as `on_acting`, for the error message.

    Raises:
        ConfigError: `callback` is not callable.
    """
    if not callable(callback):
        raise ConfigError(
            f"{what} got {callback!r:.100} instead of a function",
            hint=f"write @node.{what} directly above `def` or `async def`",
        )


async def call(
    callback: Callable[_P, Awaitable[_T] | _T], *args: _P.args, **kwargs: _P.kwargs
) -> _T:
    """Call a callback, asynchronous or not, and return its result."""
    where = asyncio.get_running_loop(), threading.get_ident()
    _watch.begin(where)
    try:
        result = callback(*args, **kwargs)
        return await result if result is not None and inspect.isawaitable(result) else result
    finally:
        _watch.end(where)


class _Watch:
    """Logs a warning, with the stack, if an event loop does not respond during a callback.

    One thread watches the callbacks of all nodes. The thread polls, because waking it for each
    callback would delay every switch to a new version.
    """

    def __init__(self) -> None:
        self._running: dict[_Where, int] = {}  # callbacks in progress; changed by their own thread
        self._thread: threading.Thread | None = None

    def begin(self, where: _Where) -> None:
        """Start watching an event loop for blocking, because a callback begins to run in it.

        `where` is the event loop together with the id of its thread.
        """
        self._running[where] = self._running.get(where, 0) + 1
        if self._thread is None:
            self._thread = threading.Thread(target=self._run, name="peerupgrade-watch", daemon=True)
            self._thread.start()

    def end(self, where: _Where) -> None:
        """Note that a callback has ended; once none runs, its event loop is no longer watched.

        `where` is that event loop together with the id of its thread.
        """
        self._running[where] -= 1
        if not self._running[where]:
            del self._running[where]

    def _run(self) -> None:
        while True:
            time.sleep(_PAUSE_S)
            for loop, thread in self._running.copy():
                _check(loop, thread)


def _check(loop: asyncio.AbstractEventLoop, thread: int) -> None:
    """Test whether an event loop responds. If not, log its thread's stack and wait for it."""
    responded = threading.Event()
    try:
        loop.call_soon_threadsafe(responded.set)
    except RuntimeError:  # the loop is closed
        return
    if responded.wait(_BLOCKED_S):
        return
    stack = traceback.format_stack(sys._current_frames().get(thread))  # noqa: SLF001
    log.warning(
        "something blocks the event loop, so this node does not respond: use asynchronous calls or"
        " asyncio.to_thread. It is here:\n%s",
        "".join(stack),
    )
    while not responded.wait(_BLOCKED_S) and not loop.is_closed():
        pass


_watch = _Watch()
