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
    STARTED = "started"  # the agent has started the program, or has seen it start
    NOT_CHECKED = "not checked"


def release_evidence(member: Member) -> ReleaseEvidence:
    """Return how the release of a member's program is known."""
    if member.has_own_program:
        return ReleaseEvidence.EMBEDDED
    if member.asks_version:
        return ReleaseEvidence.ASKED
    start = member.process.last_start
    sees_starts = member.starts_program or (start is not None and start.has_port)
    is_known = sees_starts and not may_run_earlier_release(member)
    return ReleaseEvidence.STARTED if is_known else ReleaseEvidence.NOT_CHECKED


def may_run_earlier_release(member: Member) -> bool:
    """True if the agent has not seen its program start since the installed release came."""
    start = member.process.last_start
    return start is not None and start.release != member.installed.text


def sees_only_redirects(member: Member) -> bool:
    """True if nothing but probes could judge a restarted program, and none of them reaches it."""
    answers = member.health.answers if member.health is not None else ()
    return member.relies_on_probes and bool(answers) and all(one.proves_nothing for one in answers)
