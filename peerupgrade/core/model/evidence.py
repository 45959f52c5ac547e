"""How the cluster knows which release a member's program runs.

A member reports the release that is installed. That need not be the release that serves: a reload
may load no new code, and an install step may write down a version that it has not installed.
"""

from __future__ import annotations

from enum import StrEnum

from peerupgrade.core.model.member import Member


class ReleaseEvidence(StrEnum):
    """What shows that a program runs the installed release. The values appear in responses."""

    EMBEDDED = "embedded"  # the node is inside the program
    ASKED = "asked"  # a version probe asks the program, which is unhealthy with a wrong answer
    NOT_CHECKED = "not checked"


def release_evidence(member: Member) -> ReleaseEvidence:
    """Return how the release of a member's program is known."""
    if member.has_own_program:
        return ReleaseEvidence.EMBEDDED
    return ReleaseEvidence.ASKED if member.asks_version else ReleaseEvidence.NOT_CHECKED
