"""Moves the waits in the cluster record after a step of the store's clock (R95, R96).

`core/model/store_clock.py` explains both directions. Freezes and maintenance windows are dates, so
they stay where they are.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TypeAlias, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.model.holders import holds_of, with_changed_holds
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.record import Bake, ClusterRecord
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.store_clock import STEP_MS, ForwardStep
from peerupgrade.core.raising.anonymous_wait import witnesses_heard_at_ms

_Move: TypeAlias = Callable[[int], int]
_Part = TypeVar("_Part", bound="Struct | None")


def is_due(step: ForwardStep, record: ClusterRecord, now_ms: int) -> bool:
    """True if no master has moved the waits for this step of the clock yet.

    Every node notices a step by itself, so a new master may know of a step that its predecessor has
    already handled.
    """
    # `stepped_at_ms` is when the waits were last moved. It may be above `after_ms` because of an
    # earlier step, if the clock has gone back since. So only a time from after this step counts.
    is_new = record.stepped_at_ms <= step.after_ms + step.least_ms
    # Without `is_new`, the master would move the waits again in every decision.
    return is_new and step.after_ms + STEP_MS < now_ms  # mutant: R96 once


def after_step_forward(snapshot: Snapshot, step: ForwardStep, now_ms: int) -> ClusterRecord:
    """Return the record in which the time that the clock has skipped counts for no wait."""

    def move(at_ms: int) -> int:
        return min(at_ms + step.size_ms, now_ms) if at_ms else 0

    record = snapshot.record
    assert record is not None
    rollout = record.rollout
    if rollout is not None and (rollout.turn_ended_at_ms or rollout.strategy.bake_ms):
        # A rollout's waits also count from the latest start or crash of a member. Only the store
        # could move those times, so the latest one is copied into the rollout, where the master can
        # move it.
        others_ms = [member.joined_at_ms for member in snapshot.members.values()]
        others_ms += [crash.at_ms for crash in snapshot.crashes]
        began_ms = max(rollout.turn_ended_at_ms, rollout.started_at_ms, *others_ms)
        record = replace(record, rollout=replace(rollout, turn_ended_at_ms=began_ms))
    # The time of the floor is moved only while an anonymous store's wait counts from it. Otherwise
    # it must stay, because it tells the hooks of this raise from those of earlier attempts.
    if witnesses_heard_at_ms(snapshot) > step.after_ms:
        record = _moved(record, move, "floor_at_ms")
    return replace(_with_moved_waits(record, move), stepped_at_ms=now_ms)


def after_step_back(record: ClusterRecord, now_ms: int) -> ClusterRecord | None:
    """Return the record without times in the future; None if it has none."""
    # Small differences are no step, because a master's estimate of the store's clock may run ahead.
    if max(_beginnings_ms(record)) <= now_ms + STEP_MS:
        return None

    def move(at_ms: int) -> int:
        return min(at_ms, now_ms)

    rollout = _moved(record.rollout, move, "started_at_ms")
    record = replace(
        _moved(record, move, "floor_at_ms", "raised_at_ms", "stepped_at_ms"),
        rollout=rollout and replace(rollout, pause=_moved(rollout.pause, move, "at_ms")),
        pause=_moved(record.pause, move, "at_ms"),
        upgrade=_moved(record.upgrade, move, "started_at_ms"),
        schema_bakes=tuple(_moved(bake, move, "ended_at_ms") for bake in record.schema_bakes),
        migration_notes=tuple(_moved(note, move, "at_ms") for note in record.migration_notes),
        before_notes=tuple(_moved(note, move, "at_ms") for note in record.before_notes),
    )
    return _with_moved_waits(record, move)


def _beginnings_ms(record: ClusterRecord) -> Iterator[int]:
    yield from (record.floor_at_ms, record.raised_at_ms, record.stepped_at_ms)
    yield from (wait.began_at_ms for wait in (record.level_bake, record.probation) if wait)
    yield from (began_ms for _, began_ms in (record.bake.starts if record.bake else ()))
    yield record.bake_watch.at_ms if record.bake_watch else 0
    yield from (bake.renewed_at_ms for bake in record.schema_bakes)
    yield from (note.at_ms for note in record.vanished)
    yield from (hold.at_ms for hold in (*holds_of(record), record.pause) if hold)
    if (rollout := record.rollout) is not None:
        yield from (rollout.started_at_ms, rollout.turn_ended_at_ms)
        yield from (order.at_ms for order in (rollout.pause, *rollout.turns[-1:]) if order)


def _with_moved_waits(record: ClusterRecord, move: _Move) -> ClusterRecord:
    times = ("began_at_ms", "renewed_at_ms")
    return replace(
        with_changed_holds(record, lambda hold: _moved_hold(hold, move)),
        rollout=record.rollout and _moved_rollout(record.rollout, move),
        probation=_moved(record.probation, move, "began_at_ms"),
        bake=record.bake and _moved_bake(record.bake, move),
        bake_watch=_moved(record.bake_watch, move, "at_ms"),
        level_bake=_moved(record.level_bake, move, "began_at_ms"),
        schema_bakes=tuple(_moved(bake, move, *times) for bake in record.schema_bakes),
        vanished=tuple(_moved(note, move, "at_ms") for note in record.vanished),
    )


def _moved(part: _Part, move: _Move, *names: str) -> _Part:
    """Return a part of the record with `move` applied to the times in the named fields."""
    if part is None:
        return part
    return replace(part, **{name: move(getattr(part, name)) for name in names})


def _moved_hold(hold: Hold, move: _Move) -> Hold:
    by_ms = move(hold.at_ms) - hold.at_ms
    return replace(hold, at_ms=hold.at_ms + by_ms, until_ms=hold.until_ms and hold.until_ms + by_ms)


def _moved_bake(bake: Bake, move: _Move) -> Bake:
    began_ms = move(bake.began_at_ms)
    return replace(
        bake,
        began_at_ms=began_ms,
        ends_at_ms=began_ms + bake.ends_at_ms - bake.began_at_ms,
        later=tuple((version, move(at_ms)) for version, at_ms in bake.later),
    )


def _moved_rollout(rollout: Rollout, move: _Move) -> Rollout:
    return replace(
        _moved(rollout, move, "turn_ended_at_ms"),
        turns=tuple(_moved(turn, move, "at_ms") for turn in rollout.turns),
        preparing=tuple(_moved(turn, move, "at_ms") for turn in rollout.preparing),
    )
