"""Hands out loopback ports, so that tests that run side by side never get the same one.

A test chooses a port seconds before its server listens there, and keeps it while that server
restarts. A port that is merely free at the moment could go to another test meanwhile. So all tests
of a user take their ports in turn from one range, and a file remembers how far they have come.
"""

import fcntl
import os
import socket
import tempfile
from contextlib import ExitStack
from pathlib import Path

# Linux gives outgoing connections lower ports, and so does peerupgrade to its own servers.
PORTS = range(61_000, 65_530)
_POSITION = Path(tempfile.gettempdir(), f"peerupgrade-test-ports-{os.getuid()}")


def free_port():
    """Return a free port that no other test has been given recently."""
    return _take(1)


def free_digits():
    """Return the digits that ten such ports have in common; only their last one differs."""
    return str(_take(10))[:-1]


def _take(count):
    """Return the first of `count` free ports in a row. It is a multiple of `count`."""
    descriptor = os.open(_POSITION, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    with os.fdopen(descriptor, "r+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        position = int(file.read() or 0)
        # The ports after the last one that was taken come first.
        for first in sorted(PORTS[::count], key=lambda port: port < position):
            if _are_free(range(first, first + count)):
                file.seek(0)
                file.write(str(first + count))
                return first
    raise OSError(f"the tests find no free port from {PORTS[0]} to {PORTS[-1]}")


def _are_free(ports):
    try:
        with ExitStack() as stack:
            for port in ports:
                stack.enter_context(socket.socket()).bind(("127.0.0.1", port))
    except OSError:
        return False
    return True
