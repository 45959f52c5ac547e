"""Reads files, HTTP answers and the output of commands, never more than a limit.

A setting can name a disk image or `/dev/zero`, and a server can answer without end. Reading all of
that would exhaust the memory of a machine that also runs the user's service. Input that is only
useful as a whole is refused at its limit. If input is only shown, we read its start or end.
"""

from __future__ import annotations

import errno
import os
from collections.abc import AsyncIterable, AsyncIterator
from pathlib import Path
from typing import IO

MIB = 1 << 20
FILE_BYTES_MAX = 4 * MIB


class TooLargeError(OSError):
    """A file or a stream has more bytes than the reader's size limit allows.

    It is an `OSError`, so callers report it with the file's name, like any other failure to read.
    """

    def __init__(self, bytes_max: int) -> None:
        super().__init__(errno.EFBIG, f"it has more than {bytes_max:,} bytes")


def whole(file: IO[bytes], bytes_max: int = FILE_BYTES_MAX) -> bytes:
    """Read an open file to its end, or raise `TooLargeError`."""
    data = bytearray()
    # One call of `read` would reserve the memory for the whole limit.
    while part := file.read(min(MIB, bytes_max + 1 - len(data))):
        data += part
        if len(data) > bytes_max:
            raise TooLargeError(bytes_max)
    return bytes(data)


def file_bytes(path: str | Path, bytes_max: int = FILE_BYTES_MAX) -> bytes:
    """Read a whole file, or raise `TooLargeError` or another `OSError`."""
    with Path(path).open("rb") as file:
        return whole(file, bytes_max)


def file_text(path: str | Path) -> str:
    """Read a UTF-8 file that a program has written; raise `TooLargeError` if it is too large.

    For files that people have written, use `texts.read_file` instead.
    """
    return file_bytes(path).decode()


def check_sizes(*paths: str) -> None:
    """Raise `TooLargeError` if a file is too large to pass to a library that reads all of it.

    Empty paths are skipped, and so are pipes, which can be read only once.
    """
    for path in paths:
        if path and not Path(path).is_fifo():
            file_bytes(path)


def file_end(file: IO[bytes], bytes_max: int) -> bytes:
    """Return up to the last `bytes_max` bytes of an open file.

    The file position is not changed, because a process that writes to the file may share it.
    """
    size_bytes = os.fstat(file.fileno()).st_size
    return os.pread(file.fileno(), min(size_bytes, bytes_max), max(0, size_bytes - bytes_max))


async def beginning(parts: AsyncIterable[bytes], bytes_max: int) -> bytes:
    """Return up to the first `bytes_max` bytes of a stream, and leave the rest unread."""
    data = bytearray()
    async for part in parts:
        data += part[: bytes_max - len(data)]
        if len(data) == bytes_max:
            break
    return bytes(data)


async def joined(parts: AsyncIterable[bytes], bytes_max: int) -> bytes:
    """Read a stream to its end, or raise `TooLargeError`."""
    data = await beginning(parts, bytes_max + 1)
    if len(data) > bytes_max:
        raise TooLargeError(bytes_max)
    return data


async def lines(parts: AsyncIterable[bytes], line_bytes_max: int) -> AsyncIterator[bytes]:
    """Yield complete lines without their ends; raise `TooLargeError` if one grows too long."""
    line = bytearray()
    async for part in parts:
        *ends, rest = part.split(b"\n")
        for end in ends:
            yield bytes(line + end)
            line.clear()
        line += rest
        if len(line) > line_bytes_max:
            raise TooLargeError(line_bytes_max)
