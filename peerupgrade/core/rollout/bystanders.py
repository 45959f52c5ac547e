"""Finds the old nodes that a new release breaks (R65).

Theory of operation: a release with a forgotten gate writes or sends something that the previous
release cannot read. The upgraded node is healthy, and the others fail. A rollout normally upgrades
unhealthy nodes first, which would push such a release through. So the master notes at the first
turn which members are not healthy. Any other member that still has its old release is a bystander,
and its failure counts against the new release.

Only upgrades have bystanders. Operators restart or downgrade because they expect nodes to fail.
"""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from peerupgrade.core.liveness.verdicts import Liveness
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.core.model.record import RolloutRecord
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.service import Service, is_unhealthy, service_of
from peerupgrade.core.model.snapshot import RolloutSnapshot, Snapshot, once_for_each
from peerupgrade.core.raising.undisturbed import blamed_members, disturbed_members
from peerupgrade.core.rollout.members import (
    has_rejected_release,
    is_work_of,
    names_in_maintenance,
    names_in_turn,
    pending_names,
    takes_part,
    unhealthy_names,
    upgraded_names,
)


def excuse(rollout: Rollout, names: Collection[str]) -> Rollout:
    """Return the rollout with a note that these members' failures are not due to its release."""
    if rollout.kind is not RolloutKind.UPGRADE:
        return rollout
    return replace(rollout, excused=tuple(sort_naturally({*(rollout.excused or ()), *names})))


def note_earlier_failures(snapshot: RolloutSnapshot, rollout: Rollout) -> Rollout:
    """Return an upgrade that gives its first turn, with a note of who is failing already."""
    if rollout.kind is not RolloutKind.UPGRADE or not rollout.phase.goes_forward:
        return rollout
    if rollout.excused is None:
        rollout = excuse(rollout, unhealthy_names(snapshot))
    if rollout.failing_before is not None:
        return rollout
    record = snapshot.record
    failing = groups.names_where(snapshot, _has_just_failed).union(
        disturbed_members(snapshot, record.acting)
    )
    # A release that was given up explains its own failures, if the other members do without any.
    rejected = groups.names_where(snapshot, has_rejected_release, record)
    is_explained = failing <= rejected and len(rejected) < len(snapshot.members)
    return replace(rollout, failing_before=() if is_explained else tuple(sort_naturally(failing)))


def _has_just_failed(member: Member) -> bool:
    return member.process.has_just_failed


def overrule_disturbances(snapshot: Snapshot, rollout: Rollout) -> Rollout:
    """Return the rollout after an operator has said that its release has not disturbed anybody."""
    if not (blamed := blamed_members(snapshot)):
        return rollout
    names = sort_naturally({*(rollout.failing_before or ()), *blamed})
    return replace(rollout, failing_before=tuple(names))


@once_for_each
def failed_bystanders(snapshot: RolloutSnapshot) -> frozenset[str]:
    """Return the bystanders that fail while another member has or gets the new release."""
    rollout = snapshot.record.rollout
    # A rollback also removes the release from members that have joined with it.
    is_left = rollout.phase is RolloutPhase.ROLLING_BACK and pending_names(snapshot)
    if rollout.excused is None or not (rollout.turns or upgraded_names(snapshot) or is_left):
        return frozenset()
    unhealthy = groups.names_where(snapshot, is_unhealthy).difference(rollout.excused)
    failed = unhealthy.union(blamed_members(snapshot))
    if failed:
        failed &= groups.names_where(snapshot, _is_untouched, groups.record_without_turns(snapshot))
    return failed - names_in_turn(snapshot) - names_in_maintenance(snapshot)  # mutant: R65


def _is_untouched(record: RolloutRecord, member: Member) -> bool:
    rollout = record.rollout
    return (
        takes_part(member)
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

    Nothing may get better then until the last node has lost the new release.
    """
    if snapshot.record.rollout.phase is not RolloutPhase.ROLLING_BACK:
        return False
    serving = groups.names_where(snapshot, _serves_old, groups.record_without_turns(snapshot))
    return bool(failed_bystanders(snapshot)) and serving <= liveness.unreachable


def _serves_old(record: RolloutRecord, member: Member) -> bool:
    is_old = not member.installed.satisfies(record.rollout.version)
    # A release that was given up earlier must go, too, and does not show that the good one works.
    is_old &= not has_rejected_release(record, member)
    return is_old and service_of(record, member) is Service.SERVING
