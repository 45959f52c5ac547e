"""Events that every node reports when it applies a new record."""

from __future__ import annotations

from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.record import ClusterRecord


def record_events(before: ClusterRecord | None, after: ClusterRecord | None) -> list[Emit]:
    """Return the events between two records that a node has applied in succession."""
    if after is None or before is None or after.order <= before.order:
        return []
    events = []
    if after.master != before.master:
        events.append(Emit(EventName.NEW_MASTER, f"{after.master}, epoch {after.epoch}"))
    if after.upgrade is not None and before.upgrade is None:
        events.append(Emit(EventName.UPGRADE_BEGAN, f"from {after.upgrade.before}"))
    if after.hold != before.hold:
        hold = after.hold
        events.append(
            Emit(EventName.HELD, f"by {hold.by}: {hold.reason}")
            if hold
            else Emit(EventName.RELEASED, "")
        )
    if after.floor != before.floor and after.is_raising:
        events.append(Emit(EventName.FLOOR, f"{after.floor}: older nodes are no longer admitted"))
    if (after.probation is None) != (before.probation is None) and after.acting == before.acting:
        events.append(
            Emit(EventName.PROBATION, f"the provisional behaviour of {after.probation.version}")
            if after.probation is not None
            else Emit(EventName.PROBATION_WITHDRAWN, "the provisional behaviour ends")
        )
    if after.acting != before.acting:
        events.append(Emit(EventName.ACTING, f"{after.acting}, was {before.acting}"))
    if after.is_settled and not before.is_settled:
        events.append(Emit(EventName.SETTLED, f"every member operates at {after.acting}"))
    if after.verification != before.verification:
        events.append(
            Emit(EventName.VERIFIED, "the store was compared with the members' persisted state")
        )
    done = after.completion
    if done is not None and done != before.completion:
        events.append(Emit(EventName.COMPLETED, f"{done.version} after {done.duration_s:.1f} s"))
    return events
