"""Reads the assessment in a response. A node with 0.6.0 makes none, so its state is not known."""

from __future__ import annotations

from collections.abc import Iterable

from peerupgrade.api.structs.status import Assessment, Blocker, Concern, Why
from peerupgrade.api.structs.upgrade import Upgrade
from peerupgrade.core.assessment import values
from peerupgrade.core.assessment.concerns import find_concerns

_NOT_KNOWN = "The state is not known, because the node has peerupgrade 0.6.0; add --store URL"


def assessment_of(response: Upgrade | Why) -> Assessment:
    """Return the node's assessment; without one, no verdict, but all else that the node says."""
    if response.assessment is not None:
        return response.assessment
    warnings = response.warnings if isinstance(response, Why) else ()
    return Assessment.of(
        values.Assessment(
            values.Verdict(values.State.UNKNOWN, _NOT_KNOWN, _NOT_KNOWN),
            find_concerns(response.blockers or ()),
            tuple(values.Note(one.subject, one.text, one.hint) for one in warnings),
            tuple(values.Note(one.subject, one.text, one.hint) for one in response.unchecked),
        )
    )


def concerns_of(blockers: Iterable[Blocker]) -> tuple[Concern, ...]:
    """Group blockers other than those of an assessment, such as the expected ones of a plan."""
    return tuple(map(Concern.of, find_concerns(blockers)))
