"""Saves the state of nodes in background threads.

The acting version rises only as fast as every node saves the new version. One thread for each file
system serves all nodes of a process, so these writes neither block the event loop nor wait for
another disk that hangs.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from pathlib import Path
from queue import SimpleQueue
from typing import Protocol, TypeAlias

Write: TypeAlias = Callable[[], None]
Report: TypeAlias = Callable[[Exception | None], object]
_Writes: TypeAlias = list[tuple[Write, Report]]


class Writer(Protocol):
    """The interface through which a node runs the writes that save its state on disk."""

    def submit(self, write: Write, report: Report) -> None:
        """Queue a disk write and return at once.

        Afterwards `report` is called in this event loop, with the write's exception or None.
        """
        ...


class DiskWriter:
    """Runs disk writes one after the other, in a thread that starts with the first write.

    Passing work to a thread takes longer than a write. So all writes that are submitted during one
    iteration of an event loop go to the thread together, and their results are reported when the
    last of them has ended.
    """

    def __init__(self) -> None:
        self._submitted: dict[asyncio.AbstractEventLoop, _Writes] = {}
        self._queue: SimpleQueue[tuple[asyncio.AbstractEventLoop, _Writes]] = SimpleQueue()
        self._thread: threading.Thread | None = None

    def submit(self, write: Write, report: Report) -> None:
        """Queue a write for the thread, and later call `report` with its exception or None."""
        loop = asyncio.get_running_loop()
        if loop not in self._submitted:
            self._submitted[loop] = []
            loop.call_soon(self._hand_over, loop)
        self._submitted[loop].append((write, report))

    def _hand_over(self, loop: asyncio.AbstractEventLoop) -> None:
        self._queue.put((loop, self._submitted.pop(loop)))
        if self._thread is None:
            self._thread = threading.Thread(target=self._run, name="peerupgrade-disk", daemon=True)
            self._thread.start()

    def _run(self) -> None:
        while True:
            loop, writes = self._queue.get()
            results = [(report, _error_of(write)) for write, report in writes]
            with suppress(RuntimeError):  # the loop is closed
                for report, error in results:
                    loop.call_soon_threadsafe(report, error)


class DirectWriter:
    """A `Writer` without a thread, for state in memory, where writing at once is quicker."""

    def submit(self, write: Write, report: Report) -> None:
        """Write at once, and schedule a call of `report` with the exception or None."""
        asyncio.get_running_loop().call_soon(report, _error_of(write))


def _error_of(write: Write) -> Exception | None:
    try:
        write()
    except Exception as error:  # noqa: BLE001 - the caller decides
        return error
    return None


def disk_writer(directory: Path) -> DiskWriter:
    """Return the disk writer that is shared by all directories on this directory's file system.

    The directory must exist.
    """
    return _writer_of(directory.stat().st_dev)


@cache
def _writer_of(_device: int) -> DiskWriter:
    return DiskWriter()
