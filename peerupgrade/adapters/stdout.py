"""Keeps standard output from losing text, and a closed pipe from ending a command."""

import io
import os
import stat
import sys
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer


def buffer_stdout() -> None:
    """Give standard output a line buffer, even if PYTHONUNBUFFERED is set.

    Without a buffer, Python drops the rest of a write that a signal or a full disk cuts short.
    """
    out = sys.__stdout__
    if out is not None and out is sys.stdout and isinstance(out.buffer, io.FileIO):
        buffered = io.BufferedWriter(io.FileIO(out.fileno(), "w", closefd=False))
        sys.stdout = io.TextIOWrapper(buffered, out.encoding, out.errors, line_buffering=True)


class _Pipe(io.FileIO):
    """The writing end of a pipe, which discards its text once the reader has gone."""

    has_reader = True

    def write(self, data: "ReadableBuffer", /) -> int:
        try:
            return super().write(data)
        except ConnectionError:
            self.has_reader = False
            return memoryview(data).nbytes


def outlast_readers() -> None:
    """Let the process go on if the reader of its standard output or error closes the pipe.

    Catching the error instead would end a command halfway, before its exit status is known.
    """
    for name, original in (("stdout", sys.__stdout__), ("stderr", sys.__stderr__)):
        if original is not None and getattr(sys, name) is original:
            setattr(sys, name, _outlasting(original))


def _outlasting(stream: io.TextIOWrapper) -> io.TextIOWrapper:
    mode = os.fstat(stream.fileno()).st_mode
    if not (stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode)):
        return stream
    stream.flush()
    buffered = io.BufferedWriter(_Pipe(stream.fileno(), "w", closefd=False))
    is_prompt = stream.line_buffering or stream.write_through
    return io.TextIOWrapper(buffered, stream.encoding, stream.errors, line_buffering=is_prompt)


def has_reader() -> bool:
    """False once a write has shown that nobody reads standard output, so a follower can end."""
    pipe = getattr(getattr(sys.stdout, "buffer", None), "raw", None)
    return not isinstance(pipe, _Pipe) or pipe.has_reader
