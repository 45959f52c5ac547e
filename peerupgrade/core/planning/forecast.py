"""Forecast of a rollout in which every step succeeds.

Theory of operation: the rules of `core/rollout` decide the order, the batches, the budget, the
canaries, the stages and the times. Most of them read all members, so replaying every decision of
the master would take quadratic time. The forecast updates its snapshot only where the rollout stops
for a review. The tests compare its result with a replay of every decision.

All node upgrades are assumed to take equally long, so those of a batch begin and end together. In
reality they differ. The order remains the same, and `After` tells how far two batches can overlap.
"""

from __future__ import annotations

import dataclasses
from collections import OrderedDict, defaultdict, deque
from collections.abc import Sequence
from enum import StrEnum
from itertools import islice

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.record import RolloutRecord
from peerupgrade.core.model.rollout import Rollout, TurnProgress, TurnState
from peerupgrade.core.model.snapshot import FormedSnapshot, RolloutSnapshot
from peerupgrade.core.raising.undisturbed import bake_ms
from peerupgrade.core.rollout import budget, stages
from peerupgrade.core.rollout.changes import with_rollout
from peerupgrade.core.rollout.members import pending_members
from peerupgrade.core.rollout.order import batch_zone, companions, goes_first
from peerupgrade.core.rollout.timing import bakes_until_ms, may_begin_at_ms


class After(StrEnum):
    """What a batch of node upgrades waits for before it begins.

    It waits until one member of the previous batch is back, until all of them are back, or until
    all are back and an operator has resumed the rollout.
    """

    PLACE = "place"  # until one member of the previous batch is back
    ALL = "all"  # until all previous members are back
    RESUME = "resume"  # the same, and until an operator has resumed the rollout


class Batch(Struct, frozen=True):
    """The members that a forecast rollout takes down together.

    Attributes:
        members: Their ids, in the order in which they are taken down.
        after: What the batch waits for.
        begins_at_ms: When it begins by the store's clock, provided that node upgrades take as long
            as assumed and operators resume the rollout immediately.
    """

    members: tuple[str, ...]
    after: After
    begins_at_ms: int


class Forecast(Struct, frozen=True):
    """The predicted batches of a rollout, and its end, including the waits after the last one."""

    batches: tuple[Batch, ...]
    ends_at_ms: int


def forecast_rollout(snapshot: FormedSnapshot, rollout: Rollout, turn_ms: int) -> Forecast:
    """Predict a new rollout's batches and their starts, if each turn succeeds in `turn_ms`."""
    view = with_rollout(_all_up(snapshot), rollout)
    record = view.record
    order = sorted(pending_members(view), key=lambda one: not goes_first(snapshot.members[one.id]))
    queue, size = _Queue(order, record), budget.rollout_budget(view)
    soak_ms = rollout.strategy.soak_ms if rollout.phase.is_careful else 0
    batches: list[Batch] = []
    after, now_ms, wait_ms = After.PLACE, snapshot.now_ms, 0
    while queue:
        allowed, taken = len(view.members), list[str]()
        if rollout.phase.is_careful:
            allowed = budget.upgrades_before_review(view, rollout)
        while queue and len(taken) < allowed:
            now_ms = may_begin_at_ms(record, rollout, now_ms + wait_ms)
            names, next_after = queue.take(min(size, allowed - len(taken)))
            batches.append(Batch(names, after, now_ms))
            taken += names
            after, now_ms, wait_ms = next_after, now_ms + turn_ms, soak_ms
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
    if rollout.phase.is_careful and not rollout.skipped:
        ends_at_ms = max(ends_at_ms, now_ms + bake_ms(snapshot))
        ends_at_ms += rollout.strategy.probation_ms
    return Forecast(tuple(batches), ends_at_ms)


def _all_up(snapshot: FormedSnapshot) -> FormedSnapshot:
    """Return a copy of the snapshot in which every member serves and is not being upgraded."""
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


def _upgraded(snapshot: RolloutSnapshot, rollout: Rollout, names: Sequence[str]) -> RolloutSnapshot:
    """Return a copy of the snapshot in which the rollout has upgraded these members."""
    members, turn, version = dict(snapshot.members), f"{rollout.id}.1", rollout.version
    for name in names:
        progress = TurnProgress(turn, version, members[name].installed, state=TurnState.ENDED)
        members[name] = replace(members[name], installed=version, turn_progress=progress)
    return replace(snapshot, members=members)


class _Queue:
    """The members that a forecast has yet to upgrade, in order, and also indexed by zone."""

    def __init__(self, members: Sequence[Member], record: RolloutRecord) -> None:
        self._record, self._rollout = record, record.rollout
        self._all = OrderedDict((member.id, member) for member in members)
        self._zones = defaultdict[str, deque[Member]](deque)
        for member in members:
            self._zones[batch_zone(self._rollout, member)].append(member)

    def __bool__(self) -> bool:
        return bool(self._all)

    def take(self, count: int) -> tuple[tuple[str, ...], After]:
        """Remove a batch of up to `count` names; return it and what the next one must wait for."""
        waiting = self._zones[batch_zone(self._rollout, next(iter(self._all.values())))]
        first = waiting.popleft()
        others = len([*islice(companions(self._record, first, waiting), count)])
        names = (first.id, *(waiting.popleft().id for _ in range(min(others, count - 1))))
        for name in names:
            del self._all[name]
        return names, After.PLACE if others == count else After.ALL
