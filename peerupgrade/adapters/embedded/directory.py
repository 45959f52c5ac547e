"""Protects the data directory of an embedded server: it is private and locked."""

from __future__ import annotations

import asyncio
import fcntl
import os
import time
from pathlib import Path
from typing import Self

from peerupgrade.adapters.posix import keep_from_forks
from peerupgrade.errors import ConfigError

POLL_S = 0.002


# How long a new launcher waits for the server of a launcher that died.
_ORPHAN_S = 5.0


class DirectoryLock:
    """An exclusive lock on the data directory of a Redis server that peerupgrade starts.

    The lock file holds the process ids of the server and of its launcher (the process that started
    it), for error messages.
    """

    def __init__(self, fd: int) -> None:
        self.fd = fd

    @classmethod
    async def acquire(cls, directory: Path) -> Self:
        """Lock the directory, or raise a `ConfigError` that names the process that uses it.

        A server whose parent has died gets a moment to shut down.
        """
        path = directory / "lock"
        fd = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        deadline_s = time.monotonic() + _ORPHAN_S
        try:
            # Two servers in one directory would damage each other's log of writes.
            while not try_lock(fd):  # mutant: store lock
                _check_holders(fd, directory, last_try=time.monotonic() > deadline_s)
                await asyncio.sleep(POLL_S)
        except BaseException:
            os.close(fd)
            raise
        _rewrite(fd, f"{os.getpid()} 0\n")
        return cls(fd)

    def name_server(self, pid: int) -> None:
        """Write the Redis server's process id into the lock file, for use in error messages."""
        _rewrite(self.fd, f"{os.getpid()} {pid}\n")
        keep_from_forks(self)  # only now, because the server has to inherit the lock

    def fileno(self) -> int:
        """Return the descriptor that holds the lock, or -1 after `release`."""
        return self.fd

    def release(self) -> None:
        """Release the lock."""
        _rewrite(self.fd, "")
        fd, self.fd = self.fd, -1
        os.close(fd)


def _check_holders(fd: int, directory: Path, *, last_try: bool) -> None:
    """Raise an error about the locked file `fd`, unless waiting may still help.

    It helps if the server's parent has died, because the server then ends.
    """
    launcher, server = _holders(fd)
    if _alive(launcher):
        raise ConfigError(
            f"the data directory {directory} is in use by process {launcher}",
            hint="stop that process, or choose another data directory",
        )
    if last_try:
        raise ConfigError(
            f"the data directory {directory} is in use by server process {server}, "
            f"whose launcher has died",
            hint=f"stop it (kill {server}), then try again",
        )


def make_private(directory: Path) -> None:
    """Create a directory that only its owner can enter."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    directory.chmod(0o700)  # it may exist with wider permissions


def try_lock(fd: int, kind: int = fcntl.LOCK_EX) -> bool:
    """Lock a file without waiting; return whether that succeeded."""
    try:
        fcntl.flock(fd, kind | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _holders(fd: int) -> tuple[int, int]:
    """Return the process ids of the server's parent and of the server; 0 if they are unknown."""
    fields = os.pread(fd, 64, 0).split()
    launcher, server = (int(field) for field in fields) if len(fields) == 2 else (0, 0)
    return launcher, server


def _rewrite(fd: int, text: str) -> None:
    os.ftruncate(fd, 0)
    os.pwrite(fd, text.encode(), 0)


def _alive(pid: int) -> bool:
    if pid == 0:
        return False
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True
    return True
