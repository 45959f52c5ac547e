"""Notes how each run of an install step ends, so that the next process can judge it (R66).

Theory of operation: the note must be written in the last moment of a process, so it is a small file
of its own, and not part of the node's saved state. A run begins as a crash, and is corrected when
more is known. If the file is lost, the step is merely repeated.

A callback can end its process in ways that raise no exception, such as `os.execv`. Python offers no
hook that covers them all, so these few functions are wrapped while the callback runs.
"""

from __future__ import annotations

import os
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from functools import partial, wraps
from math import inf
from pathlib import Path
from types import FrameType, ModuleType
from typing import Any

from peerupgrade.adapters.restart_requests import LINGER_S, LOOK_S, children, is_restart_requested
from peerupgrade.adapters.threads import start_thread, unpatched
from peerupgrade.base.reading import bounded
from peerupgrade.core.model.rollout import TurnProgress
from peerupgrade.core.rollout.interruptions import Ending

_NOTE_OWN_END: ContextVar[Callable[[], None] | None] = ContextVar("note_own_end", default=None)


class InstallEndings:
    """The endings of the last two runs of an install step.

    Attributes:
        path: The file that has them, or None if the node keeps no files.
    """

    def __init__(self) -> None:
        self.path: Path | None = None
        self._earlier: list[str] = []  # the lines before that of the current run

    def read(self, progress: TurnProgress) -> list[Ending]:
        """Return how the runs of this attempt have ended, oldest first."""
        if self.path is not None:
            with suppress(OSError, ValueError):
                attempt, *endings = bounded.file_text(self.path).splitlines()
                if attempt == _attempt_of(progress):
                    return [Ending(ending) for ending in endings]
        return []

    def begin(self, progress: TurnProgress) -> None:
        """Note that the step begins to run."""
        self._earlier = [_attempt_of(progress), *self.read(progress)[-1:]]
        self.forget()  # on a full disk, an earlier ending must not stand for this run
        self.note(Ending.CRASH)

    def note(self, ending: Ending) -> None:
        """Note how the current run ends, in place of what was noted about it before."""
        if self.path is not None:
            with suppress(OSError):
                self.path.write_text("\n".join([*self._earlier, ending]))

    def forget(self) -> None:
        """Delete the file."""
        if self.path is not None:
            with suppress(OSError):
                self.path.unlink()


def _attempt_of(progress: TurnProgress) -> str:
    return f"{progress.turn} {progress.attempt} {progress.version}"


def note_own_end() -> None:
    """Note that the process or its node is about to end, if an install callback is the caller."""
    note = _NOTE_OWN_END.get()
    if note is not None and not _is_in_handler(traceback.walk_stack(sys._getframe())):  # noqa: SLF001
        note()


@contextmanager
def noticing_own_end(endings: InstallEndings) -> Iterator[None]:
    """Run an install callback, and note if it ends its process or has it restarted."""
    pid, is_running, is_own = os.getpid(), True, False

    def note() -> None:
        nonlocal is_own
        if is_running and os.getpid() == pid:  # tasks and forks of the callback inherit this
            is_own = True
            endings.note(Ending.OWN)

    def is_open() -> bool:
        return is_running and not is_own

    with ExitStack() as stack:
        stack.callback(_NOTE_OWN_END.reset, _NOTE_OWN_END.set(note))
        if endings.path is not None:
            for name in ("_exit", "execv", "execve"):  # the other forms of exec call these
                stack.enter_context(_noting(os, name, lambda *_: True))
            stack.enter_context(_noting(os, "kill", _is_own_process))
            stack.enter_context(_noting(os, "killpg", lambda to, n: _is_own_process(-to, n)))
            stack.enter_context(_noting(signal, "raise_signal", lambda _: True))
            with suppress(RuntimeError):
                start_thread("peerupgrade-install", partial(_watch_children, endings, is_open))
        try:
            yield
        except SystemExit as error:
            if not _is_in_handler(traceback.walk_tb(error.__traceback__)):
                note()
            raise
        finally:
            is_running = False


def _watch_children(endings: InstallEndings, is_open: Callable[[], bool]) -> None:
    """Note it while a child process asks for a restart. The callback may block the event loop."""
    seen_s = inf
    while is_open():
        if is_restart_requested(children(os.getpid())):
            if seen_s == inf and is_open():
                endings.note(Ending.OWN)
            seen_s = time.monotonic()
        elif time.monotonic() > seen_s + LINGER_S and is_open():
            seen_s = inf
            endings.note(Ending.CRASH)
        unpatched("time", "sleep")(LOOK_S)


def _is_own_process(pid: int, number: int) -> bool:
    """True if a signal goes to this process, to its group, or to the server that has started it."""
    return number != 0 and pid in (0, os.getpid(), os.getppid(), -os.getpgrp())


@contextmanager
def _noting(module: ModuleType, name: str, ends_process: Callable[..., bool]) -> Iterator[None]:
    original = getattr(module, name)

    @wraps(original)
    def noting(*args: Any, **options: Any) -> Any:
        with suppress(TypeError):  # the original reports wrong arguments
            if ends_process(*args):
                note_own_end()
        return original(*args, **options)

    setattr(module, name, noting)
    try:
        yield
    finally:
        if getattr(module, name) is noting:
            setattr(module, name, original)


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
