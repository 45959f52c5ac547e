"""Saves the state of a node in a thread, so that a slow disk does not block the event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from typing import Protocol, TypeAlias

from peerupgrade.adapters.threads import start_thread, unpatched

Write: TypeAlias = Callable[[], None]
Report: TypeAlias = Callable[[Exception | None], object]


class Writer(Protocol):
    """The interface through which a node runs the writes that save its state on disk."""

    def submit(self, write: Write, report: Report) -> None:
        """Queue a disk write. This event loop later calls `report` with its exception or None."""
        ...

    def close(self) -> None:
        """Release what the writer holds, after the last write."""
        ...


class DiskWriter:
    """Runs disk writes one after the other, in a thread that starts with the first write."""

    def __init__(self) -> None:
        self._queue: SimpleQueue[Write | None] | None = None

    def submit(self, write: Write, report: Report) -> None:
        """Queue a write for the thread, and later call `report` with its exception or None."""
        loop = asyncio.get_running_loop()

        def write_and_report() -> None:
            error = _error_of(write)
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(report, error)

        if self._queue is None:
            self._queue = queue = unpatched("queue", "SimpleQueue")()
            start_thread("peerupgrade-disk", lambda: _work_off(queue))
        self._queue.put(write_and_report)

    def close(self) -> None:
        """Let the thread end."""
        queue, self._queue = self._queue, None
        if queue is not None:
            queue.put(None)


def _work_off(queue: SimpleQueue[Write | None]) -> None:
    while (write := queue.get()) is not None:
        write()


class DirectWriter:
    """A `Writer` without a thread, for state in memory, where writing at once is quicker."""

    def submit(self, write: Write, report: Report) -> None:
        """Write at once, and schedule a call of `report` with the exception or None."""
        asyncio.get_running_loop().call_soon(report, _error_of(write))

    def close(self) -> None:
        """Do nothing, because there is no thread."""


def _error_of(write: Write) -> Exception | None:
    try:
        write()
    except Exception as error:  # noqa: BLE001 - the caller decides
        return error
    return None
