"""The master's response to a failure in a rollout: go on, pause, or roll back.

Theory of operation: `troubles` finds the failures that have lasted long enough to need a response.
For each failure, the master applies the first row of `RESPONSES` whose kind and condition match. If
no row matches, it goes on waiting.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Collection
from typing import NamedTuple

from msgspec.structs import replace

from peerupgrade.core.liveness.verdicts import Liveness, failed_names
from peerupgrade.core.model.notes import RollbackScope
from peerupgrade.core.model.rollout import Rollout, Turn, TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy
from peerupgrade.core.model.snapshot import RolloutSnapshot
from peerupgrade.core.raising.acting import Decision, DecisionKind
from peerupgrade.core.rollout.bystanders import (
    excuse,
    failed_bystanders,
    has_other_explanation,
    turn_steps,
)
from peerupgrade.core.rollout.changes import abandon_turn, replace_turn, skip_member
from peerupgrade.core.rollout.decisions import changed, for_history, paused_by
from peerupgrade.core.rollout.members import failed_after_upgrade
from peerupgrade.core.rollout.rollback import roll_back_all, with_last_good
from peerupgrade.core.rollout.troubles import (
    Kind,
    Trouble,
    failed_step,
    failing_programs,
)
from peerupgrade.core.rollout.turns import RELEASE_STEPS, is_stopped, turn_progress


def handle_unhealthy(snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness) -> Decision | None:
    """Return the master's decision about unhealthy or dead members, if one is due."""
    return next(filter(None, map(_respond, failing_programs(snapshot, now_ms, liveness))), None)


def handle_failed_step(
    snapshot: RolloutSnapshot, turn: Turn, now_ms: int, liveness: Liveness
) -> Decision | None:
    """Return the master's decision about a failed step; None if the rollout is paused for it."""
    return _respond(failed_step(snapshot, turn, now_ms, liveness))


def _respond(trouble: Trouble) -> Decision | None:
    rows = (row for row in RESPONSES if trouble.kind in row.kinds and row.when(trouble))
    return next((row.then(trouble) for row in rows), None)


# --- the responses --------------------------------------------------------------------------------


def _wait(_trouble: Trouble) -> None:
    return None


def _pause(trouble: Trouble) -> Decision:
    """Pause the rollout. The reason names all failing nodes."""
    snapshot, rollout, node, why = trouble.snapshot, trouble.rollout, trouble.member.id, trouble.why
    wants_rollback = rollout.strategy.on_unhealthy is not OnUnhealthy.PAUSE
    if trouble.kind is Kind.UPGRADED and wants_rollback and rollout.kind.can_be_rolled_back:
        acting = snapshot.record.acting
        why += f"; it cannot be rolled back, because the cluster now acts at {acting}"
    orders = (*rollout.turns, *rollout.preparing)
    failed = {turn.node for turn in orders if _has_stopped(snapshot, turn)}
    if rollout.phase.goes_forward:
        upgraded = failed_after_upgrade(snapshot, failed_names(snapshot, trouble.liveness))
        failed.update(failed_bystanders(snapshot), (member.id for member, _ in upgraded))
        failed.update(trouble.failed_starts)
    if others := failed - {node}:
        why += f"; failed as well: {for_history(others)}"
    return paused_by(snapshot.record, rollout, node, why, trouble.now_ms)


def _roll_back_all(trouble: Trouble) -> Decision:
    snapshot, why = trouble.snapshot, trouble.why
    # A step that waits for the broken release would prolong the outage until its time limit.
    is_outage = trouble.kind is Kind.BYSTANDER
    now = is_outage and turn_steps(snapshot, trouble.liveness).issubset(RELEASE_STEPS)
    back = replace(roll_back_all(snapshot, trouble.rollout, now=now), cause=why)
    return _adjusted(trouble, back, why + RollbackScope.ALL)


def _roll_back_node(trouble: Trouble) -> Decision:
    """Roll back only the failed member, and skip it for the rest of the rollout."""
    rollout = with_last_good(trouble.snapshot, trouble.rollout)
    back = _without_member(trouble, rollout, restores=True)
    back = replace(back, rolling_back=(*rollout.rolling_back, trouble.member.id))
    return _adjusted(trouble, back, trouble.why + RollbackScope.NODE)


def _leave_out(trouble: Trouble) -> Decision:
    """Skip the failed member. It first rolls back if its installation was not completed."""
    rollout, node = trouble.rollout, trouble.member.id
    # If the member is listed as failed already, this failure is that of its rollback. Ordering the
    # rollback again would not help.
    restores = trouble.progress.partly_installed and node not in rollout.failed
    left = _without_member(trouble, rollout, restores=restores)
    return _adjusted(trouble, left, f"{trouble.why}; {node} is left out")


def _retry(trouble: Trouble) -> Decision:
    """Order another attempt at the turn, for which the member runs its prepare step first."""
    assert trouble.turn is not None
    progress, node = trouble.progress, trouble.member.id
    again = replace_turn(trouble.rollout, replace(trouble.turn, attempt=progress.attempt + 1))
    why = f"{trouble.why}; {node} prepares {progress.version}, and tries again"
    return _adjusted(trouble, again, why)


def _start_again(trouble: Trouble) -> Decision:
    """Order another start of the good release. The pause lasts until one has succeeded."""
    assert trouble.turn is not None
    progress, node = trouble.progress, trouble.member.id
    again = replace_turn(trouble.rollout, replace(trouble.turn, attempt=progress.attempt + 1))
    return _adjusted(trouble, again, f"{node} tries again to start {progress.version}")


def _prepare_later(trouble: Trouble) -> Decision:
    """End the turn. The member gets a second turn, with a prepare step, unless it recovers."""
    version = trouble.progress.version
    return _end_turn(trouble, f"does not work with {version}, and prepares it unless it recovers")


def _restore_working(trouble: Trouble) -> Decision:
    """End an outage after a failed rollback by giving one member its newer release again (R82).

    The rollout then pauses, and leaves the rest to an operator.
    """
    snapshot, rollout, member = trouble.snapshot, trouble.rollout, trouble.member
    record, went = snapshot.record, member.turn_progress
    assert went is not None
    others = (
        abandon_turn(turn) if _only_waits(snapshot, turn) else turn
        for turn in rollout.turns
        if turn.node != member.id
    )
    turns = (*others, Turn(record.next_id, member.id, went.before, trouble.now_ms))
    # The rollback becomes an upgrade again, so that `resume` spreads the release that works. The
    # old release fails by itself, so all members are excused, and the policy changes so that no
    # later failure starts the same rollback again.
    strategy = dataclasses.replace(rollout.strategy, on_unhealthy=OnUnhealthy.PAUSE)
    forward = replace(rollout, turns=turns, preparing=(), rollback=False, strategy=strategy)
    restoring = excuse(replace(forward, cause="", is_ordered=None), snapshot.members.keys())
    cause = "its probes fail" if rollout.pause is None else rollout.pause.reason
    why = (
        f"no node was in service after the return to {went.version} ({cause}), so"
        f" {member.id} gets {went.before} again, which last worked there"
    )
    return paused_by(record, restoring, member.id, why, trouble.now_ms)


def _has_stopped(snapshot: RolloutSnapshot, turn: Turn) -> bool:
    return is_stopped(turn_progress(snapshot.members.get(turn.node), turn), turn)


def _only_waits(snapshot: RolloutSnapshot, turn: Turn) -> bool:
    """True if a turn waits for an operator, or for its program to become healthy."""
    progress = turn_progress(snapshot.members.get(turn.node), turn)
    return is_stopped(progress, turn) or (progress is not None and progress.step is TurnStep.RETURN)


def _accept(trouble: Trouble) -> Decision:
    """End the turn of a member whose program has recovered after its time limit."""
    return _end_turn(trouble, f"works with {trouble.progress.version} after all")


def _yield_turn(trouble: Trouble) -> Decision:
    """End the turn of a member that is still unhealthy, so that the next one is rolled back."""
    version = trouble.progress.version
    return _end_turn(trouble, f"does not work with {version} yet, so the next node follows")


def _end_turn(trouble: Trouble, why: str) -> Decision:
    """Let the member end its turn. It gets work again by itself once it is healthy."""
    assert trouble.turn is not None
    going_on = replace_turn(trouble.rollout, abandon_turn(trouble.turn))
    return _adjusted(trouble, going_on, f"{trouble.member.id} {why}")


def _without_member(trouble: Trouble, rollout: Rollout, *, restores: bool) -> Rollout:
    """Return the rollout with the failed member skipped; see `abandon_turn` for `restores`."""
    node = trouble.member.id
    skipped = skip_member(trouble.snapshot, rollout, node, restores=restores)
    return replace(skipped, failed=tuple(dict.fromkeys((*rollout.failed, node))))


def _adjusted(trouble: Trouble, rollout: Rollout, why: str) -> Decision:
    return changed(DecisionKind.ROLLOUT_ADJUSTED, trouble.snapshot.record, rollout, why)


# --- the table ------------------------------------------------------------------------------------


class Row(NamedTuple):
    """One rule: for these `kinds` of trouble, do `then` if `when` holds. `reason` says why."""

    kinds: Collection[Kind]
    when: Callable[[Trouble], object]
    then: Callable[[Trouble], Decision | None]
    reason: str


_ALL, _NODE = OnUnhealthy.ALL, OnUnhealthy.NODE

# fmt: off
RESPONSES = (
    # --- trying again ---
    Row({Kind.STEP}, lambda t: t.release_fails and t.may_miss_files, _retry,
        "The node has had the release, but its files may be gone. A retry prepares it (R76)."),
    Row({Kind.OUTAGE}, lambda _: True, _restore_working,
        "The new release may have broken the old one for good, as by a migration (R82)."),
    Row({Kind.RESTORED}, lambda t: t.has_paused_rollout and t.has_recovered, _accept,
        "The cause of the pause is gone, as when the operator has restored a database (R82)."),
    Row({Kind.RESTORED}, lambda t: t.has_paused_rollout and t.is_due_to_start_again, _start_again,
        "No other release may come back, so the host keeps trying the good one (R82)."),

    # --- rolling back ---
    Row({Kind.UPGRADED, Kind.BYSTANDER}, lambda t: t.may_be_stalled and t.may_turn_help, _wait,
        "The probes say nothing about the release before the other node's step is over (R77)."),
    Row({Kind.STEP}, lambda t: t.goes_forward and t.release_fails and t.wants(_ALL), _roll_back_all,
        "The new release does not come up."),
    Row({Kind.STEP}, lambda t: t.goes_forward and t.release_fails and t.wants(_NODE),
        _roll_back_node,
        "The new release does not come up, and the operator has asked to roll back single nodes."),
    Row({Kind.UPGRADED}, lambda t: t.wants(_ALL), _roll_back_all,
        "The new release has failed after its turn."),
    Row({Kind.UPGRADED}, lambda t: t.wants(_NODE), _roll_back_node,
        "The new release has failed after its turn, and the operator has asked to roll back single"
        " nodes."),
    Row({Kind.BYSTANDER},
        lambda t: t.wants(_ALL) and not has_other_explanation(t.rollout, t.member), _roll_back_all,
        "The new release breaks the old one (R65). Rolling back a single node is not an option,"
        " because nothing shows which node has done the harm."),

    # --- going on ---
    Row({Kind.STEP}, lambda t: t.goes_forward and t.is_tolerated, _leave_out,
        "The rollout's options allow this many failures."),
    Row({Kind.STEP}, lambda t: t.goes_forward and t.install_fails and t.wants(_ALL), _roll_back_all,
        "The release may not exist, and the host must not stay down with a part of it (R66)."),
    Row({Kind.STEP}, lambda t: t.goes_forward and t.install_fails and t.wants(_NODE),
        _roll_back_node,
        "As in the row above, but the operator has asked to roll back single nodes."),
    Row(set(Kind), lambda t: t.rollout.pause, _wait,
        "The rollout is paused already, and the first reason for the pause must not be"
        " overwritten."),
    Row({Kind.RESTORED}, lambda t: t.has_recovered, _accept,
        "A pause would call an operator to a node that works (R64)."),
    Row({Kind.RESTORED}, lambda t: t.release_fails and (t.blocks_repair or t.is_release_in_turn),
        _yield_turn,
        "The bad release may have broken something that all nodes share. Then no node recovers"
        " before the last one has gone back (R64)."),
    Row({Kind.RESTORED}, lambda t: t.stays_unhealthy and t.blocks_repair, _yield_turn,
        "As in the row above, but without waiting for the step's time limit. The node first gets"
        " its usual time to start, because it may be needed for a quorum."),
    Row({Kind.RESTORED}, lambda t: t.stays_unhealthy and t.may_miss_files, _prepare_later,
        "An install step that only moves a link succeeds without the release's files (R76)."),
    Row({Kind.UPGRADED, Kind.BYSTANDER}, lambda t: t.is_beside_turn and t.may_turn_help, _wait,
        "A pause would not end the outage, and the running step may be a temporary cause, such as a"
        " migration that locks a table. Operators are notified, and no further turn begins (R77)."),

    # --- pausing ---
    Row({Kind.STEP, Kind.UPGRADED, Kind.BYSTANDER}, lambda _: True, _pause,
        "No rule knows the right response, so the failure is contained until an operator looks."),
)
# fmt: on
