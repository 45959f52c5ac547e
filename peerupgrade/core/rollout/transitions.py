"""The master's next step in a rollout.

Theory of operation: a rollout is part of the cluster record, so every node learns of it. The master
takes a slot for a member, the store's permission to take it down. Then it writes the member's turn,
the order to upgrade, into the record. The member goes through the steps of its upgrade
(`node_upgrade`) and reports its progress. Once it has confirmed that it operates again, the master
returns the slot and ends the turn. Each of these steps is in the store before the next one begins,
so the next master can continue at any point.

    take slot -> give turn -> (the member is upgraded) -> return slot -> end turn

If the same step is due for several members, one request does it for all of them; see `gathering`.

Before the first turn, the members get the release ready, as by a download; see `preparation`.

What follows a failure is in `failures`, how a rollout ends is in `ending`, and operator commands
are in `commands`.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Collection

from msgspec.structs import replace

from peerupgrade.core.liveness.verdicts import ALL_ALIVE, Liveness, stopped_names
from peerupgrade.core.model.holds import HoldCause
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.core.model.rollout import Rollout, Turn, TurnState
from peerupgrade.core.model.rollout_kinds import RolloutKind
from peerupgrade.core.model.snapshot import RolloutSnapshot, Snapshot, has_rollout
from peerupgrade.core.raising.acting import Decision, DecisionKind
from peerupgrade.core.rollout.budget import canaries_left, has_too_many_failures
from peerupgrade.core.rollout.bystanders import note_earlier_failures, note_how_others_coped
from peerupgrade.core.rollout.changes import (
    abandon_turn,
    lift_pause_of,
    replace_turn,
)
from peerupgrade.core.rollout.decisions import (
    BY_CANARY,
    BY_FAILURES,
    BY_STAGE,
    changed,
    for_history,
    paused_by,
)
from peerupgrade.core.rollout.ending import end_phase
from peerupgrade.core.rollout.failures import handle_failed_step, handle_unhealthy
from peerupgrade.core.rollout.members import (
    goes_back,
    pending_names,
    target_version,
    upgraded_names,
)
from peerupgrade.core.rollout.order import next_members
from peerupgrade.core.rollout.preparation import (
    failed_preparations,
    is_rollback_stuck,
    next_preparations,
)
from peerupgrade.core.rollout.slots import has_slot
from peerupgrade.core.rollout.stages import begin_next_stage
from peerupgrade.core.rollout.turns import (
    installs_version,
    is_over,
    is_stopped,
    turn_progress,
    turn_text,
    was_stopped_in_turn,
)
from peerupgrade.core.rollout.unproven_hosts import pause_for_evidence, unproven_hosts
from peerupgrade.core.rollout.waits import present_gap


def rollout_decision(
    snapshot: Snapshot,
    now_ms: int,
    acknowledged: Collection[str],
    liveness: Liveness = ALL_ALIVE,
) -> Decision | None:
    """Return the master's next decision about the rollout in progress, if one is due.

    Examples are to upgrade the next members, to pause after a failure, or to end the rollout.

    Args:
        snapshot: The current state of the cluster.
        now_ms: The time on the store's clock.
        acknowledged: The members that this master may take down, because the store has durably
            granted this master their slots.
        liveness: Which members are alive.
    """
    if not has_rollout(snapshot) or not snapshot.verified:
        return None
    record = snapshot.record
    rollout = record.rollout
    handled = handle_unhealthy(snapshot, now_ms, liveness)
    handled = handled or _prepare(snapshot, rollout, now_ms, liveness)
    # Failures come first. Otherwise the rollout could end a turn and give the next one although a
    # member has become unhealthy.
    if handled is not None:  # mutant: health after
        return handled
    over = _end_turns(snapshot, rollout, now_ms) or _withdraw_turns(snapshot, rollout)
    if over is not None:
        return over
    for turn in rollout.turns:
        member = snapshot.members.get(turn.node)
        installs = installs_version(turn, member)
        # The acting version has risen past the release of this turn, as when a member restores a
        # raise that the store had lost. The node could not serve with that release.
        if installs is not None and installs < record.acting:  # mutant: return given
            kept = replace_turn(rollout, abandon_turn(turn))
            why = f"{turn.node} keeps its version: the cluster now acts at {record.acting}"
            return changed(DecisionKind.ROLLOUT_ADJUSTED, record, kept, why)
        # Without a response, the rollout would stall without a reason, or go on around the failed
        # turn if the budget has room.
        if is_stopped(turn_progress(member, turn), turn):  # mutant: turn fail
            step = handle_failed_step(snapshot, turn, now_ms, liveness)
            if step is not None:
                return step
    if not rollout.turns and rollout.phase.goes_forward:
        paused = pause_for_evidence(snapshot, now_ms) or _pause_for_review(
            snapshot, rollout, now_ms
        )
        if paused is not None:
            return paused
    # An upgraded member that turns out to be down must still be able to pause or undo the rollout.
    suspects = liveness.unreachable if rollout.phase.goes_forward else frozenset()
    is_in_doubt = bool(suspects & upgraded_names(snapshot))  # mutant: R55 end
    is_open = rollout.turns or is_in_doubt or unproven_hosts(snapshot)
    finished = None if is_open else end_phase(snapshot, rollout, now_ms)
    if finished is not None:
        return finished
    # A turn is given only with a slot that the store has confirmed as durable. A failover could
    # lose any other slot, and the budget would then be exceeded (R29).
    members = [  # mutant: R29s
        member
        for member in next_members(snapshot, now_ms, liveness)
        if member.id in acknowledged and has_slot(snapshot, member.id)
    ]
    return _give_turns(snapshot, members, now_ms) if members else None


def _give_turns(snapshot: RolloutSnapshot, members: Collection[Member], now_ms: int) -> Decision:
    record = snapshot.record
    rollout = record.rollout
    turns = tuple(
        Turn(
            f"{record.next_id}.{number}" if number else record.next_id,
            member.id,
            target_version(record, rollout, member),
            now_ms,
            restores=goes_back(rollout, member),
            task=rollout.task,
        )
        for number, member in enumerate(members)
    )
    names = {member.id for member in members}
    task_given_up = tuple(name for name in rollout.task_given_up if name not in names)
    given = replace(rollout, turns=(*rollout.turns, *turns), task_given_up=task_given_up)
    given = note_earlier_failures(snapshot, given)
    have = "; ".join(f"{member.id} has {member.installed}" for member in members)
    return changed(DecisionKind.TURN_GIVEN, record, given, have)


def _prepare(
    snapshot: RolloutSnapshot, rollout: Rollout, now_ms: int, liveness: Liveness
) -> Decision | None:
    """Return the decision to order more preparations, or to handle a failed one; or None."""
    record = snapshot.record
    preparing = next_preparations(snapshot, now_ms, liveness)
    failed = failed_preparations(snapshot, rollout)
    # In a rollback, a pause for one failed preparation would keep all other members on the bad
    # release. So the rollback pauses only when it can do nothing else.
    # mutant: R76 others
    may_pause = rollout.phase.goes_forward or is_rollback_stuck(snapshot, failed)
    for turn in failed if may_pause else ():
        step = handle_failed_step(snapshot, turn, now_ms, liveness) if turn in preparing else None
        if step is not None:
            return step
    is_paused = any(lift_pause_of(rollout, turn.node) != rollout for turn in failed)
    # Another member may be able to go back now, for example because its program has broken since.
    if is_paused and not may_pause:  # mutant: R76 unstuck
        why = "the rollback goes on with the nodes that can go back"
        return changed(DecisionKind.ROLLOUT_ADJUSTED, record, replace(rollout, pause=None), why)
    if preparing == rollout.preparing:
        return None
    for turn in () if rollout.phase.goes_forward else set(failed).difference(preparing):
        # The member no longer has to prepare, for example because its program has broken since.
        rollout = lift_pause_of(rollout, turn.node)
    names = for_history([turn.node for turn in preparing]) or "none is left"
    return changed(DecisionKind.PREPARING, record, replace(rollout, preparing=preparing), names)


def _end_turns(snapshot: RolloutSnapshot, rollout: Rollout, now_ms: int) -> Decision | None:
    """Return the decision that removes finished node upgrades from the rollout, if any.

    Only upgrades that were completed without a retry count for the estimate of the rollout's
    remaining time.
    """
    members, record = snapshot.members, snapshot.record
    # A turn normally ends only after its slot was returned. For a member that has left, the order
    # is reversed: it may come back at any moment, and must not find a turn without a slot (R29).
    gone = {turn.node for turn in rollout.turns if turn.node not in members}
    over = [  # mutant: R29u
        turn
        for turn in rollout.turns
        if turn.node in gone
        or (is_over(members[turn.node], turn) and not has_slot(snapshot, turn.node))
    ]
    if not over:
        return None
    rollout = note_how_others_coped(snapshot, _note_unfinished_tasks(snapshot, over, gone), over)
    names = {turn.node for turn in over}
    for name in names if rollout.takes_all_back else ():
        if name in members and _is_restored(members[name]):
            rollout = lift_pause_of(rollout, name)  # its failure has passed by itself (R82)
    completed = (one for one in over if one.node in members and not _was_abandoned(snapshot, one))
    done = [turn for turn in completed if turn.attempt == 1]
    ended = replace(
        rollout,
        turns=tuple(turn for turn in rollout.turns if turn.node not in names),
        turn_ended_at_ms=now_ms,
        turns_done=rollout.turns_done + len(done),
        turns_duration_ms=rollout.turns_duration_ms + sum(now_ms - turn.at_ms for turn in done),
    )
    texts = "; ".join(turn_text(turn, members.get(turn.node)) for turn in over)
    return changed(DecisionKind.TURN_ENDED, record, ended, texts)


def _withdraw_turns(snapshot: RolloutSnapshot, rollout: Rollout) -> Decision | None:
    """Return the decision by which a rollback goes on without hosts stopped in their turns (R70).

    Such a host keeps its slot, because it is still down. If it returns, it gets another turn.
    """
    stopped = stopped_names(snapshot) if rollout.takes_all_back else frozenset()
    names = {
        turn.node
        for turn in rollout.turns
        if turn.node in stopped and was_stopped_in_turn(snapshot.members[turn.node], turn)
    }
    if not names:
        return None
    left = replace(rollout, turns=tuple(turn for turn in rollout.turns if turn.node not in names))
    why = f"the rollback goes on without {for_history(names)}, which was stopped"
    return changed(DecisionKind.ROLLOUT_ADJUSTED, snapshot.record, left, why)


def _is_restored(member: Member) -> bool:
    progress = member.turn_progress
    return progress is not None and progress.is_restoring and progress.state is TurnState.ENDED


def _was_abandoned(snapshot: RolloutSnapshot, turn: Turn) -> bool:
    """True if the master or the node itself has abandoned a turn."""
    progress = turn_progress(snapshot.members.get(turn.node), turn)
    # A node without a store abandons its turn by itself, and the order does not show that. Its task
    # would otherwise count as done.
    return turn.abandoned or (progress is not None and progress.gave_up)  # mutant: R83 task


def _note_unfinished_tasks(
    snapshot: RolloutSnapshot, over: Collection[Turn], gone: Collection[str]
) -> Rollout:
    """Return the rollout with a note of the members on which a task ends without being completed.

    `over` are the turns that end now, and `gone` the members that have left meanwhile. Without the
    note, these members would pass for done, because they have begun the task.
    """
    rollout = snapshot.record.rollout
    match rollout.kind:
        case RolloutKind.TASK:
            left_out = gone
        case RolloutKind.RESTART:
            left_out = ()  # a member that has left can return only by starting again
        case RolloutKind.UPGRADE | RolloutKind.PREPARATION | RolloutKind.DOWNGRADE:
            return rollout  # the installed version shows whether a member is done
    abandoned = (turn.node for turn in over if _was_abandoned(snapshot, turn))
    return replace(
        rollout,
        skipped=tuple(sort_naturally({*rollout.skipped, *left_out})),
        task_given_up=tuple(sort_naturally({*rollout.task_given_up, *left_out, *abandoned})),
    )


def _pause_for_review(snapshot: RolloutSnapshot, rollout: Rollout, now_ms: int) -> Decision | None:
    """Return the decision that follows the canaries, a stage or too many failures; or None."""
    record, strategy = snapshot.record, rollout.strategy
    have = len(upgraded_names(snapshot))
    # A small cluster may run out of members before the requested number of canaries is reached.
    canaries_done = not canaries_left(snapshot, rollout) or (
        have > 0 and not pending_names(snapshot)
    )
    if strategy.canary and rollout.pause is None and canaries_done:
        why = f"{rollout.count_text(have, 'member')}: check them, then resume"
        reviewed = replace(rollout, strategy=dataclasses.replace(strategy, canary=0))
        return paused_by(record, reviewed, BY_CANARY, why, now_ms, HoldCause.CHECKPOINT)
    stage = _end_stage(snapshot, rollout, now_ms)
    if stage is not None:
        return stage
    returning = rollout.rolling_back_set & pending_names(snapshot)
    if has_too_many_failures(rollout) and rollout.pause is None and not returning:
        why = f"{for_history(rollout.failed)} failed; failures allowed: {strategy.failures}"
        return paused_by(record, rollout, BY_FAILURES, why, now_ms, HoldCause.CHECKPOINT)
    return None


def _end_stage(snapshot: RolloutSnapshot, rollout: Rollout, now_ms: int) -> Decision | None:
    """Return the decision to begin a rollout's next stage, or to pause for approval; or None."""
    gap, record = present_gap(snapshot, now_ms), snapshot.record
    stage = gap.stage
    # The upgrades of a stage are not its end: the release must also run for the stage's waiting
    # time.
    # mutant: STAGEt
    if stage is None or rollout.pause is not None or now_ms < gap.stage_ends_at_ms:
        return None
    following, have = begin_next_stage(snapshot, rollout), len(upgraded_names(snapshot))
    if stage.wait_ms is None:
        why = f"{rollout.count_text(have, 'member')}: check them, then resume"
        return paused_by(record, following, BY_STAGE, why, now_ms, HoldCause.CHECKPOINT)
    why = f"{have} members have run {rollout.version} for {stage.wait_ms / 1000:g} s"
    return changed(DecisionKind.STAGE_ENDED, record, following, why)
