"""The boundary through which a node calls every function of its program.

A callback can raise things that `except Exception` does not catch. It may await a task that its
connection pool has cancelled, or call a library that uses `sys.exit` to report an error. Left
alone, the first would silently end a loop of checks, and the second the node's event loop. The
boundary turns them into an ordinary error, so the callback has failed like any other.

Only what is not the callback's doing passes: the cancellation of the task that runs it, and the
signals by which the process is told to end.
"""

from __future__ import annotations

import asyncio
import signal
import threading
import traceback
from contextlib import ContextDecorator

from peerupgrade.base.wording.foreign_text import message_of


class CallbackError(Exception):
    """A function of the program has raised something that is not an `Exception`."""


class boundary(ContextDecorator):  # noqa: N801 - it is used like a function, as `suppress` is
    """Run a function of the program, and let it fail only with an `Exception`.

    With `may_exit`, it may call `sys.exit`, as a restart step does. Python allows that only in the
    main thread.

    This is a class because every record passes it, and a generator is slower.
    """

    def __init__(self, *, may_exit: bool = False) -> None:
        self._may_exit = may_exit

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        # A `CancelledError` or the like from a callback would end the node's task that has called
        # it.
        if error is None or _passes(error, may_exit=self._may_exit):  # mutant: boundary
            return
        what = message_of(error, repr) or type(error).__name__
        raise CallbackError(f"it raised {what}") from error


def _passes(error: BaseException, *, may_exit: bool) -> bool:
    is_main = threading.current_thread() is threading.main_thread()
    match error:
        case asyncio.CancelledError():
            return _is_task_cancelled()
        case KeyboardInterrupt():
            return is_main
        case SystemExit():
            return is_main and (may_exit or is_from_signal(error))
        case StopIteration():  # a future cannot hold it
            return False
        case _:
            return isinstance(error, Exception | GeneratorExit)


def _is_task_cancelled() -> bool:
    try:
        task = asyncio.current_task()
    except RuntimeError:  # this thread has no event loop
        return False
    return task is not None and task.cancelling() > 0


def is_from_signal(error: BaseException | None) -> bool:
    """Return True if a signal handler has raised the error to end the process."""
    if not isinstance(error, SystemExit):
        return isinstance(error, KeyboardInterrupt)
    handlers = [signal.getsignal(number) for number in signal.valid_signals()]
    codes = [getattr(getattr(handler, "func", handler), "__code__", None) for handler in handlers]
    return any(frame.f_code in codes for frame, _ in traceback.walk_tb(error.__traceback__))
