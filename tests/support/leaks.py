"""Finds the sockets that a test has left open.

Python reports such a socket only when the garbage collector happens to free it. That warning fails
whichever test is running at the time, which is rarely the one that opened the socket.
"""

import gc
import os
import socket
import stat
import time
from contextlib import suppress

# A thread that the test has told to stop may still be closing its connections. Only the pauses
# count as its time, because no thread runs during a collection, which is slow after many tests.
_PAUSES_S = [0.01 * 2**number for number in range(9)]


def open_sockets():
    """Return the file descriptors of this process's sockets, by their inodes."""
    sockets = {}
    for name in os.listdir("/dev/fd"):  # noqa: PTH208 - this runs twice for every test
        with suppress(OSError):  # the descriptor of the listing itself is closed again
            status = os.fstat(int(name))
            if stat.S_ISSOCK(status.st_mode):
                sockets[status.st_ino] = int(name)
    return sockets


def leaked_since(before):
    """Describe the sockets that have been opened since `before` and stay open."""
    pauses_s = _PAUSES_S.copy()
    while opened := [fd for inode, fd in open_sockets().items() if inode not in before]:
        if not pauses_s:
            return [_describe(fd) for fd in opened]
        if pauses_s[0] > 0.03:  # most sockets close before, and a collection is expensive
            gc.collect()  # a socket that nothing refers to warns now, while its own test is running
        time.sleep(pauses_s.pop(0))
    return []


def _describe(fd):
    with suppress(OSError), socket.socket(fileno=os.dup(fd)) as copy:
        return repr(copy)
    return f"file descriptor {fd}"
