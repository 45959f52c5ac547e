"""Lets the key `q` end a live screen, and leaves the terminal as it was."""

from __future__ import annotations

import asyncio
import os
import signal
import termios
import tty
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

_STDIN = 0


@contextmanager
def cancelled_by_q() -> Iterator[None]:
    """Cancel the current task when `q` is pressed, as Ctrl-C does.

    SIGTERM also cancels the task. It ends the process only after the block, when the terminal has
    been restored.
    """
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    assert task is not None
    is_terminated = False

    def terminate() -> None:
        nonlocal is_terminated
        is_terminated = True
        task.cancel()

    loop.add_signal_handler(signal.SIGTERM, terminate)
    try:
        with _reading_keys(task.cancel):
            yield
    finally:
        loop.remove_signal_handler(signal.SIGTERM)
        if is_terminated:
            signal.raise_signal(signal.SIGTERM)


@contextmanager
def _reading_keys(on_q: Callable[[], object]) -> Iterator[None]:
    if not _has_keyboard():
        yield
        return
    loop, modes = asyncio.get_running_loop(), termios.tcgetattr(_STDIN)

    def read() -> None:
        keys = b""
        with suppress(OSError):
            keys = os.read(_STDIN, 1024)
        if not keys:  # the terminal was closed
            loop.remove_reader(_STDIN)
        elif b"q" in keys.lower():
            on_q()

    def take_keyboard() -> None:
        if _has_keyboard():
            tty.setcbreak(_STDIN, termios.TCSANOW)

    take_keyboard()
    loop.add_signal_handler(signal.SIGCONT, take_keyboard)  # after Ctrl-Z, the shell has reset it
    loop.add_reader(_STDIN, read)
    try:
        yield
    finally:
        loop.remove_reader(_STDIN)
        loop.remove_signal_handler(signal.SIGCONT)
        if _has_keyboard():
            termios.tcsetattr(_STDIN, termios.TCSANOW, modes)


def _has_keyboard() -> bool:
    """Return True if the input is a terminal that this process may read and configure.

    The kernel would stop a background job for that, and `timeout` runs its command as one.
    """
    try:
        return os.tcgetpgrp(_STDIN) == os.getpgrp()
    except OSError:  # only the controlling terminal has jobs
        return os.isatty(_STDIN)
