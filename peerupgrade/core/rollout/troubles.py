"""Finds the failures that the master must respond to in a rollout.

Theory of operation: each failure becomes a `Trouble`, whose properties are the conditions in the
table of `failures`. A failed step is a trouble at once. An unhealthy program usually gets some time
to recover first, because draining one node can upset the others for a moment.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from enum import Enum, auto

from peerupgrade.core.liveness.verdicts import Liveness, failed_names
from peerupgrade.core.model import groups
from peerupgrade.core.model.good_release import is_too_late
from peerupgrade.core.model.member import Member, MembershipState, fails_probes
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.rollout_options import OnUnhealthy
from peerupgrade.core.model.service import (
    is_in_doubt,
    is_unconfirmed,
    is_unhealthy,
    serves_nobody,
)
from peerupgrade.core.model.snapshot import RolloutSnapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.undisturbed import blamed_members
from peerupgrade.core.reasons.rollout_reasons import bystander_text
from peerupgrade.core.rollout.bystanders import (
    failed_bystanders,
    failing_starts,
    has_other_explanation,
    next_repairs,
    others_cope,
    outage_at_ms,
    turn_steps,
)
from peerupgrade.core.rollout.members import (
    awaiting_repair,
    failed_after_upgrade,
    goes_back,
    is_rolling_back,
    is_work_of,
    names_in_maintenance,
    names_in_turn,
    running_turns,
    upgraded_names,
)
from peerupgrade.core.rollout.preparation import is_available
from peerupgrade.core.rollout.rollback import with_last_good
from peerupgrade.core.rollout.timing import (
    OUTAGE_MS,
    judged_at_ms,
    recovers_until_ms,
    returns_until_ms,
    settles_at_ms,
    stall_ends_at_ms,
    start_fails_at_ms,
    starts_again_at_ms,
)
from peerupgrade.core.rollout.turns import RELEASE_STEPS, is_stopped, turn_progress, turn_text


class Kind(Enum):
    """What has gone wrong."""

    STEP = auto()  # a step has failed, or its result is unknown
    UPGRADED = auto()  # a member fails or is down after its turn
    BYSTANDER = auto()  # a member with the old release fails beside the new one (R65)
    RESTORED = auto()  # a member is in its rollback turn, and does not serve yet
    OUTAGE = auto()  # a rollback has failed, nobody serves, and this member had a working release


@dataclass(frozen=True, slots=True)
class Trouble:
    """One member's failure, with the facts on which the response depends.

    Attributes:
        why: The failure in words, for the cluster's history.
        turn: The order that the member is working on, if the failure concerns one.
    """

    kind: Kind
    snapshot: RolloutSnapshot
    now_ms: int
    liveness: Liveness
    member: Member
    why: str = ""
    turn: Turn | None = None

    @property
    def rollout(self) -> Rollout:
        """The rollout in progress."""
        return self.snapshot.record.rollout

    @property
    def progress(self) -> TurnProgress:
        """How far the member has got with its order."""
        progress = turn_progress(self.member, self.turn) if self.turn is not None else None
        assert progress is not None
        return progress

    def wants(self, policy: OnUnhealthy) -> bool:
        """True if the rollout has this policy, and a rollback is still possible."""
        snapshot, rollout = self.snapshot, self.rollout
        if rollout.strategy.on_unhealthy is not policy or not rollout.kind.can_be_rolled_back:
            return False
        return not is_too_late(snapshot.record, with_last_good(snapshot, rollout))

    @property
    def goes_forward(self) -> bool:
        """True unless the member is being rolled back, or is undoing its installation."""
        return not (is_rolling_back(self.rollout, self.member) or self.progress.is_undoing)

    @property
    def has_failed(self) -> bool:
        """True if the member's step has failed, and no retry was ordered."""
        assert self.turn is not None
        return is_stopped(self.progress, self.turn) and self.progress.state is TurnState.FAILED

    @property
    def release_fails(self) -> bool:
        """True if the release that the turn has installed does not come up."""
        # Only in these steps does the release run. A failed drain step is the fault of the host or
        # of its load balancer, and is no reason to roll the release back.
        return self.has_failed and self.progress.step in RELEASE_STEPS  # mutant: turn start

    @property
    def install_fails(self) -> bool:
        """True if the member's install step has failed, which leaves it without a release."""
        # A pause would keep the host out of service, and for a single host that is an outage.
        return self.has_failed and self.progress.step is TurnStep.INSTALL  # mutant: R66 back

    @property
    def has_paused_rollout(self) -> bool:
        """True if the rollout is paused for this member's failure."""
        pause = self.rollout.pause
        return pause is not None and pause.faulty_node == self.member.id

    @property
    def is_due_to_start_again(self) -> bool:
        """True if the step that starts or verifies the release has failed a while ago."""
        assert self.turn is not None
        is_due = self.now_ms >= starts_again_at_ms(self.member, self.turn)
        return self.has_failed and self.progress.has_installed and is_due

    @property
    def is_tolerated(self) -> bool:
        """True if the rollout may leave this member out, or has done so already."""
        rollout = self.rollout
        # Without this limit, a bad release would be tried on one member after another.
        has_room = len(rollout.failed) < rollout.strategy.failures  # mutant: turn budget
        return has_room or self.member.id in rollout.failed

    @property
    def _is_returning(self) -> bool:
        return self.progress.step is TurnStep.RETURN and not self.progress.is_over

    @property
    def has_recovered(self) -> bool:
        """True if the program has become healthy after its return had failed."""
        member = self.member
        is_serving = not (is_unconfirmed(self.snapshot.record, member) or is_in_doubt(member))
        is_well = is_serving and self.liveness.is_alive(member.id)
        # The turn stays failed although the program works now, and would pause the rollback.
        return self.has_failed and self._is_returning and is_well  # mutant: R64 well

    @property
    def stays_unhealthy(self) -> bool:
        """True if the program is unhealthy, although it has had its usual time to start."""
        member = self.member
        is_overdue = self.now_ms >= returns_until_ms(self.snapshot.record, member)
        return self._is_returning and is_unhealthy(member) and is_overdue

    @property
    def is_past_slow_start(self) -> bool:
        """True if a slow start no longer explains why the program is unhealthy.

        The usual time to start is long over, and the release also fails on a member that is not in
        its turn.
        """
        snapshot = self.snapshot
        is_overdue = self.now_ms >= returns_until_ms(snapshot.record, self.member) + OUTAGE_MS
        if not (self.stays_unhealthy and is_overdue):
            return False
        failing = groups.names_where(snapshot, _fails_probes_with, self.member.installed)
        return any(map(self.liveness.is_alive, failing - names_in_turn(snapshot)))

    @property
    def blocks_repair(self) -> bool:
        """True if this member's turn holds up the rollback of another one that is ready for it."""
        snapshot, liveness = self.snapshot, self.liveness
        waiting = next_repairs(snapshot, liveness) - names_in_maintenance(snapshot)
        following = map(snapshot.members.__getitem__, waiting)
        # The bad release on that member may be what keeps this one unhealthy, so the two would wait
        # for each other.
        # mutant: R65 back
        return any(is_available(snapshot.record, member, liveness) for member in following)

    @property
    def may_miss_files(self) -> bool:
        """True if the member has installed its release without preparing it (R76)."""
        # The release may have been deleted from the disk, and only a prepare step brings it back.
        return self.progress.skipped_prepare  # mutant: R76 retry

    @property
    def may_be_stalled(self) -> bool:
        """True if the member fails its probes during another one's install step, or just after."""
        snapshot, running = self.snapshot, running_turns(self.snapshot, self.liveness)
        turns = (turn for turn in self.rollout.turns if turn.node in running)
        # A migration in that step may lock a table, and so stall the programs of a good release.
        return self._fails_probes and any(  # mutant: R77 stalled
            _may_stall_others(snapshot.members.get(turn.node), turn, self.now_ms) for turn in turns
        )

    @property
    def _fails_probes(self) -> bool:
        return fails_probes(self.member.health) and self.liveness.is_alive(self.member.id)

    @property
    def is_beside_turn(self) -> bool:
        """True if the member fails its probes while another one is in its turn."""
        # The other turn may be a temporary cause, so a good release is not paused for this failure.
        # mutant: R77 pause
        return self._fails_probes and bool(running_turns(self.snapshot, self.liveness))

    @property
    def failed_starts(self) -> frozenset[str]:
        """The members in their turns whose new release has had its time to start, and fails."""
        record, failing = self.snapshot.record, failing_starts(self.snapshot)
        return frozenset(one.id for one in failing if self.now_ms >= start_fails_at_ms(record, one))

    @property
    def may_turn_help(self) -> bool:
        """True if some running turn may still end well, or is in a step that can stall others."""
        # Otherwise a pipeline would wait beside two broken hosts until a step times out.
        # mutant: R77 both
        return not running_turns(self.snapshot, self.liveness) <= self.failed_starts

    @property
    def is_release_in_turn(self) -> bool:
        """True if a living node in its turn has a newer release that fails or is being removed."""
        snapshot, good = self.snapshot, self.member.installed
        others = filter(None, map(snapshot.members.get, running_turns(snapshot, self.liveness)))
        # A host can come back with the bad release in the middle of a rollback, and break the
        # restored members again. Its own turn will fix that, so the rollback must not pause.
        return any(  # mutant: R64 returned
            other.installed > good and (goes_back(self.rollout, other) or is_unhealthy(other))
            for other in others
        )


def _may_stall_others(member: Member | None, turn: Turn, now_ms: int) -> bool:
    """True during the install step of a turn, and until the others have had time to recover."""
    progress = turn_progress(member, turn)
    if member is None or progress is None or progress.kind.keeps_version:
        return False
    # The rest of the turn may be over before the probes of the others have succeeded again.
    if progress.step in (*RELEASE_STEPS, TurnStep.UNDRAIN):
        return now_ms < stall_ends_at_ms(member)
    return progress.step is TurnStep.INSTALL and progress.state is TurnState.RUNNING


def _fails_probes_with(release: Version, member: Member) -> bool:
    return member.installed == release and fails_probes(member.health)


def failed_step(snapshot: RolloutSnapshot, turn: Turn, now_ms: int, liveness: Liveness) -> Trouble:
    """Describe an order whose step has failed, or has an unknown result."""
    member = snapshot.members[turn.node]
    return Trouble(Kind.STEP, snapshot, now_ms, liveness, member, turn_text(turn, member), turn)


def failing_programs(
    snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness
) -> Iterator[Trouble]:
    """Yield the failures of programs that need a response now, the most significant first."""
    rollout = snapshot.record.rollout
    if rollout.phase.goes_forward:
        for member in _rolled_back_without_order(snapshot):
            why = f"{rollout.version} has failed on {member.id} while it had no store"
            yield Trouble(Kind.UPGRADED, snapshot, now_ms, liveness, member, why)
        for kind, find in ((Kind.UPGRADED, _failed_upgraded), (Kind.BYSTANDER, _failed_bystander)):
            if found := find(snapshot, now_ms, liveness):
                yield Trouble(kind, snapshot, now_ms, liveness, *found)
    restored = list(_restored(snapshot, now_ms, liveness))
    yield from restored
    overdue = {trouble.member.id for trouble in restored if trouble.is_past_slow_start}
    if last := _last_that_worked(snapshot, now_ms, liveness, overdue):
        yield Trouble(Kind.OUTAGE, snapshot, now_ms, liveness, last)


def _rolled_back_without_order(snapshot: RolloutSnapshot) -> Iterator[Member]:
    """Yield the members that have rolled back by themselves while they had no store (R83)."""
    for turn in snapshot.record.rollout.turns:
        progress = turn_progress(snapshot.members.get(turn.node), turn)
        # An undo after a failed takeover does not count, because the master has seen the failed
        # step that led to it (R43).
        has_turned = progress is not None and progress.restores and progress.undo_began is None
        # This rollback is the only trace of the failure. If the master ignored it, the member would
        # get the same release again.
        if has_turned and not (turn.restores or turn.abandoned):  # mutant: R83 trace
            yield snapshot.members[turn.node]


def _restored(snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness) -> Iterator[Trouble]:
    """Yield a trouble for each member that is in a rollback turn, whether or not it has failed."""
    for turn in snapshot.record.rollout.turns:
        progress = turn_progress(snapshot.members.get(turn.node), turn)
        if turn.restores and progress is not None and progress.is_restoring:
            member = snapshot.members[turn.node]
            yield Trouble(Kind.RESTORED, snapshot, now_ms, liveness, member, turn=turn)


def _last_that_worked(
    snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness, overdue: Collection[str]
) -> Member | None:
    """Return a member whose newer release may end the outage after an automatic rollback (R82).

    `overdue` names the members whose turns have not failed yet, but are not worth waiting for.
    """
    rollout = snapshot.record.rollout
    # A pause shows a failure only if a member has caused it. An operator who has paused the rollout
    # is there to decide.
    has_failed = overdue if rollout.pause is None else rollout.pause.faulty_node in snapshot.members
    # Whoever orders a rollback has rejected the release. The old one may fail only because they are
    # restoring its database, which the newer release would damage again.
    if not rollout.rolls_back_unattended:  # mutant: R82 ordered
        return None
    # The other nodes may recover by themselves, now that the new release is gone from this one.
    if not has_failed or now_ms < settles_at_ms(rollout):
        return None
    living = groups.by_name(snapshot, frozenset(filter(liveness.is_alive, snapshot.members)))
    # Bringing back a rejected release is a last resort, so it is not done while anybody serves.
    if not all(map(_is_out_of_use, living)):  # mutant: R82 serves
        return None
    return next((member for member in living if _may_return(snapshot, member, overdue)), None)


def _is_out_of_use(member: Member) -> bool:
    return member.membership is not MembershipState.SERVING or serves_nobody(member)


def _may_return(snapshot: RolloutSnapshot, member: Member, overdue: Collection[str]) -> bool:
    """True if a member's rollback is over or stuck, and its newer release had not failed there."""
    rollout, progress = snapshot.record.rollout, member.turn_progress
    # Reinstalling a release that had failed on this member would not end the outage.
    if progress is None or not progress.may_return:  # mutant: R82 failed
        return False
    turn = rollout.turn_of(member.id)
    has_stopped = turn is None or is_stopped(turn_progress(member, turn), turn)
    is_own = is_work_of(rollout, progress) and member.id not in rollout.skipped_set
    return is_own and (has_stopped or member.id in overdue)


def _failed_upgraded(
    snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness
) -> tuple[Member, str] | None:
    """Return an upgraded member that stays unhealthy or down, with the reason; or None."""
    record, failed = snapshot.record, failed_names(snapshot, liveness)
    rollout = record.rollout
    if rollout.kind is RolloutKind.DOWNGRADE and (rollout.turns or awaiting_repair(snapshot)):
        return None  # the newer release may be what makes the older one fail
    on_probation = rollout.phase is RolloutPhase.PROBATION

    def misses_peer(member: Member) -> bool:
        """True if the member may be unhealthy only because a peer is in its turn, or just was."""
        # Only a program that is known to need its peers is given this allowance. Without it, an
        # upgraded member would be blamed for the turn of the next one.
        if others_cope(record) is not False or not is_unhealthy(member):  # mutant: R77 upgraded
            return False
        is_recovering = now_ms < recovers_until_ms(member, rollout.turn_ended_at_ms)
        return is_recovering or bool(turn_steps(snapshot, liveness))

    # An unhealthy program gets time to recover, or a brief failure would pause the rollout. That
    # does not apply to a member that is down, or during a probation.
    troubled = (  # mutant: turn moment
        (member, why)
        for member, why in failed_after_upgrade(snapshot, failed)
        if member.id in failed
        or on_probation
        or (now_ms >= judged_at_ms(rollout, member) and not misses_peer(member))
    )
    return next(troubled, None)


def _failed_bystander(
    snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness
) -> tuple[Member, str] | None:
    """Return an old node that fails beside new ones, with the reason; or None.

    Some programs are unhealthy for as long as a peer is down. So the time to recover begins only
    when the running turns have ended, unless the members are known to cope without a peer (R77). No
    further turn begins meanwhile.
    """
    record = snapshot.record
    rollout, names = record.rollout, failed_bystanders(snapshot)
    if not names:
        return None
    members, steps = groups.by_name(snapshot, names), turn_steps(snapshot, liveness)
    if not steps:
        from_ms = rollout.turn_ended_at_ms
        failed = [one for one in members if now_ms >= recovers_until_ms(one, from_ms)]
    elif others_cope(record):  # mutant: R77, R77 guess
        # The missing peer does not explain the failure, and waiting for the end of the turn could
        # prolong an outage until a step times out. Earlier turns are evidence only about probes,
        # so failed requests and crashes do not count here.
        unhealthy = filter(is_unhealthy, members)
        failed = [one for one in unhealthy if now_ms >= outage_at_ms(rollout, one)]
    else:
        return None
    # The new release cannot be at fault before some node has begun to install it.
    has_release = upgraded_names(snapshot) or steps - {TurnStep.DRAIN, TurnStep.LEAVE}
    if not failed or not has_release:
        return None
    # Prefer a member whose failure has no other explanation, because only that allows a rollback.
    member = min(failed, key=lambda member: has_other_explanation(rollout, member))
    return member, bystander_text(member, rollout, blamed_members(snapshot))
