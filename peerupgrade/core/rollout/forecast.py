"""Forecast of a rollout in which every step succeeds.

Theory of operation: `upgrade plan` forecasts a rollout that has not begun, and the remaining time
is the forecast of one that runs. The order, the batches, the budget and the `timed_waits` come from
the master's own rules. Replaying every decision would take quadratic time, because most decisions
read all members, but the tests compare the result with such a replay.

All node upgrades are assumed to take equally long, so those of a batch begin and end together. In
reality they differ. The order remains the same, and `After` tells how far two batches can overlap.
"""

from __future__ import annotations

from collections import OrderedDict, defaultdict, deque
from collections.abc import Sequence
from enum import StrEnum
from itertools import islice

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.record import RolloutRecord
from peerupgrade.core.model.rollout import Rollout, TurnState
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.rollout_options import ONE_BY_ONE
from peerupgrade.core.model.snapshot import FormedSnapshot, RolloutSnapshot
from peerupgrade.core.model.stages import RolloutStage, parse_stages
from peerupgrade.core.raising.probation import probation_ends_at_ms
from peerupgrade.core.raising.undisturbed import bake_ms
from peerupgrade.core.rollout.budget import rollout_budget
from peerupgrade.core.rollout.changes import with_rollout
from peerupgrade.core.rollout.members import names_in_turn, pending_members, rollout_names
from peerupgrade.core.rollout.order import batch_zone, companions, goes_first
from peerupgrade.core.rollout.timing import running_bake
from peerupgrade.core.rollout.waits import Gap, present_gap, timed_waits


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
    order = sorted(pending_members(view), key=lambda one: not goes_first(snapshot.members[one.id]))
    return _forecast(view, order, turn_ms)


def forecast_end_ms(snapshot: RolloutSnapshot, turn_ms: int) -> int:
    """Predict when the running rollout ends, if each further turn succeeds in `turn_ms`."""
    is_aborted = snapshot.record.rollout.phase is RolloutPhase.ABORTED
    order = sorted(pending_members(snapshot), key=lambda member: not goes_first(member))
    return _forecast(snapshot, () if is_aborted else order, turn_ms).ends_at_ms


def _forecast(snapshot: RolloutSnapshot, order: Sequence[Member], turn_ms: int) -> Forecast:
    rollout, now_ms = snapshot.record.rollout, snapshot.now_ms
    gap, queue = present_gap(snapshot, now_ms), _Queue(order, snapshot.record)
    upgraded = {*gap.upgraded, *names_in_turn(snapshot)}
    if rollout.turns:
        now_ms = max(now_ms, *(turn.at_ms + turn_ms for turn in rollout.turns))
        gap = replace(gap, now_ms=now_ms, since_ms=now_ms)
    size, reviews = rollout_budget(snapshot), _Reviews(snapshot)
    batches, after = list[Batch](), After.PLACE
    while queue:
        stage, after = reviews.pass_those_due(len(upgraded), after)
        now_ms = _after_waits(replace(gap, following=queue.first, upgraded=upgraded, stage=stage))
        names, next_after = queue.take(reviews.limit(size, len(upgraded)))
        batches.append(Batch(names, after, now_ms))
        upgraded.update(names)
        after, now_ms = next_after, now_ms + turn_ms
        gap = replace(gap, now_ms=now_ms, since_ms=now_ms, is_outage=False)
    has_turns = bool(batches or rollout.turns)
    return Forecast(tuple(batches), _after_last_turn(snapshot, now_ms, has_turns=has_turns))


def _after_waits(gap: Gap) -> int:
    """Return when the next turn begins. One wait may end within another, such as a freeze."""
    while (until_ms := max((wait.until_ms for wait in timed_waits(gap)), default=0)) > gap.now_ms:
        gap = replace(gap, now_ms=until_ms)
    return gap.now_ms


def _after_last_turn(snapshot: RolloutSnapshot, end_ms: int, *, has_turns: bool) -> int:
    """Return when the bake time and the probation are over, if the turns end at `end_ms`."""
    rollout = snapshot.record.rollout
    if rollout.kind is not RolloutKind.UPGRADE or not rollout.phase.goes_forward:
        return end_ms
    if probation_ms := probation_ends_at_ms(snapshot.record):
        return max(end_ms, probation_ms)
    strategy = rollout.strategy
    if bake := None if has_turns else running_bake(snapshot):
        end_ms = end_ms if bake.is_over else max(end_ms, bake.ends_at_ms)
    else:  # a skipped member prevents the raise, and so all that precedes only a raise
        end_ms += strategy.bake_ms if rollout.skipped else bake_ms(snapshot, strategy)
    if rollout.skipped or not strategy.probation_ms:
        return end_ms
    while freeze := snapshot.record.freeze_at(end_ms):  # a probation is the first step of a raise
        end_ms = freeze.ends_at_ms
    return end_ms + strategy.probation_ms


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


class _Reviews:
    """The canaries and the stages that a forecast has yet to pass."""

    def __init__(self, snapshot: RolloutSnapshot) -> None:
        rollout, members = snapshot.record.rollout, len(rollout_names(snapshot))
        strategy = rollout.strategy if rollout.phase.is_careful else ONE_BY_ONE
        stages = parse_stages(strategy.stages)[rollout.stages_done :]
        self._stages = deque((stage.size_for(members), stage) for stage in stages)
        self._canary = strategy.canary

    def pass_those_due(self, upgraded: int, after: After) -> tuple[RolloutStage | None, After]:
        """Return the stage that so many upgrades complete, and what the next batch waits for."""
        stage = None
        while self._stages and self._stages[0][0] <= upgraded:
            _, reached = self._stages.popleft()
            stage = stage or reached  # the further stages have no member of their own
            after = After.RESUME if stage.wait_ms is None else After.ALL
        if 0 < self._canary <= upgraded:
            self._canary, after = 0, After.RESUME
        return stage, after

    def limit(self, size: int, upgraded: int) -> int:
        """Return the size of the next batch, which must not reach beyond the next review."""
        ends = (self._canary, self._stages[0][0] if self._stages else 0)
        return min([size, *(end - upgraded for end in ends if end)])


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

    @property
    def first(self) -> Member:
        return next(iter(self._all.values()))

    def take(self, count: int) -> tuple[tuple[str, ...], After]:
        """Remove a batch of up to `count` names; return it and what the next one must wait for."""
        waiting = self._zones[batch_zone(self._rollout, self.first)]
        first = waiting.popleft()
        others = len([*islice(companions(self._record, first, waiting), count)])
        names = (first.id, *(waiting.popleft().id for _ in range(min(others, count - 1))))
        for name in names:
            del self._all[name]
        return names, After.PLACE if others == count else After.ALL
