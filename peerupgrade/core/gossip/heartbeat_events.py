"""Events about other nodes, for operators and logs."""

from __future__ import annotations

from typing import assert_never

from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.messages.packets import Condition, Heartbeat
from peerupgrade.core.model.events import EventName


def node_events(before: Heartbeat | None, after: Heartbeat) -> list[Emit]:
    """Return the events between two heartbeats of a node; `before`: None if it was unknown."""
    name, installed = after.id, f"installed {after.installed}"
    if before is None:
        return [Emit(EventName.NODE_JOINED, f"{name}, {installed}")]
    has_restarted = after.incarnation != before.incarnation
    if has_restarted and after.condition is Condition.ALIVE:
        return [Emit(EventName.NODE_RESTARTED, f"{name}, {installed}")]
    changed = [] if after.condition is before.condition else [_condition_event(after)]
    return [*changed, *installed_events(before, after)]


def installed_events(before: Heartbeat, after: Heartbeat) -> list[Emit]:
    """Return an event if another version was installed on the node."""
    if after.installed == before.installed:
        return []
    change = f"{after.id}: {after.installed}, was {before.installed}"
    return [Emit(EventName.NODE_INSTALLED, change)]


def _condition_event(after: Heartbeat) -> Emit:
    match after.condition:
        case Condition.SUSPECT:
            return Emit(EventName.NODE_SUSPECTED, f"{after.id} does not answer {after.reported_by}")
        case Condition.FAILED:
            return Emit(
                EventName.NODE_FAILED, f"{after.id} is unreachable, says {after.reported_by}"
            )
        case Condition.LEFT:
            return Emit(EventName.NODE_LEFT, after.id)
        case Condition.ALIVE:
            return Emit(EventName.NODE_RECOVERED, after.id)
        case _:
            assert_never(after.condition)
