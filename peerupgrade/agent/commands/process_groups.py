"""Reaches the processes of a program that can be found without searching the whole machine."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress

import psutil

from peerupgrade.adapters.restart_requests import children


class ProcessGroup:
    """The group of a program with a session of its own. Its process and both share one `id`."""

    def __init__(self, pid: int) -> None:
        self.id = pid
        self._leader = _process(pid)

    def _is_ours(self) -> bool:
        """False if the id belongs to a later process, which is possible once the group is empty."""
        return _process(self.id) in (None, self._leader)

    def send_signal(self, number: int) -> None:
        """Send a signal to every process of the group that this user may signal."""
        if self._is_ours():
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self.id, number)

    def has(self, process: psutil.Process) -> bool:
        """Tell whether a process is in the group."""
        try:
            return os.getpgid(process.pid) == self.id
        except ProcessLookupError:
            return False

    def family(self) -> Iterator[psutil.Process]:
        """Yield the first process, and on Linux its descendants, even those in other groups."""
        pids = [self.id] if self._is_ours() else []
        while pids:
            if (process := _process(pids.pop())) is None:
                continue
            yield process
            # psutil's `children` would read the status of every process on the machine.
            pids += children(process.pid)


def _process(pid: int) -> psutil.Process | None:
    try:
        return psutil.Process(pid)
    except psutil.NoSuchProcess:
        return None
