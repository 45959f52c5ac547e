"""Progress of a rollout, for operators."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection

from msgspec import Struct

from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import FormedRecord
from peerupgrade.core.model.rollout import EndedRollout, Rollout, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutOutcome, RolloutPhase
from peerupgrade.core.model.snapshot import RolloutSnapshot, Snapshot, has_rollout
from peerupgrade.core.rollout.forecast import forecast_end_ms
from peerupgrade.core.rollout.members import (
    names_in_turn,
    needs_turn,
    parse_id,
    passed_over,
    pending_names,
    restored_unprepared,
    rollout_names,
    turn_order,
    unfinished_names,
)
from peerupgrade.core.rollout.preparation import has_prepared
from peerupgrade.core.rollout.turns import turn_progress


class MemberProgress(Struct, frozen=True):
    """How far one member is in a rollout: "done", "skipped", "waiting" or "in_progress".

    Until its turn begins, `turn_progress` is that of its preparation.
    """

    member: Member
    state: str
    turn_progress: TurnProgress | None


class RolloutView(Struct, frozen=True):
    """The current rollout as operators see it, with the progress of each member.

    `done` counts the members that need no further work. `remaining_s` estimates the time to the
    rollout's end, and is None if there is nothing to base it on. `unprepared` names the members
    that have gone back without their prepare step.
    """

    rollout: Rollout
    members: tuple[MemberProgress, ...]
    done: int
    remaining_s: float | None
    unprepared: tuple[str, ...] = ()


def rollout_view(snapshot: Snapshot) -> RolloutView | None:
    """Return the progress of the current rollout; None if there is none."""
    if not has_rollout(snapshot):
        return None
    record = snapshot.record
    rollout = record.rollout
    members = sorted(
        (snapshot.members[name] for name in rollout_names(snapshot)),
        key=lambda member: turn_order(member, record.master, rollout.strategy),
    )
    waiting = pending_names(snapshot)
    rows = tuple(_member_progress(record, rollout, member, waiting) for member in members)
    done = sum(row.state == "done" for row in rows)
    return RolloutView(rollout, rows, done, _remaining_s(snapshot), restored_unprepared(snapshot))


def _remaining_s(snapshot: RolloutSnapshot) -> float | None:
    """Estimate how many seconds the rollout still needs, without its pauses.

    The result is None before the first node upgrade has ended.
    """
    rollout = snapshot.record.rollout
    if unfinished_names(snapshot) and not rollout.turns_done:
        return None
    turn_ms = rollout.turns_duration_ms // max(1, rollout.turns_done)
    return max(1.0, (forecast_end_ms(snapshot, turn_ms) - snapshot.now_ms) / 1000)


def rollout_states(snapshot: Snapshot) -> Counter[str] | None:
    """Count a rollout's members as "waiting", "in_progress", "skipped" and "done"; or None."""
    if not has_rollout(snapshot):
        return None
    record = snapshot.record
    rollout, members = record.rollout, snapshot.members
    waiting, in_turn = pending_names(snapshot), names_in_turn(snapshot) & members.keys()
    left_out = ((rollout.skipped_set & members.keys()) | passed_over(snapshot)) - waiting - in_turn
    skipped = sum(needs_turn(record, rollout, members[name]) for name in left_out)
    states = Counter(waiting=len(waiting), in_progress=len(in_turn), skipped=skipped)
    return states + Counter(done=len(rollout_names(snapshot)) - states.total())


def _member_progress(
    record: FormedRecord, rollout: Rollout, member: Member, waiting: Collection[str]
) -> MemberProgress:
    """Return the row of one member. `waiting` names the members that are still pending."""
    turn, progress = rollout.turn_of(member.id), member.turn_progress
    if turn is not None:
        return MemberProgress(member, "in_progress", turn_progress(member, turn))
    if member.id in waiting:
        return MemberProgress(member, "waiting", _preparation(rollout, member))
    if needs_turn(record, rollout, member):
        return MemberProgress(member, "skipped", _failure(rollout, member))
    in_this_rollout = progress is not None and parse_id(progress.turn) > parse_id(rollout.id)
    return MemberProgress(member, "done", progress if in_this_rollout else None)


def _failure(rollout: Rollout, member: Member) -> TurnProgress | None:
    """Return the failed preparation for which this rollout has skipped a member; or None."""
    last = member.preparation
    if member.id not in rollout.failed or last is None or last.state is not TurnState.FAILED:
        return None
    return last if parse_id(last.turn) > parse_id(rollout.id) else None


def _preparation(rollout: Rollout, member: Member) -> TurnProgress | None:
    """Return how far a member is in getting the release ready; None if it has not begun."""
    turn = rollout.preparation_of(member.id)
    if turn is None:
        return member.preparation if member.prepares and has_prepared(rollout, member) else None
    begun = TurnProgress(turn.id, turn.version, member.installed, TurnStep.PREPARE)
    progress = turn_progress(member, turn)
    return progress if progress is not None and progress.attempt >= turn.attempt else begun


def outcome(end: EndedRollout) -> RolloutOutcome:
    """Return how a rollout ended."""
    match end.phase:
        case RolloutPhase.ABORTED:
            return RolloutOutcome.ABORTED
        case RolloutPhase.ROLLING_BACK:
            return RolloutOutcome.ROLLED_BACK
        case RolloutPhase.PREPARING | RolloutPhase.RUNNING | RolloutPhase.PROBATION:
            only_prepared = end.kind is RolloutKind.PREPARATION
            return RolloutOutcome.PREPARED if only_prepared else RolloutOutcome.DONE
