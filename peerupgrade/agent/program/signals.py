"""The signals that an agent handles.

By default they end a process. So a starting agent holds requests back until it can handle them, and
an agent that is replaced holds back all of them.

Only the main thread can hold a signal back across `exec`, but the kernel then gives the signal to
another thread. Those threads write its number into a pipe, from which the main thread takes it.
"""

import asyncio
import errno
import os
import signal
import termios
from collections.abc import Callable
from contextlib import suppress

REQUESTS = (signal.SIGHUP, signal.SIGUSR2)  # read the installed version again; replace the agent
STOPS = (signal.SIGTERM, signal.SIGINT)
_HANDLED_S = 0.01  # the event loop needs a few rounds for signals that it has received


def catch_signal(number: signal.Signals, handle: Callable[[], object]) -> None:
    """Handle a signal in the running event loop; while it is held back, let it wait instead."""

    def received() -> None:
        if number in signal.pthread_sigmask(signal.SIG_BLOCK, ()):
            signal.raise_signal(number)
        else:
            handle()

    asyncio.get_running_loop().add_signal_handler(number, received)


def hold_requests() -> None:
    """Let requests wait until `release_signals`."""
    signal.pthread_sigmask(signal.SIG_BLOCK, REQUESTS)


async def hold_signals(*, stops: bool) -> int:
    """Let caught signals wait, also while `exec` loads another program into this process.

    Args:
        stops: SIGTERM and SIGINT, too. Otherwise they end the process immediately.

    Returns:
        The pipe for `collect_signals`.
    """
    signal.pthread_sigmask(signal.SIG_BLOCK, REQUESTS + STOPS if stops else REQUESTS)
    if not stops:
        for number in STOPS:
            asyncio.get_running_loop().remove_signal_handler(number)
    pipe = os.pipe()
    for end in pipe:
        os.set_blocking(end, False)
    signal.set_wakeup_fd(pipe[1])
    await asyncio.sleep(_HANDLED_S)
    return pipe[0]


def collect_signals(pipe: int) -> None:
    """Let the signals that other threads have received wait in this one."""
    with suppress(BlockingIOError):
        for number in os.read(pipe, 4096):
            if number in REQUESTS + STOPS:
                signal.raise_signal(number)


def release_signals() -> None:
    """Deliver the signals that wait, and all later ones."""
    signal.pthread_sigmask(signal.SIG_UNBLOCK, REQUESTS + STOPS)


def has_lost_terminal() -> bool:
    """Tell whether the terminal of this process was closed, which also causes a SIGHUP."""
    try:
        termios.tcgetattr(0)
    except termios.error as error:
        return error.args[0] in (errno.EIO, errno.ENXIO)
    return False
