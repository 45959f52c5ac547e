"""The words that screens show in place of the exact names in responses."""

from __future__ import annotations

import re
from collections.abc import Mapping

from peerupgrade.core.assessment.member_states import MemberState, shown_state
from peerupgrade.core.model.member import rollout_of
from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy
from peerupgrade.core.model.step_names import shown_step
from peerupgrade.core.reasons import every_code, member_reasons

ON_UNHEALTHY: Mapping[str, str] = {
    OnUnhealthy.PAUSE: "pause if an upgraded node becomes unhealthy",
    OnUnhealthy.NODE: "roll back a node that becomes unhealthy",
    OnUnhealthy.ALL: "roll back all nodes if an upgraded one becomes unhealthy",
}
_ROLLOUT_ID = re.compile(r"\d+\.\d+")


def shown_author(by: str) -> str:
    """Name the author of a change or the owner of a slot. A rollout's id looks like a version."""
    return "the rollout" if _ROLLOUT_ID.fullmatch(rollout_of(by)) else by


def release_text(owner: str, released: int) -> str:
    """Say what a request to end the holds of `owner` has done."""
    if not released:
        return f"nothing was released, because {owner} has no hold"
    return "the hold is released" if released == 1 else f"{released} holds are released"


def shown_code(code: str) -> str:
    """Return the name of a blocker on screens, which have one word for a dead node."""
    return shown_state(MemberState.FAILED) if code == member_reasons.unresponsive.code else code


def vocabulary() -> dict[str, Mapping[str, str]]:
    """Return the words for every step, state, blocker and reaction, for the live page."""
    return {
        "steps": {step: shown_step(step) for step in TurnStep},
        "states": {state: shown_state(state) for state in MemberState},
        "codes": {code: shown_code(code) for code in map(str, every_code())},
        "on_unhealthy": ON_UNHEALTHY,
    }
