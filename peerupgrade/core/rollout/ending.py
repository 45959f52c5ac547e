"""Decides when a rollout ends, or moves on to its next phase, such as a trial period."""

from __future__ import annotations

import dataclasses

from msgspec.structs import replace

from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.record import ClusterRecord, Downgrade, FormedRecord
from peerupgrade.core.model.rollout import EndedRollout, Rollout
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.snapshot import FormedSnapshot, RolloutSnapshot, Snapshot
from peerupgrade.core.raising.acting import Decision, DecisionKind
from peerupgrade.core.raising.blockers import (
    has_raise_ahead,
    has_settled,
    is_switch_refused,
    may_have_raise_ahead,
)
from peerupgrade.core.rollout.decisions import changed, for_history
from peerupgrade.core.rollout.members import (
    changed_members,
    failed_after_upgrade,
    is_work_of,
    members_not_back,
    pending_names,
    rollout_names,
    upgraded_names,
)
from peerupgrade.core.rollout.preparation import has_prepared, unprepared_names
from peerupgrade.core.rollout.progress import outcome
from peerupgrade.core.rollout.timing import is_baking


def end_phase(snapshot: RolloutSnapshot, rollout: Rollout, now_ms: int) -> Decision | None:
    """Return the decision that ends a rollout or its current phase; None if it is too early.

    The phases include getting the release ready, upgrading the nodes, and rolling them back. Call
    this only while no node upgrade is in progress.
    """
    record = snapshot.record
    match rollout.phase:
        case RolloutPhase.PREPARING:
            return _after_preparing(snapshot, record, rollout, now_ms)
        case RolloutPhase.RUNNING:
            if not _has_run(snapshot, rollout, now_ms):
                return None
            return _begin_probation(snapshot, record, rollout) or _end(snapshot, rollout, now_ms)
        case RolloutPhase.PROBATION:
            return _after_probation(snapshot, record, rollout, now_ms)
        case RolloutPhase.ROLLING_BACK:
            if pending_names(snapshot) or members_not_back(snapshot):  # mutant: R40 serve
                return None
            return _end(snapshot, rollout, now_ms)
        case RolloutPhase.ABORTED:
            return _end(snapshot, rollout, now_ms)


def _after_preparing(
    snapshot: RolloutSnapshot, record: ClusterRecord, rollout: Rollout, now_ms: int
) -> Decision | None:
    """Return the decision to request a lower acting version, in a rollout of an older release.

    The result is None until every member has got that release ready (R45). If no member is left to
    downgrade, the decision ends the rollout instead.
    """
    if rollout.pause is not None or record.downgrade is not None:
        return None
    if not pending_names(snapshot):  # all were left out, so nothing may change
        return _end(snapshot, rollout, now_ms)
    if unprepared_names(snapshot):  # mutant: R45
        return None
    if not has_settled(snapshot):  # a member has just joined, which is no reason for a refusal
        return None
    requested = Downgrade(rollout.version, rollout.by, rollout.reason, now_ms)
    why = f"every member has prepared {rollout.version}"
    return Decision(DecisionKind.PREPARING, replace(record, downgrade=requested), why)


def _has_run(snapshot: RolloutSnapshot, rollout: Rollout, now_ms: int) -> bool:
    """True if a rollout's work is done, and no pause or waiting time delays its end."""
    match rollout.kind:
        case RolloutKind.PREPARATION:
            return rollout.pause is None and not unprepared_names(snapshot)
        case RolloutKind.UPGRADE | RolloutKind.RESTART | RolloutKind.TASK | RolloutKind.DOWNGRADE:
            return _are_all_well(snapshot, rollout) and not is_baking(snapshot, now_ms)


def _are_all_well(snapshot: RolloutSnapshot, rollout: Rollout) -> bool:
    """True if a rollout has begun every member's upgrade, and nothing has gone wrong.

    The rollout must not be paused, and no upgraded member may have become unhealthy.
    """
    if pending_names(snapshot) or rollout.pause is not None:  # mutant: review end
        return False
    return not failed_after_upgrade(snapshot)


def _begin_probation(
    snapshot: Snapshot, record: ClusterRecord, rollout: Rollout
) -> Decision | None:
    """Return the decision to put the new version on probation, if that is due; or None.

    It is due if the rollout's options ask for it, and all members have the new version.
    """
    has_probation = rollout.kind is RolloutKind.UPGRADE and rollout.strategy.probation_ms
    if not has_probation or not has_raise_ahead(snapshot):
        return None
    have = len(upgraded_names(snapshot))
    # A pause after the first nodes would be too late, if operators have upgraded them by hand.
    strategy = dataclasses.replace(rollout.strategy, canary=0)
    trying = replace(rollout, strategy=strategy, on_probation=True)
    why = f"{have} members have {rollout.version}"
    return changed(DecisionKind.PROBATION_DUE, record, trying, why)


def _after_probation(
    snapshot: RolloutSnapshot, record: ClusterRecord, rollout: Rollout, now_ms: int
) -> Decision | None:
    """Return the decision that ends a rollout that is on probation; None if it is too early.

    The rollout ends once the acting version has risen. There is one special case: the acting
    version cannot rise while the rollout lists members as rolled back. If operators have since
    upgraded those members by hand, the rollout and the acting version would wait for each other
    forever. The decision then is to empty that list.
    """
    if not has_raise_ahead(snapshot):
        return _end(snapshot, rollout, now_ms) if _are_all_well(snapshot, rollout) else None
    if not rollout.rolling_back or pending_names(snapshot):
        return None
    released, names = replace(rollout, rolling_back=()), for_history(rollout.rolling_back)
    return changed(DecisionKind.ROLLOUT_ADJUSTED, record, released, f"{names}: rollback over")


def _end(snapshot: FormedSnapshot, rollout: Rollout, now_ms: int) -> Decision:
    record = snapshot.record
    why_held = _reason_to_hold(snapshot, record, rollout)
    if why_held and record.hold is None:  # mutant: R41 end
        record = replace(record, hold=Hold(rollout.by, why_held, now_ms))
    end = EndedRollout.of(rollout, now_ms, all_left_out=_are_all_left_out(snapshot, rollout))
    skipped = f", without {for_history(rollout.skipped)}" if rollout.skipped else ""
    how = f"{_goal(rollout)}{skipped}, {outcome(end)}"
    # A task is kept apart, because the last upgrade can still be rolled back after it.
    last = {"task_end" if rollout.kind.keeps_versions else "rollout_end": end}
    return Decision(DecisionKind.ROLLOUT_ENDED, replace(record, rollout=None, **last), how)


def _reason_to_hold(snapshot: FormedSnapshot, record: FormedRecord, rollout: Rollout) -> str:
    """Return why the acting version must be kept from rising after a rollout ends; or "".

    An example is a rollout that was aborted after every node had got the new release.
    """
    match rollout.kind:
        case RolloutKind.DOWNGRADE:
            if rollout.version >= record.acting and has_raise_ahead(snapshot):
                # If a program refuses the older version, giving up means returning to the newer.
                never = f"{rollout.title} has ended before any node had {rollout.version}"
                return "" if is_switch_refused(snapshot) else never
            return ""  # it has not lowered the acting version, or a node keeps that down
        case RolloutKind.UPGRADE:
            # A raise cannot be undone, and the abort has ended the checks and the bake time.
            is_aborted = rollout.phase is RolloutPhase.ABORTED  # mutant: R46 abort
            if is_aborted and changed_members(snapshot, rollout) and may_have_raise_ahead(snapshot):
                return (
                    f"{rollout.title} was aborted after it had reached every node; to remove"
                    " that release instead: peerupgrade upgrade abort --rollback"
                )
            return ""
        case RolloutKind.PREPARATION | RolloutKind.RESTART | RolloutKind.TASK:
            return ""


def _are_all_left_out(snapshot: Snapshot, rollout: Rollout) -> bool:
    """True if a rollout has skipped some members, and has changed none of the others."""
    if not rollout.skipped:
        return False
    others = (snapshot.members[name] for name in rollout_names(snapshot) - rollout.skipped_set)
    if rollout.kind is RolloutKind.PREPARATION:
        return not any(member.prepares and has_prepared(rollout, member) for member in others)
    # A member that has started since may have got the release by hand, or have replaced another.
    return not any(
        is_work_of(rollout, member.turn_progress)
        or (member.joined_at_ms > rollout.started_at_ms and member.installed == rollout.version)
        for member in others
    )


def _goal(rollout: Rollout) -> str:
    """Say what a rollout does, such as "upgrade to 2.0", for the history and notifications."""
    match rollout.kind:
        case RolloutKind.UPGRADE | RolloutKind.DOWNGRADE:
            return f"{rollout.kind} to {rollout.version}"
        case RolloutKind.PREPARATION:
            return f"{rollout.kind} of {rollout.version}"
        case RolloutKind.RESTART:
            return str(rollout.kind)
        case RolloutKind.TASK:
            return f"{rollout.kind} {rollout.task}"
