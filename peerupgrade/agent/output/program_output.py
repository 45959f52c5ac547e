"""Copies the output of programs: to the log for operators, and to this process's stderr."""

from __future__ import annotations

import asyncio
import os
from threading import Lock, Thread

from peerupgrade.agent.output.log_and_traces import STDERR
from peerupgrade.agent.output.output_log import OUTPUT_LOG
from peerupgrade.base.wording.secrecy import masked

_TAIL_BYTES_MAX = 32_768  # a message may stand before a long stack trace
_CHUNK_BYTES = 65536
_REST_S = 5.0  # the last output arrives within this time, also on a busy machine
_PATIENCE_S = 5.0  # for a slow reader of stderr


class Lines:
    """Splits a stream of output into lines, and adds them to the agent's output log."""

    def __init__(self, source: str) -> None:
        self._source = source
        self._rest = b""

    def add(self, data: bytes) -> None:
        """Log the complete lines in a chunk of output, and keep the rest for the next chunk."""
        *lines, self._rest = (self._rest + data).split(b"\n")
        if len(self._rest) > _CHUNK_BYTES:
            lines, self._rest = [*lines, self._rest], b""
        OUTPUT_LOG.add(self._source, b"\n".join(lines).decode(errors="replace"))

    def end(self) -> None:
        """Log the last line of the output, if it did not end with a newline."""
        OUTPUT_LOG.add(self._source, self._rest.decode(errors="replace"))


class ProgramOutput:
    """Copies a long-running program's output to stderr and the output log, and keeps its end.

    A thread copies it, because stderr may be a pipe with a slow reader.

    Attributes:
        to: The write end of the pipe, for the program.
        source: The read end. The program keeps it open too, or it would die of SIGPIPE at its next
            output if it outlived its agent.
    """

    def __init__(self) -> None:
        self.source, self.to = os.pipe()
        self._closing = Lock()
        self._is_closed = False
        self._tail = b""
        self._copying = Thread(target=self._copy, name="program-output", daemon=True)

    @classmethod
    def adopted(cls, source: int) -> ProgramOutput:
        """Resume copying the output of a program that an earlier agent started, from its pipe."""
        output = cls()
        os.close(output.source)
        output.source = source
        output.start()
        return output

    def start(self) -> None:
        """Start copying the output, once the program has inherited its end of the pipe."""
        os.close(self.to)
        self._copying.start()

    def _copy(self) -> None:
        lines = Lines("program")
        while data := os.read(self.source, _CHUNK_BYTES):
            lines.add(data)
            self._tail = (self._tail + data)[-_TAIL_BYTES_MAX:]
            STDERR.write(data, _PATIENCE_S)
        lines.end()
        with self._closing:
            os.close(self.source)
            self._is_closed = True

    def hand_over(self) -> int:
        """Return a descriptor from which the agent that replaces this one reads further output.

        If the program has closed its output or has just ended, the descriptor has nothing to read.
        """
        with self._closing:
            if self._is_closed:
                return os.open(os.devnull, os.O_RDONLY)
            return os.dup(self.source)

    async def tail(self) -> str:
        """Return the end of the output without secrets, after the program has ended."""
        await asyncio.to_thread(self._copying.join, _REST_S)
        return masked(self._tail.decode(errors="replace"))
