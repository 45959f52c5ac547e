"""The states of a member in responses, and their names on screens."""

from __future__ import annotations

from enum import StrEnum

from peerupgrade.core.liveness.conditions import MemberCondition


class MemberState(StrEnum):
    """The values of `Member.state`, each of which stands for some of the `MemberCondition`s.

    The field itself is text, because a newer node may answer with a state that is not listed here.
    """

    FAILED = "failed"
    SUSPECTED = "suspected"
    STANDBY = "standby"
    AWAY = "away"
    UNHEALTHY = "unhealthy"
    DRAINED = "drained"
    SERVING = "serving"


_STATES = {
    MemberCondition.DOWN: MemberState.FAILED,
    MemberCondition.SUSPECTED: MemberState.SUSPECTED,
    MemberCondition.AWAY: MemberState.AWAY,
    MemberCondition.STANDBY: MemberState.STANDBY,
    MemberCondition.UNHEALTHY: MemberState.UNHEALTHY,
    MemberCondition.DRAINED: MemberState.DRAINED,
    MemberCondition.FAILING: MemberState.UNHEALTHY,
}


def state_of(condition: MemberCondition) -> str:
    """Return the state of a member in responses."""
    return _STATES.get(condition, MemberState.SERVING).value


def shown_state(state: str) -> str:
    """Return the word for a member's state on screens, where only steps are said to fail."""
    return "unreachable" if state == MemberState.FAILED else state
