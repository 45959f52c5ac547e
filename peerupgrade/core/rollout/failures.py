"""The master's reaction to a failure in a rollout: pause, leave the node out, or roll back."""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.core.liveness.verdicts import Liveness, failed_names
from peerupgrade.core.model import groups
from peerupgrade.core.model.good_release import is_too_late
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.notes import RollbackScope
from peerupgrade.core.model.rollout import Rollout, Turn, TurnState, TurnStep
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.rollout_options import OnUnhealthy
from peerupgrade.core.model.service import is_drained, is_in_doubt, is_unconfirmed, is_unhealthy
from peerupgrade.core.model.snapshot import FormedSnapshot, RolloutSnapshot, Snapshot
from peerupgrade.core.raising.acting import Decision, DecisionKind
from peerupgrade.core.raising.undisturbed import blamed_members
from peerupgrade.core.reasons.rollout_reasons import bystander_text
from peerupgrade.core.rollout.bystanders import (
    failed_bystanders,
    has_other_explanation,
    next_repairs,
    others_cope,
    outage_at_ms,
    turn_steps,
)
from peerupgrade.core.rollout.changes import (
    abandon_turn,
    replace_turn,
    skip_member,
)
from peerupgrade.core.rollout.decisions import changed, for_history, paused_by
from peerupgrade.core.rollout.members import (
    awaiting_repair,
    failed_after_upgrade,
    goes_back,
    is_rolling_back,
    names_in_maintenance,
    running_turns,
    upgraded_names,
)
from peerupgrade.core.rollout.preparation import is_available
from peerupgrade.core.rollout.rollback import roll_back_all, with_last_good
from peerupgrade.core.rollout.timing import judged_at_ms, recovers_until_ms, returns_until_ms
from peerupgrade.core.rollout.turns import (
    is_stopped,
    turn_progress,
    turn_text,
)

# In these steps the new release runs, so their failure is the release's. Others may be the host's.
_TRY_RELEASE = (TurnStep.RESTART, TurnStep.VERIFY, TurnStep.RETURN)


def handle_unhealthy(snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness) -> Decision | None:
    """Return the master's decision about unhealthy or dead members, if one is due."""
    return (
        _handle_failed_after_upgrade(snapshot, now_ms, liveness)
        or _handle_failed_bystander(snapshot, now_ms, liveness)
        or _go_on_going_back(snapshot, now_ms, liveness)
    )


def handle_failed_step(
    snapshot: RolloutSnapshot, turn: Turn, now_ms: int, liveness: Liveness
) -> Decision | None:
    """Return the master's decision about a failed node upgrade: roll back, skip or pause.

    The node is skipped only if the rollout's options tolerate the failure. The result is None if
    the rollout would have to pause, but is paused already.
    """
    record, rollout, member = snapshot.record, snapshot.record.rollout, snapshot.members[turn.node]
    why, forward = turn_text(turn, member), not is_rolling_back(rollout, member)
    progress = turn_progress(member, turn)
    if progress is not None and progress.is_undoing:
        forward = False  # it is left out already, and nothing is left to roll back
    has_failed = progress is not None and progress.state is TurnState.FAILED
    if forward and has_failed and progress and progress.step in _TRY_RELEASE:  # mutant: turn start
        rollback = _roll_back(snapshot, rollout, member, why)
        if rollback is not None:
            return rollback
    is_left_out = turn.node in rollout.failed  # and even its earlier version cannot be installed
    # mutant: turn budget
    if forward and (is_left_out or len(rollout.failed) < rollout.strategy.failures):
        half = progress is not None and progress.partly_installed
        left = _leave_out(snapshot, rollout, turn.node, restores=half and not is_left_out)
        why += f"; {turn.node} is left out"
        return changed(DecisionKind.ROLLOUT_ADJUSTED, record, left, why)
    if rollout.pause is not None:
        return None
    return _pause(snapshot, turn.node, why, now_ms, liveness)


def _pause(
    snapshot: RolloutSnapshot, node: str, why: str, now_ms: int, liveness: Liveness
) -> Decision:
    """Return the decision to pause for a node's failure. Its reason names all failing nodes."""
    record, rollout = snapshot.record, snapshot.record.rollout
    failed = {
        turn.node
        for turn in (*rollout.turns, *rollout.preparing)
        if is_stopped(turn_progress(snapshot.members.get(turn.node), turn), turn)
    }
    if rollout.phase.goes_forward:
        upgraded = failed_after_upgrade(snapshot, failed_names(snapshot, liveness))
        failed.update(failed_bystanders(snapshot), (member.id for member, _ in upgraded))
    if others := failed - {node}:
        why += f"; failed as well: {for_history(others)}"
    return paused_by(record, rollout, node, why, now_ms)


def _handle_failed_after_upgrade(
    snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness
) -> Decision | None:
    """Decide to roll back or pause if an upgraded member stays unhealthy or down; or None."""
    record, failed = snapshot.record, failed_names(snapshot, liveness)
    rollout = record.rollout
    if rollout.kind is RolloutKind.DOWNGRADE and (rollout.turns or awaiting_repair(snapshot)):
        return None  # the newer release may be what makes the older one fail
    on_probation = rollout.phase is RolloutPhase.PROBATION

    def misses_peer(member: Member) -> bool:
        """True if such programs are unhealthy whenever a peer is down, and one is or just was."""
        if others_cope(record) is not False or not is_unhealthy(member):  # mutant: R77 upgraded
            return False
        is_recovering = now_ms < recovers_until_ms(member, rollout.turn_ended_at_ms)
        return is_recovering or bool(turn_steps(snapshot, liveness))

    troubled = [  # mutant: turn moment
        (member, why)
        for member, why in failed_after_upgrade(snapshot, failed)
        if member.id in failed
        or on_probation
        or (now_ms >= judged_at_ms(rollout, member) and not misses_peer(member))
    ]
    if not troubled or not rollout.phase.goes_forward:
        return None
    member, why = troubled[0]
    rollback = _roll_back(snapshot, rollout, member, why)
    if rollback is not None or rollout.pause is not None:
        return rollback
    if rollout.strategy.on_unhealthy is not OnUnhealthy.PAUSE and rollout.kind.can_be_rolled_back:
        why += f"; it cannot be rolled back, because the cluster now acts at {record.acting}"
    return _pause(snapshot, member.id, why, now_ms, liveness)


def _handle_failed_bystander(
    snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness
) -> Decision | None:
    """Return the decision to roll back or pause, because an old node fails beside new ones (R65).

    Some programs are unhealthy for as long as a peer is down. So the time to recover begins only
    when the running turns have ended, unless this program is known to be of another kind (R77). No
    further turn begins meanwhile.
    """
    record = snapshot.record
    rollout, names = record.rollout, failed_bystanders(snapshot)
    if not names or not rollout.phase.goes_forward:
        return None
    members, steps = groups.by_name(snapshot, names), turn_steps(snapshot, liveness)
    if not steps:
        from_ms = rollout.turn_ended_at_ms
        failed = [one for one in members if now_ms >= recovers_until_ms(one, from_ms)]
    elif others_cope(record):  # mutant: R77, R77 guess
        unhealthy = filter(is_unhealthy, members)  # the evidence is only about probes
        failed = [one for one in unhealthy if now_ms >= outage_at_ms(rollout, one)]
    else:
        return None
    has_release = upgraded_names(snapshot) or steps - {TurnStep.DRAIN, TurnStep.LEAVE}
    if not failed or not has_release:
        return None
    member = min(failed, key=lambda member: has_other_explanation(rollout, member))
    why, rollback = bystander_text(member, rollout, blamed_members(snapshot)), None
    # Rolling back one node is no choice here, because nothing tells which has done the harm.
    wants_rollback = rollout.strategy.on_unhealthy is OnUnhealthy.ALL
    if wants_rollback and not has_other_explanation(rollout, member):
        # A step that waits for the broken release would prolong the outage until its time limit.
        rollback = _roll_back(snapshot, rollout, member, why, now=steps.issubset(_TRY_RELEASE))
    if rollback is not None or rollout.pause is not None:
        return rollback
    return _pause(snapshot, member.id, why, now_ms, liveness)


def _go_on_going_back(
    snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness
) -> Decision | None:
    """Return the decision to stop waiting for a node that fails with the good release; or None.

    The bad release may have broken something that all nodes share, or send what the good one cannot
    read. Then no node recovers before the last has gone back (R64). So the node ends its turn
    drained, and gets work again by itself once it is healthy. That is done only to make way for a
    repair, and only after the node has had its usual time to start, because it may be needed for a
    quorum.

    Nor does its failure pause the rollout while the bad release is on a node in its turn, such as a
    host that has died in its upgrade and returned, or once the node has recovered.
    """
    record = snapshot.record
    rollout = record.rollout
    waiting = next_repairs(snapshot, liveness)
    following = map(snapshot.members.__getitem__, waiting - names_in_maintenance(snapshot))
    if rollout.pause:
        return None
    makes_way = any(is_available(record, member, liveness) for member in following)
    for turn in rollout.turns:
        member = snapshot.members.get(turn.node)
        progress = turn_progress(member, turn)
        if member is None or progress is None or not (turn.restores and progress.is_restoring):
            continue
        has_failed = is_stopped(progress, turn) and progress.state is TurnState.FAILED
        stays_unhealthy = is_unhealthy(member) and now_ms >= returns_until_ms(record, member)
        returns = progress.step is TurnStep.RETURN and not progress.is_over
        is_well = is_drained(member) and not (is_unconfirmed(record, member) or is_in_doubt(member))
        if has_failed and returns and is_well and liveness.is_alive(turn.node):  # mutant: R64 well
            why = f"{turn.node} works with {progress.version} after all"
        elif (  # mutant: R65 back
            (makes_way or _is_release_in_turn(snapshot, turn, liveness))
            if has_failed and progress.step in _TRY_RELEASE
            else makes_way and stays_unhealthy and returns
        ):
            why = f"{turn.node} does not work with {progress.version} yet, so the next node follows"
        else:
            continue
        going_on = replace_turn(rollout, abandon_turn(turn))
        return changed(DecisionKind.ROLLOUT_ADJUSTED, record, going_on, why)
    return None


def _is_release_in_turn(snapshot: RolloutSnapshot, restored: Turn, liveness: Liveness) -> bool:
    """True if a living node in its turn has a newer release, which fails or is being removed."""
    rollout, good = snapshot.record.rollout, snapshot.members[restored.node].installed
    others = filter(None, map(snapshot.members.get, running_turns(snapshot, liveness)))
    return any(  # mutant: R64 returned
        other.installed > good and (goes_back(rollout, other) or is_unhealthy(other))
        for other in others
    )


def _roll_back(
    snapshot: FormedSnapshot, rollout: Rollout, member: Member, why: str, *, now: bool = False
) -> Decision | None:
    """Return the decision to roll back a failed member, or all upgraded members; or None.

    The rollout's option `on_unhealthy` chooses between the two. The result is None if that option
    asks for a pause instead, or if no rollback is possible, as after the acting version has risen.
    `why` describes the failure, for the cluster's history. With `now`, running steps are ended.
    """
    record, wanted = snapshot.record, rollout.strategy.on_unhealthy
    if not rollout.kind.can_be_rolled_back:
        return None
    rollout = with_last_good(snapshot, rollout)
    if is_too_late(record, rollout):
        return None
    if wanted is OnUnhealthy.ALL:
        back = replace(roll_back_all(snapshot, rollout, now=now), cause=why)
        return changed(DecisionKind.ROLLOUT_ADJUSTED, record, back, why + RollbackScope.ALL)
    if wanted is OnUnhealthy.NODE:
        back = _leave_out(snapshot, rollout, member.id, restores=True)
        back = replace(back, rolling_back=(*rollout.rolling_back, member.id))
        return changed(DecisionKind.ROLLOUT_ADJUSTED, record, back, why + RollbackScope.NODE)
    return None


def _leave_out(
    snapshot: Snapshot, rollout: Rollout, node: str, *, restores: bool = False
) -> Rollout:
    """Return the rollout with a failed member skipped; see `abandon_turn` for `restores`."""
    skipped = skip_member(snapshot, rollout, node, restores=restores)
    return replace(skipped, failed=tuple(dict.fromkeys((*rollout.failed, node))))
