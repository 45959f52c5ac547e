"""Lets signals end a command without delay, and without leaving a process behind."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from functools import wraps
from threading import current_thread, main_thread
from typing import Any, ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")

_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def woken_by_signals(
    run: Callable[P, Coroutine[Any, Any, T]],
) -> Callable[P, Coroutine[Any, Any, T]]:
    """Decorator: make every signal wake the event loop in which a command runs.

    Otherwise, a Ctrl-C that arrives just before the loop begins to wait has no effect until the
    next event or timer, which can be many seconds away.
    """

    @wraps(run)
    async def woken(*args: P.args, **kwargs: P.kwargs) -> T:
        if current_thread() is main_thread():
            # Once a loop handles one signal, all of them wake it. This one is ignored anyway.
            asyncio.get_running_loop().add_signal_handler(signal.SIGURG, lambda: None)
        return await run(*args, **kwargs)

    return woken


@contextmanager
def immediate_interruption() -> Iterator[None]:
    """Let Ctrl-C raise KeyboardInterrupt in a call that blocks, such as reading an answer.

    In a coroutine, Ctrl-C normally just cancels the task, which has no effect while it blocks.
    """
    previous = signal.getsignal(signal.SIGINT)
    if not callable(previous) or current_thread() is not main_thread():
        yield  # Ctrl-C is ignored, or cannot reach this thread
        return
    signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, previous)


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
    """Run a coroutine; if a signal to stop arrives, cancel it and raise `KeyboardInterrupt`.

    Further signals are ignored, so that its cleanup can finish.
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
