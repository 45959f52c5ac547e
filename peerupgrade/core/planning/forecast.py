"""Forecast of a rollout in which every step succeeds.

Theory of operation: the rules of `core/rollout` decide the order, the budget, the canaries, the
stages and the times. Each of them reads all members, so replaying every decision of the master
would take quadratic time. The forecast asks them only where the rollout stops for a review, and
cuts the members in between into batches. The tests compare that with a replay of every decision.

All node upgrades are assumed to take equally long, so those of a batch begin and end together. In
reality they differ. The order remains the same, and `After` tells how far two batches can overlap.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Sequence
from enum import StrEnum
from heapq import heapify, heappop, heappush

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import Rollout, TurnProgress, TurnState
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.rollout import budget, stages
from peerupgrade.core.rollout.changes import with_rollout
from peerupgrade.core.rollout.members import pending_members
from peerupgrade.core.rollout.order import goes_alone
from peerupgrade.core.rollout.timing import bakes_until_ms, may_begin_at_ms


class After(StrEnum):
    """What a batch waits for, besides soak times and windows."""

    PLACE = "place"  # until one member of the previous batch is back
    ALL = "all"  # until all previous members are back
    RESUME = "resume"  # the same, and until an operator has resumed the rollout


class Batch(Struct, frozen=True):
    """Members that are down together.

    Attributes:
        members: their ids, in the order in which they are taken down.
        after: what the batch waits for.
        begins_at_ms: by the store's clock, provided that node upgrades take as long as assumed and
            operators resume the rollout immediately.
    """

    members: tuple[str, ...]
    after: After
    begins_at_ms: int


class Forecast(Struct, frozen=True):
    """The batches of a rollout; `ends_at_ms`: its end with the bake time and the probation."""

    batches: tuple[Batch, ...]
    ends_at_ms: int


def forecast_rollout(snapshot: Snapshot, rollout: Rollout, turn_ms: int) -> Forecast:
    """Forecast a rollout.

    Args:
        snapshot: of the store; its cluster has formed.
        rollout: in its initial state.
        turn_ms: assumed duration of a node upgrade.
    """
    view = with_rollout(_all_up(snapshot), rollout)
    record = view.record
    assert record is not None
    queue, size = _Queue(pending_members(view), record), budget.rollout_budget(view)
    soak_ms = 0 if rollout.rollback else rollout.strategy.soak_ms
    batches: list[Batch] = []
    after, now_ms, wait_ms = After.PLACE, snapshot.now_ms, 0
    while queue:
        allowed, taken = len(view.members), list[str]()
        if not rollout.rollback:
            allowed = min(budget.canaries_left(view, rollout), stages.upgrades_left(view, rollout))
        while queue and len(taken) < allowed:
            now_ms = may_begin_at_ms(record, rollout, now_ms + wait_ms)
            batches.append(Batch(queue.take(min(size, allowed - len(taken))), after, now_ms))
            taken += batches[-1].members
            now_ms, wait_ms = now_ms + turn_ms, soak_ms
            after = After.PLACE if queue.is_next_independent else After.ALL
        if queue:
            view = _upgraded(view, rollout, taken)
            if stage := stages.completed_stage(view, rollout):
                rollout = stages.begin_next_stage(view, rollout)
                after = After.RESUME if stage.wait_ms is None else After.ALL
                wait_ms = max(wait_ms, stage.wait_ms or 0)
            if not budget.canaries_left(view, rollout):
                strategy = dataclasses.replace(rollout.strategy, canary=0)
                rollout, after = replace(rollout, strategy=strategy), After.RESUME
    ended = replace(rollout, turn_ended_at_ms=now_ms) if batches else rollout
    ends_at_ms = max(now_ms, bakes_until_ms(with_rollout(snapshot, ended)))
    if not rollout.rollback and not rollout.skipped:
        ends_at_ms += rollout.strategy.probation_ms
    return Forecast(tuple(batches), ends_at_ms)


def _all_up(snapshot: Snapshot) -> Snapshot:
    """Return a copy in which every member serves, and its last upgrade has ended."""
    members = {
        name: replace(
            member,
            membership=MembershipState.SERVING,
            turn_progress=member.turn_progress
            and replace(member.turn_progress, state=TurnState.ENDED),
        )
        for name, member in snapshot.members.items()
    }
    return replace(snapshot, members=members)


def _upgraded(snapshot: Snapshot, rollout: Rollout, names: Sequence[str]) -> Snapshot:
    """Return a copy in which the rollout has upgraded these members."""
    members, turn, version = dict(snapshot.members), f"{rollout.id}.1", rollout.version
    for name in names:
        progress = TurnProgress(turn, version, members[name].installed, state=TurnState.ENDED)
        members[name] = replace(members[name], installed=version, turn_progress=progress)
    return replace(snapshot, members=members)


class _Queue:
    """The members to upgrade, in order; with `one_zone`, a batch has members of one zone only."""

    def __init__(self, members: Sequence[Member], record: ClusterRecord) -> None:
        assert record.rollout is not None
        self._record, one_zone = record, record.rollout.strategy.one_zone
        zones: dict[str, deque[tuple[int, Member]]] = {}
        for place, member in enumerate(members):
            zones.setdefault(member.zone if one_zone else "", deque()).append((place, member))
        self._zones = [(waiting[0][0], waiting) for waiting in zones.values()]
        heapify(self._zones)  # by the place of their first member
        self.is_next_independent = False  # whether the next member need not wait for the last batch

    def __bool__(self) -> bool:
        return bool(self._zones)

    def take(self, count: int) -> tuple[str, ...]:
        """Remove the members of the next batch."""
        _, waiting = heappop(self._zones)
        batch = list[str]()
        while not batch or (self.is_next_independent and len(batch) < count):
            batch.append(waiting.popleft()[1].id)
            self.is_next_independent = bool(waiting) and not goes_alone(self._record, waiting[0][1])
        if waiting:
            heappush(self._zones, (waiting[0][0], waiting))
        return tuple(batch)
