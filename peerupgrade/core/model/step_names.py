"""The steps of a node upgrade as operators know them."""

from __future__ import annotations

from peerupgrade.core.model.rollout import TurnStep

# Nobody configures these two, so they are shown as the end of the step before them.
_PART_OF: dict[str, str] = {TurnStep.LEAVE: TurnStep.DRAIN, TurnStep.RETURN: TurnStep.VERIFY}


def shown_step(step: str) -> str:
    """Return the name that people see for a step of a node upgrade.

    Two internal steps are shown as part of the step before them: `leave` (going out of service) as
    `drain`, and `return` (coming back) as `verify`. The field `step` in JSON and in the store keeps
    the exact name.
    """
    return _PART_OF.get(step, step)
