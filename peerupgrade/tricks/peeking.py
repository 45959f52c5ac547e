"""Reads facts that Python keeps under private names. Nothing is changed."""

from __future__ import annotations

import sys
from traceback import format_stack, walk_stack


def stack_of(thread: int) -> str:
    """Return where a thread is now, in the form of a traceback."""
    return "".join(format_stack(sys._current_frames().get(thread)))  # noqa: SLF001


def is_any_thread_in(module: str) -> bool:
    """Return True if a function of that module is running."""
    return any(
        frame.f_globals.get("__name__") == module
        for top in sys._current_frames().values()  # noqa: SLF001
        for frame, _ in walk_stack(top)
    )


def error_of(task: object) -> BaseException | None:
    """Return the error of a task. Asking with `exception()` would keep asyncio from logging it."""
    return getattr(task, "_exception", None)


def target_module(process: object) -> str:
    """Return the module of the function that a process of `multiprocessing` runs, or ""."""
    return getattr(getattr(process, "_target", None), "__module__", "")
