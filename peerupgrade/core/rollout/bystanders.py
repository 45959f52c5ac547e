"""Finds the old nodes that a new release breaks (R65).

Theory of operation: a release with a forgotten gate writes or sends something that the previous
release cannot read. The upgraded node is healthy, and the others fail. A rollout normally upgrades
unhealthy nodes first, which would push such a release through. So the master notes at the first
turn which members are not healthy, and excuses them. Any other member that still has its old
release is a bystander, and its failure counts against the new release.

Some programs are unhealthy for as long as a peer is down, which looks just like a release that has
broken all nodes. So bystanders are judged only between turns, unless earlier turns have shown that
the members cope without a peer (R77). A turn is evidence for that if its node was down for enough
probes to count as unhealthy, while the others stayed healthy. A quicker restart is no evidence,
because the probes of the others may have missed it. If the others have failed during even one turn,
that outweighs all other turns of this rollout and of the next, because the program may depend on
only some of its nodes.

A member whose release is below the acting version is not a bystander. It may not operate, so its
agent may never have started the program, and no new release has to work beside it.

Only upgrades have bystanders. Operators restart or downgrade because they expect nodes to fail.
"""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from peerupgrade.core.liveness.conditions import condition_of
from peerupgrade.core.liveness.verdicts import Liveness
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member, MembershipState, fails_probes
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.core.model.record import RolloutRecord
from peerupgrade.core.model.rollout import Rollout, Turn, TurnState, TurnStep
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.service import is_in_doubt, is_unhealthy
from peerupgrade.core.model.snapshot import RolloutSnapshot, Snapshot, once_for_each
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.undisturbed import blamed_members, disturbed_members
from peerupgrade.core.rollout.members import (
    awaiting_repair,
    awaits_first_rollback_turn,
    has_rejected_release,
    is_work_of,
    names_in_doubt,
    names_in_maintenance,
    names_in_turn,
    pending_names,
    running_turns,
    takes_part,
    upgraded_names,
)
from peerupgrade.core.rollout.preparation import may_lack_release
from peerupgrade.core.rollout.timing import OUTAGE_MS
from peerupgrade.core.rollout.turns import turn_progress


def excuse(rollout: Rollout, names: Collection[str]) -> Rollout:
    """Return the rollout with a note that these members' failures are not due to its release."""
    if rollout.kind is not RolloutKind.UPGRADE:
        return rollout
    return replace(rollout, excused=tuple(sort_naturally({*(rollout.excused or ()), *names})))


def note_earlier_failures(snapshot: RolloutSnapshot, rollout: Rollout) -> Rollout:
    """Return the rollout with a note of the members that were failing before its first turn.

    Their failures are not blamed on the new release. Notes that the rollout has already are kept.
    """
    if rollout.kind is not RolloutKind.UPGRADE or not rollout.phase.goes_forward:
        return rollout
    if rollout.excused is None:
        rollout = excuse(
            rollout, names_in_doubt(snapshot) - groups.names_where(snapshot, _is_resting)
        )
    if rollout.failing_before is not None:
        return rollout
    record = snapshot.record
    failing = groups.names_where(snapshot, _has_just_failed).union(
        disturbed_members(snapshot, record.acting)
    )
    # If only members with a rejected release fail, while other members work, that release is the
    # likely cause. The failures then do not excuse these members once they have the new release.
    rejected = groups.names_where(snapshot, has_rejected_release, record)
    is_explained = failing <= rejected and len(rejected) < len(snapshot.members)
    return replace(rollout, failing_before=() if is_explained else tuple(sort_naturally(failing)))


def _is_resting(member: Member) -> bool:
    """True if a member is away, and its program had not failed before.

    Its health is unknown, but that is no sign of a fault. If it counted as one, a stopped host
    would turn an automatic rollback into a pause; see `has_other_explanation`.
    """
    return member.membership is MembershipState.AWAY and not is_unhealthy(member)


def _has_just_failed(member: Member) -> bool:
    return member.process.has_just_failed


def note_how_others_coped(
    snapshot: RolloutSnapshot, rollout: Rollout, ended: Collection[Turn]
) -> Rollout:
    """Return the rollout with a note of whether the others stayed healthy during these turns."""
    # A turn is evidence only if the probes of its own node saw the program down. The other members
    # may not have noticed a quicker restart at all.
    began_ms = [  # mutant: R77 seen
        turn.at_ms
        for turn in ended
        if not (turn.abandoned or turn.restores)  # a bad release may have caused the failures
        and (member := snapshot.members.get(turn.node)) is not None
        and member.health is not None
        and member.health.down_in == turn.id
    ]
    # Once the others have failed during a turn, a later turn must not overwrite that: they may
    # depend on only some of the nodes.
    if not began_ms or rollout.others_coped is False:  # mutant: R77 once
        return rollout
    troubled = groups.names_where(snapshot, _had_health_trouble, min(began_ms))
    outdated = groups.names_where(snapshot, _is_outdated, snapshot.record.acting)
    ignored = names_in_turn(snapshot).union(rollout.excused or (), rollout.skipped, outdated)
    ignored |= groups.names_where(snapshot, _is_resting)
    # If no other member has probes, the absence of failures proves nothing.
    if not groups.names_where(snapshot, _is_monitored) - ignored:
        return rollout
    # The others have coped only if none of them has had any trouble since the turns began.
    return replace(rollout, others_coped=troubled <= ignored)  # mutant: R77 coped


def _is_outdated(acting: Version, member: Member) -> bool:
    return member.installed < acting


def _had_health_trouble(since_ms: int, member: Member) -> bool:
    """True if a member's health is in doubt now, or has changed since `since_ms`."""
    return _is_monitored(member) and (is_in_doubt(member) or member.health_since_ms > since_ms)


def _is_monitored(member: Member) -> bool:
    return member.health is not None and takes_part(member)


def others_cope(record: RolloutRecord) -> bool | None:
    """Return whether the members stay healthy while one is down; None if no turn has shown it."""
    rollouts = (record.rollout, record.rollout_end, record.task_end)
    shown = {rollout.others_coped for rollout in rollouts if rollout is not None}
    if not shown - {None}:
        return None
    return False not in shown


def outage_at_ms(rollout: Rollout, bystander: Member) -> int:
    """Return the time from which a bystander's failure during a turn counts as an outage."""
    began_ms = min((turn.at_ms for turn in rollout.turns), default=0)
    return max(bystander.health_since_ms, began_ms) + OUTAGE_MS


def turn_steps(snapshot: RolloutSnapshot, liveness: Liveness) -> set[TurnStep]:
    """Return the steps that the living members have reached in their turns."""
    running = running_turns(snapshot, liveness)
    turns = (turn for turn in snapshot.record.rollout.turns if turn.node in running)
    reports = (turn_progress(snapshot.members.get(turn.node), turn) for turn in turns)
    return {TurnStep.DRAIN if progress is None else progress.step for progress in reports}


def failing_starts(snapshot: RolloutSnapshot) -> list[Member]:
    """List the members that have started the new release in their turns, and fail their probes."""
    return [
        member
        for turn in snapshot.record.rollout.turns
        if (member := snapshot.members.get(turn.node)) and fails_probes(member.health)
        if (progress := turn_progress(member, turn)) and not progress.is_restoring
        if progress.step in (TurnStep.VERIFY, TurnStep.RETURN)
    ]


def overrule_disturbances(snapshot: Snapshot, rollout: Rollout) -> Rollout:
    """Return the rollout after an operator has decided that its release is not at fault.

    The members whose failed requests or crashes were blamed on the release then count as having
    failed before the rollout.
    """
    if not (blamed := blamed_members(snapshot)):
        return rollout
    names = sort_naturally({*(rollout.failing_before or ()), *blamed})
    return replace(rollout, failing_before=tuple(names))


@once_for_each
def failed_bystanders(snapshot: RolloutSnapshot) -> frozenset[str]:
    """Return the bystanders that fail while another member has or gets the new release."""
    rollout = snapshot.record.rollout
    # A rollback also removes the release from members that have joined with it.
    has_leftovers = rollout.phase is RolloutPhase.ROLLING_BACK and pending_names(snapshot)
    # Until the master has noted who was failing before, no failure can be blamed on the release.
    if rollout.excused is None or not (rollout.turns or upgraded_names(snapshot) or has_leftovers):
        return frozenset()
    unhealthy = groups.names_where(snapshot, is_unhealthy).difference(rollout.excused)
    failed = unhealthy.union(blamed_members(snapshot))
    if failed:
        failed &= groups.names_where(snapshot, _is_untouched, groups.record_without_turns(snapshot))
    # A member in its own turn or in maintenance is expected to fail. Every other failure is
    # reported, or the rollout would upgrade the broken nodes first and push the release through.
    return failed - names_in_turn(snapshot) - names_in_maintenance(snapshot)  # mutant: R65


def _is_untouched(record: RolloutRecord, member: Member) -> bool:
    """True if a member still has a usable old release, and the rollout has not worked on it."""
    rollout = record.rollout
    return (
        takes_part(member)
        and not _is_outdated(record.acting, member)
        and member.id not in rollout.skipped_set
        and not member.installed.satisfies(rollout.version)
        and not has_rejected_release(record, member)
        and not is_work_of(rollout, member.turn_progress)
    )


def has_other_explanation(rollout: Rollout, bystander: Member) -> bool:
    """True if a bystander may well have failed by itself, so that only an operator can decide.

    If the old release was failing on another node already, the new one may be its fix, which must
    not be rolled back. A node that has started since the rollout began may never have worked.
    """
    has_failed = rollout.excused or rollout.failing_before
    return bool(has_failed) or bystander.joined_at_ms > rollout.started_at_ms


def is_old_release_down(snapshot: RolloutSnapshot, liveness: Liveness) -> bool:
    """True during a rollback if bystanders have failed, and no node with an old release serves.

    In that case, it may be that no node recovers until the new release is gone from the last one.
    """
    if snapshot.record.rollout.phase is not RolloutPhase.ROLLING_BACK:
        return False
    serving = groups.names_where(snapshot, _serves_old, groups.record_without_turns(snapshot))
    return bool(failed_bystanders(snapshot)) and serving <= liveness.unreachable


def next_repairs(snapshot: RolloutSnapshot, liveness: Liveness) -> frozenset[str]:
    """Return the members that should be rolled back next, so that the good release works (R64).

    Normally, these are the members that serve nobody. If the new release has broken all old nodes,
    even the working members must lose it first. A member that has had its rollback turn is left
    out.
    """
    if not is_old_release_down(snapshot, liveness):
        return awaiting_repair(snapshot)
    untried = groups.names_where(snapshot, _may_go_back, groups.record_without_turns(snapshot))
    return untried & pending_names(snapshot)


def _may_go_back(record: RolloutRecord, member: Member) -> bool:
    has_failed = member.preparation is not None and member.preparation.state is TurnState.FAILED
    # A member that cannot get the good release gets no turn, so a failed node must not end its own
    # turn to make room for it.
    is_stuck = has_failed and may_lack_release(record, member)  # mutant: R76 loop
    return awaits_first_rollback_turn(record, member) and not is_stuck


def _serves_old(record: RolloutRecord, member: Member) -> bool:
    is_old = not member.installed.satisfies(record.rollout.version)
    # A release that was rejected earlier must be removed, too. That it works does not show that the
    # good release does.
    is_old &= not has_rejected_release(record, member)
    return is_old and not condition_of(record, member).counts_as_down
