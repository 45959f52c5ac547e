"""The pool of processes in which simulations run."""

import os
import signal
from collections.abc import Callable
from concurrent.futures import Future, ProcessPoolExecutor
from multiprocessing import get_context, parent_process
from threading import Thread
from typing import ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")


class Workers(ProcessPoolExecutor):
    """A pool whose workers leave SIGINT and SIGTERM to their parent, and never outlive it.

    Terminals and timeout(1) signal the whole process group. If that killed one worker while the
    next was being started, the pool would wait forever for the new one.
    """

    def __init__(self, processes: int, prepare: Callable[[], None] | None = None) -> None:
        super().__init__(processes, get_context("spawn"), _begin, (prepare,))

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Schedule a call. This may start a worker, which inherits the blocked signals."""
        previous = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGTERM))
        try:
            return super().submit(fn, *args, **kwargs)
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, previous)


def _begin(prepare: Callable[[], None] | None) -> None:
    Thread(target=_end_with_parent, daemon=True).start()
    if prepare is not None:
        prepare()


def _end_with_parent() -> None:
    parent = parent_process()
    assert parent is not None
    parent.join()
    os._exit(1)
