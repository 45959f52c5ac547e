"""Notices that an install callback ends its own process.

A callback can end its process in ways that raise no exception, such as `os.execv`. Python offers no
hook that covers them all, so these few functions are wrapped while the callback runs.
"""

from __future__ import annotations

import os
import signal
import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from types import FrameType
from typing import Any

from peerupgrade.tricks.patching import Patch

_NOTE_OWN_END: ContextVar[Callable[[], None] | None] = ContextVar("note_own_end", default=None)


def note_own_end() -> None:
    """Note that the process or its node is about to end, if an install callback is the caller."""
    note = _NOTE_OWN_END.get()
    if note is not None and not _is_in_handler(traceback.walk_stack(sys._getframe())):  # noqa: SLF001
        note()


@contextmanager
def before_own_end(note: Callable[[], None], *, wraps_functions: bool) -> Iterator[None]:
    """Call `note` if the code in the block is about to end the process."""
    with ExitStack() as stack:
        stack.callback(_NOTE_OWN_END.reset, _NOTE_OWN_END.set(note))
        for patch in _PATCHES if wraps_functions else ():
            stack.enter_context(patch)
        try:
            yield
        except SystemExit as error:
            if not _is_in_handler(traceback.walk_tb(error.__traceback__)):
                note()
            raise


def _is_own_process(pid: int, number: int) -> bool:
    """True if a signal goes to this process, to its group, or to the server that has started it."""
    return number != 0 and pid in (0, os.getpid(), os.getppid(), -os.getpgrp())


def _noting(ends_process: Callable[..., bool], original: Any, /, *args: Any, **options: Any) -> Any:
    with suppress(TypeError):  # the original reports wrong arguments
        if ends_process(*args):
            note_own_end()
    return original(*args, **options)


_PATCHES = (
    Patch(os, "_exit", partial(_noting, lambda *_: True)),
    Patch(os, "execv", partial(_noting, lambda *_: True)),  # the other forms call these two
    Patch(os, "execve", partial(_noting, lambda *_: True)),
    Patch(os, "kill", partial(_noting, _is_own_process)),
    Patch(os, "killpg", partial(_noting, lambda group, number: _is_own_process(-group, number))),
    Patch(signal, "raise_signal", partial(_noting, lambda _: True)),
)


def _is_in_handler(frames: Iterator[tuple[FrameType, int]]) -> bool:
    """True if a signal handler has interrupted the callback, which is then not the one that acts.

    A handler is recognized by its argument, the interrupted frame. It may no longer be registered,
    because many handlers restore the default and send the signal again.
    """
    for frame, _line in frames:
        for value in frame.f_locals.values() if frame.f_back is not None else ():
            arguments = value if type(value) is tuple else (value,)
            if any(argument is frame.f_back for argument in arguments):
                return True
    return False
