"""The states of a member in responses, and their names on screens."""

from __future__ import annotations

from enum import StrEnum


class MemberState(StrEnum):
    """The values of `Member.state`, which combines a member's `Service` with its liveness.

    The field itself is text, because a newer node may answer with a state that is not listed here.
    """

    FAILED = "failed"
    SUSPECTED = "suspected"
    STANDBY = "standby"
    AWAY = "away"
    UNHEALTHY = "unhealthy"
    DRAINED = "drained"
    SERVING = "serving"


def shown_state(state: str) -> str:
    """Return the word for a member's state on screens, where only steps are said to fail."""
    return "unreachable" if state == MemberState.FAILED else state
