"""Notes how each run of an install step ends, so that the next process can judge it (R66).

Theory of operation: the note must be written in the last moment of a process, so it is a small file
of its own, and not part of the node's saved state. A run begins as a crash, and is corrected when
more is known. If the file is lost, the step is merely repeated.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from math import inf
from pathlib import Path

from peerupgrade.adapters.restart_requests import LINGER_S, LOOK_S, children, is_restart_requested
from peerupgrade.adapters.threads import start_thread, unpatched
from peerupgrade.base.reading import bounded
from peerupgrade.core.model.rollout import TurnProgress
from peerupgrade.core.rollout.interruptions import Ending
from peerupgrade.tricks.own_end import before_own_end


class InstallEndings:
    """The endings of an install step's last two runs, kept at `path` unless that is None."""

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

    if endings.path is not None:
        with suppress(RuntimeError):
            start_thread("peerupgrade-install", partial(_watch_children, endings, is_open))
    try:
        with before_own_end(note, wraps_functions=endings.path is not None):
            yield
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
