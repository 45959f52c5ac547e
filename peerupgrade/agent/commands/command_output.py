"""The output of a running command, of which only the end is kept.

Theory of operation: a command writes to a pipe, which the agent reads. A file would not do, because
`echo failed >/dev/stderr` opens it again, and erases all that was printed before.

But a pipe needs a reader for as long as anything writes to it. Without one, a daemon that the
command has left behind would die of SIGPIPE. So a small process, the drain, takes over when the
agent stops reading or dies. It discards the output, and ends when the last writer has ended.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
from contextlib import suppress
from string import whitespace

from peerupgrade.adapters.pipe_drain import PipeDrain
from peerupgrade.base.reading import bounded
from peerupgrade.base.reading.texts import as_text, decode
from peerupgrade.base.wording.secrecy import masked
from peerupgrade.errors import ConfigError, ProgramError

log = logging.getLogger("peerupgrade")

OUTPUT_BYTES_MAX = bounded.MIB
_TAIL_BYTES_MAX = 4096
_PIPE_BYTES_MAX = bounded.MIB  # one read empties the pipe, even if the command has enlarged it


class CommandOutput:
    """Captures stdout or stderr of a command, and keeps its end in memory.

    Attributes:
        to: The write end of the pipe, for the command.
        size_bytes: How much of the output was read so far, including what was dropped.
    """

    def __init__(self) -> None:
        self._source, self.to = os.pipe()
        os.set_blocking(self._source, False)
        self.size_bytes = 0
        self._kept = bytearray()
        self._taken_bytes = 0
        self._drain: PipeDrain | None = None
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._source, self._read)

    def outlast_agent(self) -> None:
        """Start the drain now, so that the command can go on printing if the agent is killed."""
        if self._drain is not None:
            return
        try:
            self._drain = PipeDrain(self._source)
        except OSError as error:
            log.warning(
                "A daemon that a command leaves running cannot print, because %s cannot be started"
                " to read that output (%s). Redirect the daemon's output, or restart the agent.",
                *(sys.executable, error.strerror),
            )

    def close(self) -> None:
        """Stop reading the output, and leave it to the drain if a process can still write."""
        self._loop.remove_reader(self._source)
        os.close(self.to)
        if self._has_writers():
            self.outlast_agent()
        if self._drain is not None:
            self._drain.take_over()
        os.close(self._source)

    def _has_writers(self) -> bool:
        with suppress(BlockingIOError):
            # The first read may return what the command has printed last.
            return all(os.read(self._source, _PIPE_BYTES_MAX) for _ in range(2))
        return True

    def _read(self) -> None:
        with suppress(BlockingIOError):
            data = os.read(self._source, _PIPE_BYTES_MAX)
            self.size_bytes += len(data)
            self._kept += data
            del self._kept[:-OUTPUT_BYTES_MAX]

    def take_new(self) -> bytes:
        """Return the output since the last call; if that exceeds the size limit, only its end."""
        self._read()
        new_bytes, self._taken_bytes = self.size_bytes - self._taken_bytes, self.size_bytes
        data = bytes(self._kept[-new_bytes:]) if new_bytes else b""
        if new_bytes > OUTPUT_BYTES_MAX:  # the first line may begin with half a secret
            return (
                b"\n(output is left out, because there was too much)\n" + data.partition(b"\n")[2]
            )
        return data

    def check_encoding(self, where: str) -> None:
        """Raise `ProgramError` unless the command, which `where` names, has printed UTF-8."""
        self._read()
        try:
            decode(bytes(self._kept), f"the output of {where}")
        except ConfigError as error:
            hint = "make it print UTF-8; if it prints a file, save it as UTF-8"
            raise ProgramError(error.message, hint=hint) from None

    def tail(self) -> str:
        """Return the last lines of the command's output, with secrets masked."""
        self._read()
        text = as_text(bytes(self._kept[-_TAIL_BYTES_MAX:]), "replace")
        if self.size_bytes > _TAIL_BYTES_MAX:  # the first word may be half a secret
            text = text.partition("\n" if "\n" in text else " ")[2]
        return masked(text.strip(whitespace))
