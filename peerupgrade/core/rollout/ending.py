"""Decides when a rollout ends, or moves on to its next phase, such as a probation."""

from __future__ import annotations

import dataclasses

from msgspec.structs import replace

from peerupgrade.core.model import groups
from peerupgrade.core.model.good_release import (
    ever_removed,
    good_release,
    release_to_restore,
    removed_by,
)
from peerupgrade.core.model.holders import held_release, with_own_hold
from peerupgrade.core.model.holds import Hold, HoldCause
from peerupgrade.core.model.member import StoppedNode
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.core.model.notes import given_up_note
from peerupgrade.core.model.record import ClusterRecord, Downgrade
from peerupgrade.core.model.rollout import EndedRollout, Rollout
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.snapshot import FormedSnapshot, RolloutSnapshot, Snapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.abort_hold import abort_hold, without_abort_hold
from peerupgrade.core.raising.acting import Decision, DecisionKind
from peerupgrade.core.raising.blockers import (
    has_raise_ahead,
    has_settled,
    is_switch_refused,
    may_have_raise_ahead,
)
from peerupgrade.core.raising.expected_back import expected_nodes
from peerupgrade.core.rollout.decisions import changed, for_history
from peerupgrade.core.rollout.members import (
    changed_members,
    changed_names,
    failed_after_upgrade,
    is_work_of,
    members_not_back,
    needs_turn,
    passed_over,
    pending_names,
    restored_unprepared,
    rollout_names,
    upgraded_names,
)
from peerupgrade.core.rollout.preparation import has_prepared, unprepared_names
from peerupgrade.core.rollout.progress import outcome
from peerupgrade.core.rollout.rollback import REJECTED_MAX, rejected_after
from peerupgrade.core.rollout.timing import is_baking


def end_phase(snapshot: RolloutSnapshot, rollout: Rollout, now_ms: int) -> Decision | None:
    """Return the decision that ends a rollout or its current phase; None if it is too early.

    The phases include getting the release ready, upgrading the nodes, and rolling them back. Call
    this only while no node upgrade is in progress.
    """
    record = snapshot.record
    # A node that is rebooting is not a member, so the rollout would seem complete without it.
    if nodes_to_return(snapshot, now_ms):  # mutant: R70 rollout
        return None
    match rollout.phase:
        case RolloutPhase.PREPARING:
            return _after_preparing(snapshot, record, rollout, now_ms)
        case RolloutPhase.RUNNING:
            if not _is_work_done(snapshot, rollout, now_ms):
                return None
            return _begin_probation(snapshot, record, rollout) or _end(snapshot, rollout, now_ms)
        case RolloutPhase.PROBATION:
            return _after_probation(snapshot, record, rollout, now_ms)
        case RolloutPhase.ROLLING_BACK:
            # Having the good release installed is not enough. A rollback that ended before its
            # members serve again would report success during an outage.
            if pending_names(snapshot) or members_not_back(snapshot):  # mutant: R40 serve
                return None
            return _end(snapshot, _note_incomplete_rollback(snapshot, rollout), now_ms)
        case RolloutPhase.ABORTED:
            return _end(snapshot, rollout, now_ms)


def nodes_to_return(snapshot: RolloutSnapshot, now_ms: int) -> list[StoppedNode]:
    """Return the stopped nodes that are expected back, and that will need a turn then (R70).

    The rollout stays open for them. Otherwise a reboot at the wrong moment would leave one machine
    with the release that all others have got rid of.

    Stopped nodes are expected back only where nodes are upgraded in place. A turn of this rollout
    is proof of that, even if no node has ever returned with a newer release, as after a failed
    first upgrade.
    """
    if not snapshot.stopped:
        return []
    record = snapshot.record
    rollout = record.rollout

    def needs_turn(installed: Version) -> bool:
        if rollout.phase is RolloutPhase.ROLLING_BACK:
            return not installed.is_same_build(release_to_restore(record, rollout, installed))
        if rollout.phase is not RolloutPhase.RUNNING:
            return False
        if rollout.kind is RolloutKind.DOWNGRADE:
            return installed > rollout.version
        return rollout.kind is RolloutKind.UPGRADE and not installed.satisfies(rollout.version)

    expected = expected_nodes(snapshot, now_ms, is_in_place=bool(changed_names(snapshot)))
    return [n for n in expected if n.id not in rollout.skipped_set and needs_turn(n.installed)]


def _after_preparing(
    snapshot: RolloutSnapshot, record: ClusterRecord, rollout: Rollout, now_ms: int
) -> Decision | None:
    """Return the decision to request a lower acting version, in a rollout of an older release.

    The result is None until every member has got that release ready (R45). If operators have
    skipped all that are left, the decision ends the rollout instead.
    """
    if rollout.pause is not None or record.downgrade is not None:
        return None
    # If operators have skipped every member that was left, the acting version must not change. If
    # nobody is pending and nobody was skipped, the members have got the older release by hand, and
    # they need the lower acting version to serve.
    if rollout.skipped and not pending_names(snapshot):
        return _end(snapshot, rollout, now_ms)
    # Otherwise a mistyped version, which no member can get, would become the acting version.
    if unprepared_names(snapshot):  # mutant: R45
        return None
    # A member that has just joined has not confirmed the acting version yet. The request would be
    # refused for that, although it only has to wait.
    if not has_settled(snapshot):
        return None
    requested = Downgrade(
        rollout.version, rollout.by, rollout.reason, now_ms, converts_back=rollout.converts_back
    )
    why = f"every member has prepared {rollout.version}"
    return Decision(DecisionKind.PREPARING, replace(record, downgrade=requested), why)


def _is_work_done(snapshot: RolloutSnapshot, rollout: Rollout, now_ms: int) -> bool:
    """True if a rollout's work is done, and no pause or waiting time delays its end."""
    match rollout.kind:
        case RolloutKind.PREPARATION:
            return rollout.pause is None and not unprepared_names(snapshot)
        case RolloutKind.UPGRADE | RolloutKind.RESTART | RolloutKind.TASK | RolloutKind.DOWNGRADE:
            return _are_all_done_and_healthy(snapshot, rollout) and not is_baking(snapshot, now_ms)


def _are_all_done_and_healthy(snapshot: RolloutSnapshot, rollout: Rollout) -> bool:
    """True if no member waits for a turn, none fails after its turn, and there is no pause."""
    # A pause holds even a rollout that has nothing left to do. Its end would let the acting version
    # rise before an operator has looked.
    if pending_names(snapshot) or rollout.pause is not None:  # mutant: review end
        return False
    return not failed_after_upgrade(snapshot) and not members_not_back(snapshot)


def _begin_probation(
    snapshot: Snapshot, record: ClusterRecord, rollout: Rollout
) -> Decision | None:
    """Return the decision to begin a requested probation once all have the version; or None."""
    has_probation = rollout.kind is RolloutKind.UPGRADE and rollout.strategy.probation_ms
    if not has_probation or not has_raise_ahead(snapshot):
        return None
    have = len(upgraded_names(snapshot))
    # If operators have upgraded the nodes by hand, the canary pause has never happened. It is too
    # late for it now, and the option would keep the probation from beginning.
    strategy = dataclasses.replace(rollout.strategy, canary=0)
    trying = replace(rollout, strategy=strategy, on_probation=True)
    why = f"{have} members have {rollout.version}"
    return changed(DecisionKind.PROBATION_DUE, record, trying, why)


def _after_probation(
    snapshot: RolloutSnapshot, record: ClusterRecord, rollout: Rollout, now_ms: int
) -> Decision | None:
    """Return the decision that ends a rollout that is on probation; None if it is too early.

    The rollout ends once the acting version has risen. There is one special case: the acting
    version cannot rise while the rollout lists members as rolled back. If those members have since
    left, the rollout and the acting version would wait for each other forever. The decision then is
    to empty that list.
    """
    if not has_raise_ahead(snapshot):
        return (
            _end(snapshot, rollout, now_ms)
            if _are_all_done_and_healthy(snapshot, rollout)
            else None
        )
    if not rollout.rolling_back or pending_names(snapshot):
        return None
    released, names = replace(rollout, rolling_back=()), for_history(rollout.rolling_back)
    return changed(DecisionKind.ROLLOUT_ADJUSTED, record, released, f"{names}: rollback over")


def _note_incomplete_rollback(snapshot: RolloutSnapshot, rollout: Rollout) -> Rollout:
    """Return a finished rollback, corrected so that it does not claim more than it has achieved.

    A rollback cannot undo a raise that the store had lost and a member has restored. It then ends
    as aborted. Nor can it replace ephemeral members, so those with a newer release are listed as
    skipped.
    """
    if upgraded_names(snapshot):  # only a restored raise keeps these from being pending
        return replace(rollout, rollback=False, aborted=True)
    good = good_release(snapshot.record, rollout)
    newer = (names for version, names in groups.by_installed(snapshot) if version > good)
    return replace(rollout, skipped=tuple(sort_naturally(rollout.skipped_set.union(*newer))))


def _note_stopped(snapshot: FormedSnapshot, rollout: Rollout) -> Rollout:
    """Return the rollout with the stopped members that it has missed listed as skipped."""
    stopped = map(snapshot.members.__getitem__, passed_over(snapshot))
    missed = (member.id for member in stopped if needs_turn(snapshot.record, rollout, member))
    return replace(rollout, skipped=tuple(sort_naturally(rollout.skipped_set.union(missed))))


def _end(snapshot: FormedSnapshot, rollout: Rollout, now_ms: int) -> Decision:
    record: ClusterRecord = snapshot.record
    all_left_out = _are_all_left_out(snapshot, rollout)
    rollout = _note_stopped(snapshot, rollout)
    end = EndedRollout.of(rollout, now_ms, all_left_out=all_left_out)
    earlier = record.task_end if rollout.kind.keeps_versions else record.rollout_end
    if end.others_coped is None and earlier is not None:
        end = replace(end, others_coped=earlier.others_coped)
    if not rollout.kind.keeps_versions:
        end = replace(end, given_up=rejected_after(snapshot, rollout))
        removed = {one.text: one for one in (*ever_removed(record), *removed_by(end))}
        end = replace(end, removed=tuple(removed.values())[-REJECTED_MAX:])
        end = replace(end, unprepared=restored_unprepared(snapshot))
        if end.has_succeeded and held_release(record) == rollout.version:
            record = without_abort_hold(record)
    hold = _due_hold(snapshot, rollout, now_ms)
    # The rollout has kept the acting version from rising. Without a hold in its place, the version
    # would rise the moment that the rollout ends, or that somebody else's hold does.
    if hold is not None:  # mutant: R41 end
        record = with_own_hold(record, hold)
        end = replace(end, was_held=bool(end.given_up))
    skipped = f", without {for_history(rollout.skipped)}" if rollout.skipped else ""
    how = f"{_goal(rollout)}{skipped}, {outcome(end)}"
    # A task is kept apart, because the last upgrade can still be rolled back after it.
    last = {"task_end" if rollout.kind.keeps_versions else "rollout_end": end}
    return Decision(DecisionKind.ROLLOUT_ENDED, replace(record, rollout=None, **last), how)


def _due_hold(snapshot: FormedSnapshot, rollout: Rollout, now_ms: int) -> Hold | None:
    """Return the hold that keeps the acting version from rising after a rollout ends; or None.

    An example is a rollout that was aborted after every node had got the new release.
    """
    match rollout.kind:
        case RolloutKind.DOWNGRADE:
            # No hold is needed if the downgrade never lowered the acting version, or if a node with
            # the older release keeps the version from rising.
            would_rise = rollout.version >= snapshot.record.acting and has_raise_ahead(snapshot)
            # If a program refuses the older version, or the data is only partly converted back
            # (R89), the cluster cannot stay where it is. An abort then has to let the version rise
            # again.
            # mutant: R89 hold
            is_half_done = is_switch_refused(snapshot) or snapshot.record.converting_back_from
            if would_rise and not is_half_done:
                never = given_up_note(rollout.title, rollout.version.text)
                by = rollout.aborted_by or rollout.by
                return Hold(by, never, now_ms, stated_cause=HoldCause.ABORTED_DOWNGRADE)
            return None
        case RolloutKind.UPGRADE:
            # A raise cannot be undone, and the abort has ended the checks and the bake time.
            is_aborted = rollout.phase is RolloutPhase.ABORTED  # mutant: R46 abort
            if is_aborted and changed_members(snapshot, rollout) and may_have_raise_ahead(snapshot):
                return abort_hold(rollout.version, rollout.aborted_by or rollout.by, now_ms)
            return None
        case RolloutKind.PREPARATION | RolloutKind.RESTART | RolloutKind.TASK:
            return None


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
