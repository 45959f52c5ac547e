"""Reports the due jobs that no member takes, while this node is master during a bake time (R99)."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from math import inf

from msgspec.structs import replace

from peerupgrade.core.data.open_jobs import possible_backlogs
from peerupgrade.core.data.workers import takes_everything, workers_of
from peerupgrade.core.messages.inputs import ProcessSeen
from peerupgrade.core.model.member import DueJobs
from peerupgrade.core.model.snapshot import FormedSnapshot, is_formed
from peerupgrade.errors import PeerUpgradeError
from peerupgrade.runtime.life.connected_node import ConnectedNode
from peerupgrade.runtime.operators.job_counts import read_backlog

_COUNT_S = 1.0
_RECOUNT_S = 10.0  # between reports that differ only in their counts; each wakes the master
_QUEUES_MAX = 5  # one is enough to stop the time, and a program may have a queue for each customer


class QueueWatch:
    """Reads the backlogs during one lifetime of a node."""

    def __init__(self, connected: ConnectedNode) -> None:
        self._connected = connected
        self._is_running, self._reported_s = False, -inf

    def update(self) -> None:
        """Begin to read the backlogs if a bake time needs that. Call this regularly."""
        if not self._is_running and self._baking() is not None:
            self._is_running = True
            self._connected.driver.tasks.keep(self._watch)

    def _baking(self) -> FormedSnapshot | None:
        """Return the master's snapshot if this node is master, and a bake time runs."""
        snapshot = self._connected.core.master.snapshot
        if snapshot is None or not is_formed(snapshot):
            return None
        return snapshot if snapshot.record.bake or snapshot.record.schema_bakes else None

    async def _watch(self) -> None:
        while (snapshot := self._baking()) is not None:
            with suppress(PeerUpgradeError):  # the last report stands until the store answers
                self._report(await self._unattended(snapshot))
            await asyncio.sleep(_COUNT_S)
        self._report(())
        self._is_running = False

    async def _unattended(self, snapshot: FormedSnapshot) -> tuple[DueJobs, ...]:
        due = Counter[tuple[str, str]]()
        for name, is_announced in possible_backlogs(snapshot).items():
            if is_announced and not takes_everything(snapshot, name):
                count = await read_backlog(self._connected.ports.store, snapshot, name)
                for group in count.groups:
                    due[name, group.queue] += group.due
        left = [key for key in sorted(due) if due[key] and not workers_of(snapshot, *key)]
        return tuple(DueJobs(*key, due[key]) for key in left[:_QUEUES_MAX])

    def _report(self, found: tuple[DueJobs, ...]) -> None:
        told, now_s = self._connected.core.membership.process, self._connected.ports.clock.now_s()
        are_same_queues = _queues(found) == _queues(told.unattended)
        if found == told.unattended or (are_same_queues and now_s < self._reported_s + _RECOUNT_S):
            return
        self._reported_s = now_s
        self._connected.driver.feed(ProcessSeen(replace(told, unattended=found)))


def _queues(report: tuple[DueJobs, ...]) -> list[tuple[str, str]]:
    return [(one.backlog, one.queue) for one in report]
