"""A file without a name, which a process shares with all processes that are forked from it.

Any of them can be killed at any moment, so none may depend on another to finish what it has begun.
Entries are therefore written without a lock, and a checksum reveals one that is torn. Locks on
single bytes serve only as signs of life, because the kernel releases them when their process ends.
They are POSIX record locks: a forked process does not inherit them, and they never conflict within
one process.
"""

from __future__ import annotations

import os
import struct
import tempfile
import weakref
import zlib
from contextlib import suppress

from peerupgrade.adapters.posix import IS_POSIX

if IS_POSIX:
    import fcntl

_HEAD = struct.Struct("II")  # the length and the checksum of an entry


class SharedFile:
    """Entries and locks at fixed offsets of a file in memory."""

    def __init__(self) -> None:
        self._fd = _create()
        self._identity = os.fstat(self._fd)
        # The node still uses the file when an exit handler stops it.
        weakref.finalize(self, _close, self._fd, self._identity).atexit = False

    @property
    def is_open(self) -> bool:
        """False in a daemon that has closed its inherited files, and may reuse their numbers."""
        return _is_open(self._fd, self._identity)

    @property
    def size(self) -> int:
        """The offset at which the last entry ends."""
        return os.fstat(self._fd).st_size

    def write(self, offset: int, entry: bytes) -> None:
        """Replace the entry at an offset."""
        if self.is_open:
            os.pwrite(self._fd, _HEAD.pack(len(entry), zlib.crc32(entry)) + entry, offset)

    def read(self, offset: int) -> bytes | None:
        """Return the entry at an offset: b"" if there is none, and None if it is torn."""
        length, checksum = _HEAD.unpack(os.pread(self._fd, _HEAD.size, offset).ljust(8, b"\0"))
        entry = os.pread(self._fd, length, offset + _HEAD.size)
        # Another process may be writing the entry, and a mix of two could name a wrong version.
        return entry if zlib.crc32(entry) == checksum else None  # mutant: fork checksum

    def share(self, offset: int) -> None:
        """Lock a byte together with other processes. This waits while one of them tests it."""
        fcntl.lockf(self._fd, fcntl.LOCK_SH, 1, offset)

    def try_lock(self, offset: int, length: int = 1, *, shared: bool = False) -> bool:
        """Lock bytes, or return False if another process has one. Length 0 means all the rest."""
        kind = fcntl.LOCK_SH if shared else fcntl.LOCK_EX
        try:
            fcntl.lockf(self._fd, kind | fcntl.LOCK_NB, length, offset)
        except (BlockingIOError, PermissionError):
            return False
        return True

    def unlock(self, offset: int, length: int = 1) -> None:
        """Release this process's locks on some bytes."""
        fcntl.lockf(self._fd, fcntl.LOCK_UN, length, offset)

    def is_free(self, offset: int, length: int = 1) -> bool:
        """Return True if no other process has locked any of these bytes."""
        if not self.try_lock(offset, length):
            return False
        self.unlock(offset, length)
        return True


def _create() -> int:
    with suppress(AttributeError, OSError):  # Linux needs no directory, which may be read-only
        return os.memfd_create("peerupgrade")
    places = (place for place in ("/dev/shm",) if os.access(place, os.W_OK))  # noqa: S108
    with tempfile.TemporaryFile(dir=next(places, None)) as file:
        return os.dup(file.fileno())


def _is_open(fd: int, identity: os.stat_result) -> bool:
    try:
        return os.path.samestat(os.fstat(fd), identity)
    except OSError:
        return False


def _close(fd: int, identity: os.stat_result) -> None:
    if _is_open(fd, identity):
        os.close(fd)
