"""Lets a process say goodbye when SIGTERM is about to end it, because it has no handler.

Theory of operation: a handler from `signal.signal` would change the program. It could be installed
only in the main thread, would not run while that thread is in a long call such as a query, and
would mislead every library that asks whether SIGTERM has a handler. `faulthandler` has none of
these faults: its handler is written in C, and only writes a traceback to a file. Here that file is
a pipe, which wakes a thread. The thread says goodbye, removes the handler and repeats the signal.
A handler that the program installs later simply replaces this one.
"""

from __future__ import annotations

import ctypes
import faulthandler
import os
import sys
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from signal import SIG_DFL, SIGTERM, getsignal

from peerupgrade.adapters.threads import start_thread, unpatched, wait_done

_GOODBYE_S = 1.0  # the longest delay of the end

_get_handler = ctypes.PYFUNCTYPE(ctypes.c_size_t, ctypes.c_int)(("PyOS_getsig", ctypes.pythonapi))


class _Termination:
    """The one watcher of this process."""

    def __init__(self) -> None:
        self._goodbyes: list[Callable[[], Future[None]]] = []
        self._pipe: tuple[int, int] | None = None
        self._handler: int | None = None
        self._lock = unpatched("_thread", "RLock")()
        # A child that inherited the handler would wake its parent's thread, and end the parent.
        os.register_at_fork(
            before=self._disarm, after_in_parent=self._arm, after_in_child=self._forget
        )

    def add(self, goodbye: Callable[[], Future[None]]) -> Callable[[], None]:
        """Wait for `goodbye` before SIGTERM takes effect, until the returned function is called."""
        if _get_handler(SIGTERM) not in (0, self._handler) or "uwsgi" in sys.modules:
            return lambda: None  # uWSGI installs its handler later, and forks behind Python's back
        with self._lock:
            if self._pipe is None:
                self._pipe = os.pipe()
                os.set_blocking(self._pipe[1], False)
                start_thread("peerupgrade-sigterm", partial(self._watch, self._pipe[0]))
            self._goodbyes.append(goodbye)
            self._arm()
        return partial(self._remove, goodbye)

    def _remove(self, goodbye: Callable[[], Future[None]]) -> None:
        with self._lock:
            self._goodbyes = [other for other in self._goodbyes if other is not goodbye]
            if self._goodbyes or self._pipe is None:
                return
            self._disarm()
            if _get_handler(SIGTERM) and getsignal(SIGTERM) == SIG_DFL:
                return  # an extension module may still call our handler, which writes to the pipe
            pipe, self._pipe = self._pipe, None
            os.close(pipe[1])  # this ends the thread

    def _arm(self) -> None:
        with self._lock:
            if self._goodbyes and self._pipe is not None and not _get_handler(SIGTERM):
                faulthandler.unregister(SIGTERM)  # it does not know if its handler was replaced
                faulthandler.register(SIGTERM, self._pipe[1], all_threads=False)
                self._handler = _get_handler(SIGTERM)

    def _disarm(self) -> None:
        # Without the pipe, the same handler can only be one that the program has registered.
        if self._pipe is not None and _get_handler(SIGTERM) in (0, self._handler):
            faulthandler.unregister(SIGTERM)

    def _forget(self) -> None:
        self._disarm()
        for end in self._pipe or ():
            with suppress(OSError):
                os.close(end)
        self._goodbyes, self._pipe = [], None
        self._lock = unpatched("_thread", "RLock")()

    def _watch(self, pipe: int) -> None:
        while os.read(pipe, 2**16):
            if _get_handler(SIGTERM) not in (0, self._handler):
                continue  # the handler of an extension module has passed the signal on
            try:
                with suppress(RuntimeError):  # an event loop is closed
                    for said in [goodbye() for goodbye in self._goodbyes]:
                        wait_done(said, _GOODBYE_S)
            finally:
                self._goodbyes = []
                self._disarm()
                os.kill(os.getpid(), SIGTERM)
        os.close(pipe)


before_termination = _Termination().add
