"""Notices that a server was told to stop, without taking the signal away from that server."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from types import FrameType
from typing import Any


class _Relay:
    """A signal handler that also calls the server's own handler, and passes for it.

    Libraries such as sse-starlette find uvicorn's server through the attributes of its handler.
    """

    def __init__(self, handler: Callable[..., object], notify: Callable[[], object]) -> None:
        self.func, self._notify = handler, notify

    def __call__(self, number: int, frame: FrameType | None) -> None:
        with suppress(RuntimeError):  # the event loop is closed
            self._notify()
        self.func(number, frame)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.func, name)


@contextmanager
def noticing_stop_signals(noticed: Callable[[], None]) -> Iterator[None]:
    """Call `noticed` in the running event loop if SIGTERM or SIGINT arrives during the block.

    Only signals that have a handler in Python are noticed, and only in the main thread.
    """
    notify, relays = partial(asyncio.get_running_loop().call_soon_threadsafe, noticed), {}
    for number in (signal.SIGTERM, signal.SIGINT):
        handler = signal.getsignal(number)
        if callable(handler) and handler is not signal.default_int_handler:
            relays[number] = _Relay(handler, notify)
            with suppress(ValueError):  # this is not the main thread
                signal.signal(number, relays[number])
    try:
        yield
    finally:
        for number, relay in relays.items():
            original = relay.func
            if signal.getsignal(number) is relay:
                signal.signal(number, original)
