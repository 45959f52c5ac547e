"""The output of a running command, of which only the end is kept.

Theory of operation: a command writes to a deleted file. A pipe would be simpler, but a daemon that
the command leaves behind would die of SIGPIPE once nobody reads. While the command runs, the agent
empties the file whenever it has outgrown a limit, and keeps its end in memory. The command appends,
so it continues at the start of the emptied file. What it writes between the agent's read and the
truncation is lost, which only happens to commands that print megabytes.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import tempfile
from contextlib import ExitStack, suppress
from typing import IO

from peerupgrade.base.reading import bounded
from peerupgrade.base.reading.texts import decode
from peerupgrade.base.wording.secrecy import masked

OUTPUT_BYTES_MAX = bounded.MIB
_TAIL_BYTES_MAX = 4096
_ROOM = bytes(1 << 16)  # the temporary directory is used only if this much can be written there
_CLOSE_ON_EXEC = 1  # MFD_CLOEXEC


class CommandOutput:
    """Captures stdout or stderr of a command in a temporary file of limited size."""

    def __init__(self) -> None:
        self.file = _output_file()
        fcntl.fcntl(self.file, fcntl.F_SETFL, fcntl.fcntl(self.file, fcntl.F_GETFL) | os.O_APPEND)
        self._dropped_bytes = 0
        self._before = b""  # the end of the dropped output
        self._taken_bytes = 0

    def close(self) -> None:
        """Close the temporary file that captures the output."""
        self.file.close()

    @property
    def size_bytes(self) -> int:
        """How much the command has written so far, including what was dropped."""
        return self._dropped_bytes + os.fstat(self.file.fileno()).st_size

    def trim(self) -> None:
        """Empty the capture file if it exceeds the size limit, and keep its end in memory."""
        if self.size_bytes - self._dropped_bytes > OUTPUT_BYTES_MAX:
            self._before = bounded.file_end(self.file, OUTPUT_BYTES_MAX)
            self._dropped_bytes = self.size_bytes
            os.ftruncate(self.file.fileno(), 0)

    def take_new(self) -> bytes:
        """Return the output since the last call; if that exceeds the size limit, only its end."""
        size_bytes = self.size_bytes
        new_bytes, self._taken_bytes = size_bytes - self._taken_bytes, size_bytes
        data = self._end(size_bytes, min(max(new_bytes, 0), OUTPUT_BYTES_MAX))
        if new_bytes > OUTPUT_BYTES_MAX:  # the first line may begin with half a secret
            return (
                b"\n(output is left out, because there was too much)\n" + data.partition(b"\n")[2]
            )
        return data

    def tail(self) -> str:
        """Return the last lines of the command's output, with secrets masked."""
        size_bytes = self.size_bytes
        text = decode(self._end(size_bytes, _TAIL_BYTES_MAX), "replace")
        if size_bytes > _TAIL_BYTES_MAX:  # the first word may be half a secret
            text = text.partition("\n" if "\n" in text else " ")[2]
        return masked(text.strip())

    def _end(self, position: int, count: int) -> bytes:
        """Return up to `count` bytes of the command's output that end at the offset `position`.

        The command may have written more since that offset was taken.
        """
        in_file = position - self._dropped_bytes
        data = os.pread(self.file.fileno(), min(count, in_file), max(0, in_file - count))
        return self._before[in_file - count :] + data if count > in_file else data


def _output_file() -> IO[bytes]:
    """Return a temporary file that captures the output of a command.

    The file is in memory if the temporary directory is full or gone. Otherwise a command would fail
    as soon as it prints a line, and a healthy program would count as unhealthy.
    """
    with suppress(OSError), ExitStack() as stack:
        file = stack.enter_context(tempfile.TemporaryFile(buffering=0))
        if file.write(_ROOM) == len(_ROOM):
            file.seek(0)
            file.truncate()
            stack.pop_all()
            return file
    return _file_in_memory() or tempfile.TemporaryFile()


def _file_in_memory() -> IO[bytes] | None:
    """Return a file that needs no file system, or None if this system cannot make one.

    This calls the C library, because portable builds of Python, such as that of conda-forge, lack
    `os.memfd_create` even where the system has the function.
    """
    create = getattr(ctypes.CDLL(None), "memfd_create", None)
    descriptor = create(b"output", _CLOSE_ON_EXEC) if create else -1
    return os.fdopen(descriptor, "w+b") if descriptor >= 0 else None
