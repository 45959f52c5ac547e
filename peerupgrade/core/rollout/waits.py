"""A wait of a rollout as a value, and the waits that end at a certain time.

Theory of operation: whatever keeps the next turn from beginning is a `Wait`, and all who ask read
the same ones. `order` gives no turn that a wait holds back, the master wakes up when a wait ends,
and `why` describes each. The waits that depend on the members are in `holdups`.

The waits that an operator has planned, such as a soak time, are in `timed_waits`. They are a
function of a `Gap`, the moment before a turn. The master makes that value from its snapshot, and
`forecast` makes one for each future turn. So the plan and the remaining time include every such
wait without knowing what it is for.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from collections.abc import Set as AbstractSet

from msgspec import Struct

from peerupgrade.core.calendar.dates import moment_ms
from peerupgrade.core.calendar.windows import opens_at_ms
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.snapshot import RolloutSnapshot
from peerupgrade.core.model.stages import RolloutStage
from peerupgrade.core.reasons import rollout_reasons as reasons
from peerupgrade.core.reasons.cluster_reasons import frozen
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.rollout.members import is_downgrade_in_outage, last_joined_ms, upgraded_names
from peerupgrade.core.rollout.stages import completed_stage


class Wait(Struct, frozen=True):
    """Something that keeps turns of a rollout from beginning.

    Attributes:
        describe: Returns its blockers. The master decides far more often than anybody asks why, so
            the evidence is worded only on demand.
        until_ms: When it ends, by the store's clock; 0 if time alone does not end it.
        nodes: The members whose turns it holds back. None stands for all that get a new release or
            a task, while a rollback goes on. It is empty if its cause only uses up the budget.
    """

    describe: Callable[[], Iterable[Blocker]]
    until_ms: int = 0
    nodes: AbstractSet[str] | None = None


class Gap(Struct, frozen=True):
    """The state of a rollout before a turn, now or in a forecast.

    Attributes:
        snapshot: The present state, even in a forecast. The other fields say what has changed.
        following: The member that is next; None if no member can go now.
        upgraded: The members whose turns are complete.
        since_ms: Since when those have run; 0 before the first turn. It starts over when one of
            them restarts, so that a release that crashes does not spread.
        stage: The stage that those members have completed, if the next one has not begun.
        is_outage: Whether waiting would prolong an outage.
    """

    snapshot: RolloutSnapshot
    now_ms: int
    following: Member | None
    upgraded: AbstractSet[str]
    since_ms: int
    stage: RolloutStage | None
    is_outage: bool = False

    @property
    def stage_ends_at_ms(self) -> int:
        """When the wait after the stage ends; 0 if there is none, or an operator must end it."""
        wait_ms = self.stage.wait_ms if self.stage is not None else None
        return 0 if wait_ms is None else self.since_ms + wait_ms


def present_gap(snapshot: RolloutSnapshot, now_ms: int, following: Member | None = None) -> Gap:
    """Return the state of the rollout before the turn of `following`, as it is now."""
    rollout, upgraded = snapshot.record.rollout, upgraded_names(snapshot)
    since_ms = max(rollout.turn_ended_at_ms, last_joined_ms(snapshot, upgraded))
    stage, is_outage = completed_stage(snapshot, rollout), is_downgrade_in_outage(snapshot)
    return Gap(snapshot, now_ms, following, upgraded, since_ms, stage, is_outage)


def timed_waits(gap: Gap) -> Iterator[Wait]:
    """Yield the planned waits before the next turn. Some of them may be over already."""
    record, now_ms = gap.snapshot.record, gap.now_ms
    rollout = record.rollout
    if not rollout.phase.is_careful:
        return
    # A bad release must get the time to show itself before the next node is taken down.
    if rollout.strategy.soak_ms and gap.since_ms and not gap.is_outage:  # mutant: turn soak
        soak_ms = gap.since_ms + rollout.strategy.soak_ms
        yield Wait(lambda: [reasons.soaking(rollout, soak_ms, now_ms)], soak_ms)
    if gap.stage_ends_at_ms:
        yield Wait(lambda: _stage_blockers(gap), gap.stage_ends_at_ms)
    if (begins_ms := may_begin_at_ms(record, rollout, now_ms)) > now_ms:
        yield Wait(lambda: [_schedule_blocker(gap, begins_ms)], begins_ms)


def _stage_blockers(gap: Gap) -> Iterator[Blocker]:
    rollout = gap.snapshot.record.rollout
    if rollout.pause is None:  # otherwise its remedy, `resume`, would end the pause instead
        yield reasons.in_stage(rollout, len(gap.upgraded), gap.stage_ends_at_ms, gap.now_ms)


def _schedule_blocker(gap: Gap, begins_ms: int) -> Blocker:
    record = gap.snapshot.record
    if record.rollout.kind.obeys_freezes and (freeze := record.freeze_at(gap.now_ms)):
        return frozen(freeze)
    return reasons.window_closed(record.rollout, begins_ms, gap.now_ms)


def may_begin_at_ms(record: ClusterRecord, rollout: Rollout, now_ms: int) -> int:
    """Return the earliest time at which the rollout's schedule allows taking a node down.

    The schedule consists of its start time, its maintenance windows, and the periods in which
    operators have frozen upgrades. The result is `now_ms` if nodes may be taken down now, and
    always for a rollback.
    """
    # A rollback ends an incident, so it does not wait. Every other turn obeys the schedule.
    if not rollout.phase.is_careful:  # mutant: turn window
        return now_ms
    strategy = rollout.strategy
    opens_ms = opens_at_ms(strategy.windows, max(now_ms, moment_ms(strategy.not_before)))
    if not rollout.kind.obeys_freezes:
        return opens_ms
    # This is a loop because the first window after one freeze may lie in another freeze.
    while freeze := record.freeze_at(opens_ms):  # mutant: S26 turn
        opens_ms = opens_at_ms(strategy.windows, freeze.ends_at_ms)
    return opens_ms
