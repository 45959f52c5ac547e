"""Events about other nodes, for operators and logs."""

from __future__ import annotations

from typing import assert_never

from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.messages.packets import Condition, Heartbeat
from peerupgrade.core.model.events import EventName


def node_events(before: Heartbeat | None, after: Heartbeat) -> list[Emit]:
    """Return the log events for news about another node; `before` is None if it was unknown."""
    name, installed = after.id, f"installed {after.installed}"
    if before is None:
        sentence = f"This node has discovered {name}, which has {after.installed} installed."
        return [Emit(EventName.NODE_JOINED, f"{name}, {installed}", sentence)]
    has_restarted = after.incarnation != before.incarnation
    if has_restarted and after.condition is Condition.ALIVE:
        sentence = f"{name} was started again, and has {after.installed} installed."
        return [Emit(EventName.NODE_RESTARTED, f"{name}, {installed}", sentence)]
    changed = [] if after.condition is before.condition else [_condition_event(after)]
    return [*changed, *installed_events(before, after)]


def installed_events(before: Heartbeat, after: Heartbeat) -> list[Emit]:
    """Return a log event if a node's new state shows another installed version than its last."""
    if after.installed == before.installed:
        return []
    change = f"{after.id}: {after.installed}, was {before.installed}"
    sentence = f"{after.id} now has {after.installed} installed, instead of {before.installed}."
    return [Emit(EventName.NODE_INSTALLED, change, sentence)]


def _condition_event(after: Heartbeat) -> Emit:
    name, by = after.id, after.reported_by
    match after.condition:
        case Condition.SUSPECT:
            sentence = f"{name} has not answered the gossip of {by}."
            return Emit(EventName.NODE_SUSPECTED, f"{name} does not answer {by}", sentence)
        case Condition.FAILED:
            sentence = f"{name} is unreachable by gossip, and has not answered {by} for a while."
            return Emit(EventName.NODE_FAILED, f"{name} is unreachable, says {by}", sentence)
        case Condition.LEFT:
            # A node says goodbye whenever it stops. Only the store knows whether it stays a member.
            sentence = f"{name} is no longer a member." if by else f"{name} has stopped."
            return Emit(EventName.NODE_LEFT, name, sentence)
        case Condition.ALIVE:
            return Emit(EventName.NODE_RECOVERED, name, f"{name} answers again.")
        case _:
            assert_never(after.condition)
