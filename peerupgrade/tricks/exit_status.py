"""Tells whether this process is ending with an error.

Python does not tell exit handlers the status. It keeps an uncaught exception, but not `SystemExit`.
So `watching_exits` wraps `sys.exit`, which otherwise behaves as before.
"""

from __future__ import annotations

import inspect
import sys
import threading
from collections.abc import Callable
from signal import SIGINT, SIGTERM
from typing import NoReturn

from peerupgrade.tricks.patching import Patch

# Handlers of these signals often exit with the signal's number, or with the status of a shell.
_GRACEFUL = (None, 0, SIGTERM, 128 + SIGTERM, 128 + SIGINT)

_pending: set[int] = set()


class _PendingExit:
    """Is attached to a `SystemExit`, to notice that the program has caught it and gone on."""

    def __init__(self) -> None:
        _pending.add(id(self))

    def __del__(self) -> None:
        if sys.is_finalizing():
            return
        frame = inspect.currentframe()
        # An exception that ends the process is dropped after the program's last frame.
        if frame is not None and frame.f_back is not None and threading.main_thread().is_alive():
            _pending.discard(id(self))


def is_failure(error: BaseException | None) -> bool:
    """Return True if a program that ends with this exception has crashed."""
    if type(error) is SystemExit:  # aiohttp stops gracefully with a subclass whose code is 1
        return error.code not in _GRACEFUL
    return isinstance(error, Exception)


def _exit(original: Callable[..., NoReturn], status: object = None, /) -> NoReturn:
    try:
        original(status)
    except SystemExit as error:
        if is_failure(error):
            vars(error)["_peerupgrade"] = _PendingExit()
        raise


watching_exits = Patch(sys, "exit", _exit)


def is_exiting_with_error() -> bool:
    """Return True if `sys.exit` was called with an error status, and that was not caught."""
    return bool(_pending)
