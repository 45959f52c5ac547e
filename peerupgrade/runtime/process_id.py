"""Lets a process notice that it was forked, without the cost of a system call.

A forked process inherits a node that no longer runs, so every gate and every request must check
which process it is in. `os.getpid` can take ten times as long as all the rest of a gate. Instead,
the id is kept in a page of memory that reads as zero after a fork.
"""

from __future__ import annotations

import mmap
import os
import sys
from contextlib import suppress

_MADV_WIPEONFORK = 18  # Linux 4.14 and newer; the module `mmap` has no name for it

_page = mmap.mmap(-1, mmap.PAGESIZE, flags=mmap.MAP_PRIVATE)
# Its first item is the id of this process, or 0 until `remember_process_id` has been called in it.
KNOWN_PROCESS_ID = memoryview(_page).cast("q")


def remember_process_id() -> int:
    """Return the id of this process, and keep it in `KNOWN_PROCESS_ID`.

    That variable caches the id, and is reset to 0 in a forked child. Comparing it with a saved id
    is therefore a cheap way to detect a fork.
    """
    KNOWN_PROCESS_ID[0] = process = os.getpid()
    return process


def _forget_process_id() -> None:
    KNOWN_PROCESS_ID[0] = 0


def _forget_after_forks() -> None:
    if sys.platform == "linux":
        # The kernel also sees the forks of servers such as uWSGI, which skip Python's handlers.
        with suppress(OSError):
            _page.madvise(_MADV_WIPEONFORK)
    os.register_at_fork(after_in_child=_forget_process_id)


_forget_after_forks()
