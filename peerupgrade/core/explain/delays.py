"""What a blocker means for the progress of a rollout, for commands that have it from a response."""

from __future__ import annotations

from typing import Protocol

from peerupgrade.core.reasons import every_code
from peerupgrade.core.reasons.cluster_reasons import hold
from peerupgrade.core.reasons.codes import Trait
from peerupgrade.core.reasons.data_reasons import converting
from peerupgrade.core.reasons.member_reasons import expected_back

_FAILURES = frozenset(code for code in every_code() if code.has(Trait.FAILURE))


class Reported(Protocol):
    """The fields of a blocker in a response that these functions read."""

    @property
    def code(self) -> str: ...  # noqa: D102

    @property
    def in_progress(self) -> bool: ...  # noqa: D102

    @property
    def until_ms(self) -> int | None: ...  # noqa: D102


def is_failure(blocker: Reported) -> bool:
    """True if a step or the program has failed on the blocker's node."""
    return blocker.code in _FAILURES and not blocker.in_progress


def is_delay(blocker: Reported, *, needs_raise: bool) -> bool:
    """True if a blocker keeps the rollout waiting, rather than being a part of its work.

    `needs_raise` says that the rollout cannot end before the acting version has risen.
    """
    if blocker.code == hold.code:
        return needs_raise
    return not blocker.in_progress or blocker.code == expected_back.code


def is_work_between_turns(blocker: Reported, *, converts_back: bool) -> bool:
    """True if a blocker says what a rollout does while no node is busy, such as a soak time."""
    if converts_back:
        return blocker.code == converting.code
    return blocker.in_progress and bool(blocker.until_ms)
