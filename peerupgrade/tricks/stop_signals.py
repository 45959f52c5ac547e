"""Notices that a server was told to stop, without taking the signal away from that server.

The handlers of most servers only set a flag, which they read once their startup has ended. A node
that waits for its cluster during that startup must therefore end the wait itself. It does so only
after a moment, in which an ordinary start succeeds, or a handler cancels the wait.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future
from contextlib import AbstractContextManager, asynccontextmanager, contextmanager, suppress
from types import FrameType
from typing import Any

from peerupgrade.adapters.threads import wait_done
from peerupgrade.errors import UnavailableError

_GRACE_S, _LOOK_S = 1.0, 0.2


class _Relay:
    """A signal handler that also calls the server's own handler, and passes for it.

    Libraries such as sse-starlette find uvicorn's server through the attributes of its handler.
    """

    def __init__(self, handler: Callable[..., object], notify: Callable[[int], object]) -> None:
        self.func, self._notify, self.has_ended = handler, notify, False

    def __call__(self, number: int, frame: FrameType | None) -> None:
        with suppress(RuntimeError):  # the event loop is closed
            self._notify(number)
        self.func(number, frame)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.func, name)


@contextmanager
def _relaying(notify: Callable[[int], object]) -> Iterator[None]:
    relays = {}
    for number in (signal.SIGTERM, signal.SIGINT):
        handler = signal.getsignal(number)
        if callable(handler) and handler is not signal.default_int_handler:
            relay = _Relay(handler, notify)
            with suppress(ValueError):  # this is not the main thread
                signal.signal(number, relay)
                relays[number] = relay
    try:
        yield
    finally:
        for number, relay in relays.items():
            relay.has_ended = True  # the blocks of several nodes can end in any order
            while isinstance(handler := signal.getsignal(number), _Relay) and handler.has_ended:
                signal.signal(number, handler.func)


def noticing_stop_signals(noticed: Callable[[], None]) -> AbstractContextManager[None]:
    """Call `noticed` in the running event loop if SIGTERM or SIGINT arrives during the block.

    Only signals that have a handler in Python are noticed, and only in the main thread.
    """
    loop = asyncio.get_running_loop()
    return _relaying(lambda _number: loop.call_soon_threadsafe(noticed))


class ToldToStopError(UnavailableError):
    """A stop signal has ended a wait at the start."""

    def __init__(self, message: str = "the process was told to stop during its start") -> None:
        super().__init__(message)


@asynccontextmanager
async def until_stop_signal(*, is_told: bool = False) -> AsyncIterator[None]:
    """End the block with `ToldToStopError` after a stop signal. With `is_told`, one has come."""
    limit = asyncio.timeout(_GRACE_S if is_told else None)

    def noticed() -> None:
        if limit.when() is None:
            with suppress(RuntimeError):  # the block has just ended
                limit.reschedule(asyncio.get_running_loop().time() + _GRACE_S)

    try:
        async with limit:
            with noticing_stop_signals(noticed):
                yield
    except TimeoutError:
        if not limit.expired():
            raise
        raise ToldToStopError from None


def wait_or_exit(future: Future[Any]) -> None:
    """Block until another thread has completed a future, or exit after a stop signal.

    Any other exception would make gunicorn end all its workers, because one has failed to boot.
    """
    received: list[int] = []
    with _relaying(received.append):
        while not (future.done() or received):
            wait_done(future, _LOOK_S)
    wait_done(future, _GRACE_S)
    if not future.done():
        raise SystemExit(128 + received[0])
