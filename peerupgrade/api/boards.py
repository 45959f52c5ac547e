"""Sends the state of the cluster to everyone who looks at a live page.

Theory of operation: while there are viewers, one task follows the cluster, works out once a second
what has changed, and sends that to all of them. So the work does not grow with their number. A
viewer that reads too slowly gets the whole state again instead of the changes that it has missed.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing
from dataclasses import dataclass, field
from itertools import cycle
from typing import Any, TypeVar

from msgspec.structs import asdict, replace

from peerupgrade.api.node_view import NodeView
from peerupgrade.api.overview import as_findings, explained, read_remarks
from peerupgrade.api.responses import (
    cluster_response,
    freshness,
    member_response,
    newest_record,
    upgrade_response,
)
from peerupgrade.api.screen_words import shown_author
from peerupgrade.api.structs.base import Freshness
from peerupgrade.api.structs.board import Board, Headline
from peerupgrade.api.structs.members import ExcludedMember, Member, Slot
from peerupgrade.api.structs.status import Concern, Why
from peerupgrade.core.assessment.report import ClusterReport
from peerupgrade.core.assessment.values import State, Verdict
from peerupgrade.core.gossip.view import GossipView
from peerupgrade.core.model.record import ClusterRecord

_UNREAD_MAX = 30
# After this many updates without a change, one is sent anyway, to refresh the viewers' clock.
_QUIET_MESSAGES_MAX = 10
_REMARKS_EVERY = 15  # reports; the warnings that need further requests to the store are rare

_PARTS = ("cluster", "upgrade", "why", "headline", "concerns", "warnings", "excluded", "slots")
_Part = TypeVar("_Part", bound=Freshness)
_TONES = {State.WELL: "well", State.ACTION_NEEDED: "urgent", State.UNKNOWN: "unknown"}
_TIMELESS = {"now": None, "now_ms": None, "as_of": None, "as_of_ms": None}


class Boards:
    """Streams the cluster's state from one node to any number of viewers of the live page."""

    def __init__(self, view: NodeView) -> None:
        self._view = view
        self._viewers: set[asyncio.Queue[Board | None]] = set()
        self._latest = _Latest()
        self._following: asyncio.Task[None] | None = None

    async def follow(self) -> AsyncGenerator[Board]:
        """Yield the updates for one viewer of the live page: the whole state, then only changes."""
        viewer: asyncio.Queue[Board | None] = asyncio.Queue(_UNREAD_MAX)
        if self._following is None:
            self._latest = _Latest()
            self._following = asyncio.create_task(self._follow())
        elif self._latest.board.cluster is not None:
            viewer.put_nowait(self._latest.board)
        self._viewers.add(viewer)
        try:
            while (board := await viewer.get()) is not None:
                yield board
        finally:
            self._viewers.discard(viewer)
            if not self._viewers and self._following is not None:
                self._following.cancel()
                self._following = None

    async def _follow(self) -> None:
        try:
            remarks, ticks = Why(), cycle(range(_REMARKS_EVERY))
            async with aclosing(self._view.follow()) as reports:
                async for report in reports:
                    if not next(ticks) and report.live:
                        remarks = await read_remarks(self._view, report)
                    changes = self._latest.update(self._view, report, remarks)
                    if changes is not None:
                        self._send(changes)
        finally:
            # If this task was cancelled, any viewers have come since, and belong to its successor.
            if self._following is asyncio.current_task():
                self._following = None
                while self._viewers:  # None ends the stream, and the browser connects again
                    _put(self._viewers.pop(), None)

    def _send(self, changes: Board) -> None:
        for viewer in self._viewers:
            _put(viewer, self._everything_again(viewer, changes) if viewer.full() else changes)

    def _everything_again(self, viewer: asyncio.Queue[Board | None], changes: Board) -> Board:
        """Empty the queue of a slow viewer of the live page; return the whole state instead.

        `changes` is the newest update, which no longer fitted into the queue. The result also lists
        the members that have left according to the discarded updates, because the viewer would
        otherwise keep showing them.
        """
        missed = [*(viewer.get_nowait() for _ in range(viewer.qsize())), changes]
        gone = {name for board in missed if board is not None for name in board.gone}
        whole = self._latest.board
        return replace(whole, gone=tuple(gone - {member.name for member in whole.members}))


def _put(viewer: asyncio.Queue[Board | None], board: Board | None) -> None:
    """Queue a board, or None for the end; if the queue is full, discard the unread ones."""
    if viewer.full():
        while not viewer.empty():
            viewer.get_nowait()
    viewer.put_nowait(board)


@dataclass(slots=True)
class _Latest:
    """The newest complete state of the cluster, which a new viewer of the live page gets first."""

    board: Board = field(default_factory=Board)
    _members: dict[str, tuple[tuple[object, ...], Member]] = field(default_factory=dict)
    _quiet: int = 0

    def update(self, view: NodeView, report: ClusterReport, remarks: Why) -> Board | None:
        """Update the live page's state from a cluster report; return the changes for its viewers.

        If nothing has changed, the result is usually None, and now and then an empty update. `view`
        is the node that serves the page, and `remarks` is the latest result of `read_remarks`.
        """
        status, gossip = view.status(), view.gossip()
        before, known = self.board, self._members
        self._members = dict(self._convert(report, newest_record(report, status), gossip))
        members = [member for _, member in self._members.values()]
        upgrade = upgrade_response(report, gossip)
        why, assessment = explained(view, report, remarks)
        excluded = report.snapshot.excluded if report.snapshot is not None else {}
        slots = report.snapshot.slots if report.snapshot is not None else {}
        self.board = Board(
            **freshness(report),
            name=view.cluster,
            answered_by=status.name,
            cluster=_timeless(cluster_response(report, status, gossip, members)),
            upgrade=_timeless(upgrade),
            why=_timeless(why),
            headline=_headline(assessment.verdict),
            concerns=tuple(map(Concern.of, assessment.concerns)),
            warnings=as_findings(assessment.warnings),
            excluded=tuple(ExcludedMember.of(excluded[n], name=n) for n in sorted(excluded)),
            slots=tuple(
                Slot.of(slots[name], name=name, by=shown_author(slots[name].by))
                for name in sorted(slots)
            ),
            members=tuple(members),
        )
        changes: dict[str, Any] = {
            name: value
            for name, value in asdict(self.board).items()
            if name in _PARTS and value != getattr(before, name)
        }
        has_new_part = bool(changes)  # a part that has become empty is news, too
        changes["members"] = tuple(
            member
            for member in members
            if member.name not in known or known[member.name][1] != member
        )
        changes["gone"] = tuple(known.keys() - self._members.keys())
        is_quiet = not (has_new_part or any(changes.values())) and self.board.note == before.note
        self._quiet = self._quiet + 1 if is_quiet else 0
        if is_quiet and self._quiet % _QUIET_MESSAGES_MAX:
            return None
        return Board(**freshness(report), name=view.cluster, answered_by=status.name, **changes)

    def _convert(
        self, report: ClusterReport, record: ClusterRecord | None, gossip: GossipView | None
    ) -> Iterator[tuple[str, tuple[tuple[object, ...], Member]]]:
        """Yield `(name, (facts, response))` for each member that the live page shows.

        `response` is the member in its API form, and `facts` are the values from which it was made.
        The previous response is reused while these values are unchanged.
        """
        stored = report.snapshot.members if report.snapshot is not None else {}
        sightings = gossip.sightings if gossip is not None else {}
        common = (report.live, report.snapshot is None, gossip is None)
        master = record.master if record is not None else ""
        for name in {**stored, **sightings}:
            heartbeat = sightings[name].heartbeat if name in sightings else None
            facts = (stored.get(name), heartbeat, report.liveness.of(name), name == master, *common)
            known = self._members.get(name)
            if known is None or known[0] != facts:
                response = member_response(name, report, record, gossip)
                known = facts, replace(response, last_contact_s=None, rtt_ms=None)
            yield name, known


def _headline(verdict: Verdict) -> Headline:
    tone = _TONES.get(verdict.state, "busy")
    return Headline.of(verdict, state=tone, verdict=verdict.state, shown_text=verdict.text)


def _timeless(part: _Part) -> _Part:
    """Clear the timestamps of a response, so that it compares equal while nothing else changes."""
    return replace(part, **_TIMELESS)
