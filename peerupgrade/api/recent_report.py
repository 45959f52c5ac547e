"""Gives a scrape a recent report on the whole cluster, at a load that the store can bear.

Theory of operation: blockers and the verdict are derived from all members, which only the master
keeps in memory. Any other node has to read them. If each of a thousand nodes did that at every
scrape, the store would send a million members every few seconds. So a node reuses its report, for
so long that all nodes together read about `_MEMBERS_PER_S`. That is 5 s for a hundred nodes, and
eight minutes for a thousand. The pauses are random, so some nodes always have a fresh report, and
the alerts listen only to those. Observers are usually few, so they are paced among themselves.

The master could publish its own result instead, but a master of the last release does not, and a
missing master is among the things to report.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Callable
from typing import NamedTuple

from peerupgrade.api.node_view import NodeView
from peerupgrade.core.assessment.report import ClusterReport

_MEMBERS_PER_S = 2000
_PAUSE_MIN_S = 1.0
_PATIENCE_S = 2.0  # well below the time limit of a scrape, which is 10 s by default


class AgedReport(NamedTuple):
    """A report, and the seconds since it was made."""

    report: ClusterReport
    age_s: float


class RecentReport:
    """The latest report of one node, which is read again only when a scrape asks for it.

    `is_member` is False for an exporter, which shares the store's capacity with nobody.
    """

    def __init__(
        self, view: NodeView, *, is_member: bool = True, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._view, self._is_member, self._clock = view, is_member, clock
        self._report: ClusterReport | None = None
        self._read_at_s = 0.0
        self._due_s: float | None = None
        self._reading: asyncio.Task[None] | None = None

    async def get(self) -> AgedReport | None:
        """Return a recent report, or None if the node's own `cached_report` is the best one.

        That is so on the master, while the store is known to be down, and until the first read.
        """
        own = self._view.cached_report()
        if own.snapshot is not None or not own.live:
            self._report = None  # it would be outdated by the time it is needed again
            return None
        if self._due_s is None:
            self._due_s = self._clock() + self._first_pause_s()
        if self._reading is None and self._clock() >= self._due_s:
            self._reading = asyncio.create_task(self._read())
        if (reading := self._reading) is not None:
            # A store that hangs must not fail the scrape, so the read goes on without it.
            await asyncio.wait([reading], timeout=_PATIENCE_S)
            if reading.done():
                self._reading = None
                reading.result()
        if self._report is None:
            return None
        return AgedReport(self._report, self._clock() - self._read_at_s)

    async def _read(self) -> None:
        self._report = await self._view.report()
        self._read_at_s = self._clock()
        pause_s = self._pause_s(self._report) * random.uniform(0.5, 1.5)  # noqa: S311
        self._due_s = self._read_at_s + max(_PAUSE_MIN_S, pause_s)

    def _pause_s(self, report: ClusterReport) -> float:
        members = report.snapshot.members if report.snapshot is not None else {}
        own = members.get(self._view.status().name)
        readers = len(members) if self._is_member else 1
        if own is not None and own.observes:
            readers = sum(member.observes for member in members.values())
        return readers * len(members) / _MEMBERS_PER_S

    def _first_pause_s(self) -> float:
        """Spread the first reads, too, if gossip tells that the cluster is large."""
        gossip = self._view.gossip()
        pause_s = len(gossip.sightings) ** 2 / _MEMBERS_PER_S if gossip is not None else 0.0
        return random.uniform(0, pause_s) if pause_s > _PAUSE_MIN_S else 0.0  # noqa: S311
