"""The signals that an agent handles.

By default these signals end a process. So a starting agent blocks SIGHUP and SIGUSR2 (`REQUESTS`)
until it can handle them, and an agent that is being replaced blocks SIGTERM and SIGINT (`STOPS`),
too.

Only the main thread can keep a signal blocked across `exec`, but the kernel then delivers the
signal to another thread. Those threads write its number into a pipe, from which the main thread
takes it.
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
    """Call `handle` in the event loop whenever a signal arrives.

    If the signal is blocked at that moment, it stays pending instead.
    """

    def received() -> None:
        if number in signal.pthread_sigmask(signal.SIG_BLOCK, ()):
            signal.raise_signal(number)
        else:
            handle()

    asyncio.get_running_loop().add_signal_handler(number, received)


def hold_requests() -> None:
    """Block SIGHUP and SIGUSR2, so that they stay pending until `release_signals`."""
    signal.pthread_sigmask(signal.SIG_BLOCK, REQUESTS)


async def hold_signals() -> int:
    """Block the agent's signals, so that they stay pending while `exec` replaces the agent.

    Returns:
        The read end of a pipe with the signals that other threads receive, for `collect_signals`.
    """
    signal.pthread_sigmask(signal.SIG_BLOCK, REQUESTS + STOPS)
    pipe = os.pipe()
    for end in pipe:
        os.set_blocking(end, False)
    signal.set_wakeup_fd(pipe[1])
    await asyncio.sleep(_HANDLED_S)
    return pipe[0]


def collect_signals(pipe: int) -> None:
    """Send this process the signals whose numbers other threads have written to `pipe`.

    That way, no signal is lost that arrived while the agent was replacing itself.
    """
    with suppress(BlockingIOError):
        for number in os.read(pipe, 4096):
            if number in REQUESTS + STOPS:
                signal.raise_signal(number)


def release_signals() -> None:
    """Unblock the agent's signals, which delivers those that are pending."""
    signal.pthread_sigmask(signal.SIG_UNBLOCK, REQUESTS + STOPS)


def has_lost_terminal() -> bool:
    """Tell whether the terminal of this process was closed, which also causes a SIGHUP."""
    try:
        termios.tcgetattr(0)
    except termios.error as error:
        return error.args[0] in (errno.EIO, errno.ENXIO)
    return False
