"""Orderly interruption of commands that start processes."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, TypeVar

T = TypeVar("T")

_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@contextmanager
def interruptions() -> Iterator[Callable[[], None]]:
    """Defer SIGINT and SIGTERM, so that no child process is left behind.

    An exception raised directly by a signal could be lost in an import or a destructor.

    Yields:
        A function to call regularly. It raises KeyboardInterrupt if a signal was received.
    """
    received = False

    def record(_number: int, _frame: object) -> None:
        nonlocal received
        received = True

    def check() -> None:
        if received:
            raise KeyboardInterrupt

    previous = {number: signal.signal(number, record) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield check
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


def run_until_signal(work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine and return its result, but cancel it if a signal to stop arrives.

    Further signals are ignored, so that its cleanup can finish.

    Raises:
        KeyboardInterrupt: A signal has cancelled the coroutine.
    """

    async def run() -> T:
        task = asyncio.create_task(work)
        cancelled = False

        def cancel() -> None:
            nonlocal cancelled
            if not cancelled:
                cancelled = True
                task.cancel()

        for number in _SIGNALS:
            asyncio.get_running_loop().add_signal_handler(number, cancel)
        return await task

    try:
        return asyncio.run(run())
    except asyncio.CancelledError:
        raise KeyboardInterrupt from None
