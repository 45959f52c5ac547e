"""Preparation of a rollout: members get the release ready, as by a download, while they serve.

Theory of operation: a rollout begins by letting its members prepare, a few at a time. No member is
drained before all that can have prepared, so a version that one of them cannot get costs nobody a
moment of service. A member that prepares does not count as down. The master's order to prepare is
part of the rollout until the member has prepared; a failed one stays there for an operator.

    give order -> (the member prepares) -> remove order

The rollout does not wait for members without a prepare step. It waits for members that are down
only before a downgrade lowers the acting version, or if it does nothing but prepare.

A rollback should end an incident as fast as possible, so no member waits for another to prepare.
The master holds back each member until it has prepared the good release, unless the member may
skip that step (R76). The node has the last word on that; see `node_preparation`.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import islice

from msgspec.structs import replace

from peerupgrade.core.liveness.verdicts import Liveness, Verdict
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord, RolloutRecord
from peerupgrade.core.model.rollout import Rollout, Turn, TurnState, TurnStep
from peerupgrade.core.model.rollout_kinds import RolloutPhase
from peerupgrade.core.model.service import is_unconfirmed, serves_nobody
from peerupgrade.core.model.snapshot import (
    RolloutSnapshot,
    Snapshot,
    needs_release,
    once_for_each,
)
from peerupgrade.core.model.versions import Version
from peerupgrade.core.rollout.members import (
    goes_back,
    is_rolling_back,
    parse_id,
    pending_members,
    pending_names,
    target_version,
)
from peerupgrade.core.rollout.turns import is_stopped, turn_progress


def has_prepared(rollout: Rollout, member: Member, version: Version | None = None) -> bool:
    """True if the member has prepared `version` or the rollout's release, or has no such step."""
    last = member.preparation
    if not member.prepares:
        return True
    # A step that has failed is over, too, but it has not got the release.
    if last is None or last.state is not TurnState.ENDED:  # mutant: S25f
        return False
    version = version or rollout.version
    # A preparation counts only within its own rollout. The node's last result may be from an
    # earlier one, and says nothing about what is on the disk now.
    # mutant: S25o
    return parse_id(last.turn) > parse_id(rollout.id) and last.version == version


@once_for_each
def unprepared_names(snapshot: RolloutSnapshot) -> frozenset[str]:
    """Return the names of the members that must still prepare the rollout's release."""
    unprepared = groups.names_where(snapshot, _must_prepare, groups.record_without_turns(snapshot))
    return unprepared and unprepared & pending_names(snapshot)


def _must_prepare(record: RolloutRecord, member: Member) -> bool:
    rollout = record.rollout
    if member.id in rollout.prepare_waived and rollout.takes_all_back:
        return False
    if rollout.phase is RolloutPhase.ROLLING_BACK:
        good, last = target_version(record, rollout, member), member.preparation
        has_failed = last and last.state is TurnState.FAILED and last.version == good
        # After a failure, the step is not repeated on a member that may be rolled back anyway.
        may_go_anyway = has_failed and not may_lack_release(record, member)
        return not (may_go_anyway or has_prepared(rollout, member, good))
    if rollout.kind.keeps_versions or is_rolling_back(rollout, member):
        return False
    return not has_prepared(rollout, member)


def may_lack_release(record: RolloutRecord, member: Member) -> bool:
    """True if a member's rollback must wait until the member has prepared the release (R76)."""
    rollout, last = record.rollout, member.preparation
    if rollout.phase is not RolloutPhase.ROLLING_BACK or member.id in rollout.prepare_waived:
        return False
    good = target_version(record, rollout, member)
    # If its files are gone, a working member could keep serving the newer code unnoticed.
    # mutant: R76 working
    needs_no_step = serves_nobody(member) or member.asks_version or member.prepare_only_checks
    # A member that has had the release must not stay broken while its source is unreachable.
    may_skip = needs_no_step and has_had(member, good)  # mutant: R76 had
    # Only a broken program has nothing to lose if its prepare step has failed.
    is_worth_trying = last is not None and last.version == good and serves_nobody(member)
    return not (may_skip or is_worth_trying or has_prepared(rollout, member, good))


def has_had(member: Member, version: Version) -> bool:
    """True if a member's reports show that it has run a release before."""
    work, last = member.turn_progress, member.preparation
    is_previous = work is not None and work.before == version
    return is_previous or (last is not None and last.version == version and last.has_had)


def waits_for_release(rollout: Rollout, member: Member) -> bool:
    """True if a member does not go back, because its prepare step has failed."""
    last, turn = member.preparation, rollout.turn_of(member.id)
    if last is None or last.state is not TurnState.FAILED or not goes_back(rollout, member):
        return False
    order = turn or rollout.preparation_of(member.id)
    if order is None or order.id != last.turn:
        return False
    progress = turn_progress(member, order)
    is_untouched = progress is not None and progress.step in (TurnStep.PREPARE, TurnStep.DRAIN)
    return is_untouched and is_stopped(progress, order)


def is_rollback_stuck(snapshot: RolloutSnapshot, failed: Collection[Turn]) -> bool:
    """True if a rollback can do nothing more, because the remaining members failed to prepare."""
    record = snapshot.record
    if record.rollout.turns or len(failed) < len(record.rollout.preparing):
        return False
    return all(may_lack_release(record, member) for member in pending_members(snapshot))


def due_to_prepare(snapshot: RolloutSnapshot, liveness: Liveness) -> frozenset[str]:
    """Return the members that have yet to run their prepare step, except those that are down."""
    unprepared = unprepared_names(snapshot)
    if not unprepared:
        return unprepared
    up = groups.names_where(snapshot, _is_up, groups.record_without_turns(snapshot))
    return (unprepared & up).difference(liveness.names(Verdict.DOWN, Verdict.STOPPED))


def _is_up(record: ClusterRecord, member: Member) -> bool:
    # A member whose release is below the acting version cannot confirm that version until it is
    # upgraded. If it counted as down, it would never get its turn.
    return not is_unconfirmed(record, member) or needs_release(record, member)  # mutant: R31t


def is_available(record: ClusterRecord, member: Member, liveness: Liveness) -> bool:
    """True if a rollout can order this member to upgrade now.

    The member must be alive. It must also have confirmed the acting version, or be
    idle only because its release is older than that version.
    """
    return _is_up(record, member) and liveness.is_alive(member.id)


def unavailable_names(snapshot: RolloutSnapshot, liveness: Liveness) -> frozenset[str]:
    """Return the pending members for which `is_available` is false."""
    up = groups.names_where(snapshot, _is_up, groups.record_without_turns(snapshot))
    pending = pending_names(snapshot)
    return (pending - up) | pending.intersection(liveness.verdicts)


def failed_preparations(snapshot: Snapshot, rollout: Rollout) -> list[Turn]:
    """List the preparations that have failed and need an operator."""
    members = snapshot.members
    return [
        turn
        for turn in rollout.preparing
        if is_stopped(turn_progress(members.get(turn.node), turn), turn)
    ]


def next_preparations(
    snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness
) -> tuple[Turn, ...]:
    """Return the orders for all members that should now be getting the release ready.

    A member does so in a prepare step, such as a download. The result has the unfinished orders,
    and new orders up to the rollout's limit on simultaneous preparations. Failed orders stay and
    count towards that limit, so a version that nobody can get is tried on a few members only.
    """
    record = snapshot.record
    rollout = record.rollout
    is_aborted = rollout.phase is RolloutPhase.ABORTED
    due = frozenset[str]() if is_aborted else due_to_prepare(snapshot, liveness)
    kept = tuple(turn for turn in rollout.preparing if turn.node in due)
    others = due.difference(turn.node for turn in kept)
    if rollout.pause is not None or not others:
        return kept
    free = max(0, rollout.strategy.preparing - len(kept))
    waiting = islice((member for member in pending_members(snapshot) if member.id in others), free)
    return kept + tuple(
        Turn(record.next_id, member.id, target_version(record, rollout, member), now_ms)
        for member in waiting
    )


def retry_preparations(rollout: Rollout, turns: Collection[Turn], now_ms: int) -> Rollout:
    """Return the rollout with a new attempt for each of the failed preparations in `turns`."""
    preparing = tuple(
        replace(turn, attempt=turn.attempt + 1, at_ms=now_ms) if turn in turns else turn
        for turn in rollout.preparing
    )
    return replace(rollout, preparing=preparing)
