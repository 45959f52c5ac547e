"""Compares what the cluster claims about its releases with the code that really serves (S82, S83).

Call these checks only when the cluster is at rest, because a probe needs time to notice a change.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping

from peerupgrade.core.assessment.values import Assessment
from peerupgrade.core.model.rollout import EndedRollout
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.versions import Version
from tests.sim.checks.judging import require


def admits_doubt(assessment: Assessment, name: str) -> bool:
    """True if the screens name a member as a problem, or say that it is not checked."""
    notes = (*assessment.warnings, *assessment.unchecked)
    named = any(name in one.subjects for one in assessment.blockers)
    return named or any(name in re.split(r"[ ,;]", note.text) for note in notes)


def check_claims(
    snapshot: Snapshot, assessment: Assessment, serving: Mapping[str, Version]
) -> None:
    """Check that no screen vouches for a member while other code than its installed release runs.

    `serving` has the release whose code really runs, for each host with a running program.
    """
    for name, member in snapshot.members.items():
        is_wrong = serving.get(name, member.installed) != member.installed
        if is_wrong and not admits_doubt(assessment, name):
            require(f"S82: {name} passes for {member.installed}, but runs {serving[name]}")


def check_rollback(
    end: EndedRollout, wrong: Collection[str], excused: Collection[str], probed: Collection[str]
) -> None:
    """Check that a rollback has left the newer code only where R76 accepts that.

    Args:
        end: The rollback.
        wrong: The hosts that have installed the newer code under the older version.
        excused: The hosts that were allowed to skip the prepare step without a version probe.
        probed: The hosts that have a version probe.
    """
    for name in wrong:
        problem = f"S83: the rollback has left the newer code on {name}"
        if name not in end.unprepared:
            require(f"{problem}, and does not say that it has skipped the prepare step there")
        # A version probe leads to a second attempt, unless an operator has ended the first.
        is_noticed = name in probed and (name in end.skipped or end.aborted)
        if not (name in excused or is_noticed):
            require(f"{problem}, which could have prepared")
