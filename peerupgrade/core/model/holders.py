"""Who holds the acting version. Only this module reads and writes the holds of the record (R97).

Theory of operation: each operator has holds of their own, and so have an abort and a downgrade.
The acting version is held until the last of them has ended.

The store enforces the single field `hold`. So that field has a summary, which lasts as long as any
hold does, and a list beside it has the holds themselves. A stored record may have the summary
alone, or a list that does not fit it. The summary is then the only hold, and those in the list
count as ended.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import inf
from typing import TypeVar

from msgspec.structs import replace

from peerupgrade.core.model.holds import Hold, HoldCause, HoldList, ordered_hold
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.versions import Version

_Record = TypeVar("_Record", bound=ClusterRecord)


def holds_of(record: ClusterRecord) -> tuple[Hold, ...]:
    """Return all that holds a raise or a contraction, oldest first.

    An expired hold counts until the master has ended it, because the store still enforces it.
    """
    if record.hold is None:
        return ()
    listed = record.hold_list
    return listed.holds if listed is not None and _fits(listed, record.hold) else (record.hold,)


def with_holds(record: _Record, holds: Iterable[Hold]) -> _Record:
    """Return the record with exactly these holds."""
    kept = tuple(holds)
    return replace(record, hold=_summary(kept), hold_list=HoldList(kept))


def with_own_hold(record: _Record, hold: Hold) -> _Record:
    """Return the record with a hold that the master sets, as after an abort or a downgrade.

    It replaces only an earlier hold with its cause, whose release is no longer the one in question.
    """
    others = (one for one in holds_of(record) if one.cause is not hold.cause)
    return with_holds(record, (*others, hold))


def without_holds(record: _Record, is_ended: Callable[[Hold], bool]) -> _Record:
    """Return the record without some of its holds."""
    return with_holds(record, (hold for hold in holds_of(record) if not is_ended(hold)))


def with_changed_holds(record: _Record, change: Callable[[Hold], Hold]) -> _Record:
    """Return the record with `change` applied to each of its holds, none of which ends."""
    changed = tuple(map(change, holds_of(record)))
    return with_holds(record, changed) if changed else record


def is_of_abort(hold: Hold) -> bool:
    """True for the hold that keeps the acting version from rising to a rejected release."""
    return hold.cause is HoldCause.ABORT


def is_of_downgrade(hold: Hold) -> bool:
    """True for the hold that keeps the acting version where a downgrade has lowered it to."""
    return hold.cause is HoldCause.DOWNGRADE


def held_release(record: ClusterRecord) -> Version | None:
    """Return the release that the hold of an abort is for; None if there is no such hold."""
    return next((hold.release for hold in holds_of(record) if is_of_abort(hold)), None)


def _summary(holds: tuple[Hold, ...]) -> Hold | None:
    """Return the one hold that makes the store refuse a raise while any of `holds` lasts."""
    if len(holds) < 2:
        return holds[0] if holds else None
    lasting = max(holds, key=lambda hold: (hold.until_ms or inf, not is_of_abort(hold)))
    # Without its list, the hold of an abort would end by itself, although a timed one may be left.
    # mutant: R97 summary
    if is_of_abort(lasting):
        reason = "a rollout was aborted, and there are other holds"
        return ordered_hold(lasting.by, reason, lasting.at_ms)
    return lasting


def _fits(listed: HoldList, stored: Hold) -> bool:
    """True if the summary has not changed since the list was written."""
    summary = _summary(listed.holds)
    return summary is not None and _mark(summary) == _mark(stored)


def _mark(hold: Hold) -> tuple[str, int, int]:
    return hold.by, hold.at_ms, hold.until_ms
