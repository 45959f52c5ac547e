"""Child processes that end with their parent."""

from __future__ import annotations

import ctypes
import os
import signal
import sys
from collections.abc import Callable


def die_with_parent(
    parent: int, number: signal.Signals = signal.SIGTERM
) -> Callable[[], None] | None:
    """Return a `preexec_fn` that makes the kernel end the child when its parent dies.

    Code between fork and exec can deadlock on a lock that another thread held at the fork. The
    returned function needs no lock: the C library is already loaded, and it only makes two system
    calls.

    Args:
        parent: The process id of the parent.
        number: The signal that the child gets.

    Returns:
        The function, or None where the kernel offers no such signal (anywhere but on Linux).
    """
    if sys.platform != "linux":
        return None
    libc = ctypes.CDLL(None)
    pr_set_pdeathsig = 1

    def request() -> None:
        libc.prctl(pr_set_pdeathsig, int(number))
        if os.getppid() != parent:  # the parent died between the fork and the request
            os._exit(1)

    return request
