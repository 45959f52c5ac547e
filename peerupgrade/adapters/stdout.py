"""Keeps standard output from losing text when Python runs unbuffered."""

import io
import sys


def buffer_stdout() -> None:
    """Give standard output a line buffer, even if PYTHONUNBUFFERED is set.

    Without a buffer, Python drops the rest of a write that a signal or a full disk cuts short.
    """
    out = sys.__stdout__
    if out is not None and out is sys.stdout and isinstance(out.buffer, io.FileIO):
        buffered = io.BufferedWriter(io.FileIO(out.fileno(), "w", closefd=False))
        sys.stdout = io.TextIOWrapper(buffered, out.encoding, out.errors, line_buffering=True)
