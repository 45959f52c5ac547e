"""Judges a cluster once, for every screen and for every command that waits.

Theory of operation: if each command drew its own conclusions from its own part of the facts, one
would say "ok" beside what another knows to be broken. So `assess` takes all that a node has told,
and the commands only choose the layout. The result has four parts:

    verdict     Is an operator needed? (`verdict.py`)
    blockers    What does the upgrade wait for? (`concerns.py`)
    warnings    What else is wrong, or in doubt? (`troubles.py`)
    unchecked   What would the verdict not notice, because nothing looks at it? (`unchecked.py`)

With a goal, it also says how the rollout that a command follows has ended (`outcome.py`).
"""

from __future__ import annotations

from msgspec import Struct

from peerupgrade.core.assessment.concerns import Concern, find_concerns, shown_concerns
from peerupgrade.core.assessment.outcome import Goal, Outcome, outcome_of
from peerupgrade.core.assessment.programs import program_notes
from peerupgrade.core.assessment.seen import Note, Seen
from peerupgrade.core.assessment.troubles import troubles_of
from peerupgrade.core.assessment.unchecked import probe_notes, unchecked_of
from peerupgrade.core.assessment.verdict import ClusterVerdict, verdict_of


class Assessment(Struct, frozen=True):
    """What every screen says about a cluster.

    Attributes:
        blockers: Why the upgrade has not finished, grouped across nodes, the most urgent first.
        is_finished: Whether it is known that there are no blockers.
        warnings: What is wrong or in doubt, but is no blocker.
        unchecked: What nothing has checked. Each text follows the words "not checked".
        risks: The safeguards that the running or planned rollout lacks.
        probes: What the probes of healthy programs have last received.
        failed_probes: The same for the other programs.
        outcome: How the rollout of the goal has ended; None if that is open, or without a goal.
        programs: The programs of the members with generated names that blockers and warnings name.
    """

    verdict: ClusterVerdict
    blockers: tuple[Concern, ...]
    is_finished: bool
    warnings: tuple[Note, ...]
    unchecked: tuple[Note, ...]
    risks: tuple[str, ...]
    probes: tuple[Note, ...]
    failed_probes: tuple[Note, ...]
    outcome: Outcome | None
    programs: tuple[Note, ...] = ()

    @property
    def concerns(self) -> tuple[Concern, ...]:
        """The blockers for a screen that also shows the progress of the rollout."""
        return shown_concerns(self.blockers)

    @property
    def problems(self) -> tuple[Note, ...]:
        """The warnings, after the blockers that are faults; for screens that list no blockers."""
        faults = (
            Note(" ".join(one.subjects[:1]) or "cluster", one.evidence, one.remedy)
            for one in self.concerns
            if one.is_fault
        )
        return (*faults, *self.warnings)


def assess(seen: Seen, goal: Goal | None = None) -> Assessment:
    """Return the verdict on a cluster, its blockers and warnings, and what nothing has checked."""
    blockers = find_concerns(seen.blockers or ())
    warnings, unchecked = troubles_of(seen, blockers), unchecked_of(seen.current_members)
    verdict = verdict_of(seen, blockers, warnings, has_unchecked=bool(unchecked))
    return Assessment(
        verdict=verdict,
        blockers=blockers,
        is_finished=seen.blockers == (),
        warnings=warnings,
        unchecked=unchecked,
        risks=seen.warnings,
        probes=probe_notes(seen, are_healthy=True),
        failed_probes=probe_notes(seen, are_healthy=False),
        outcome=None if goal is None else outcome_of(goal, seen, verdict, blockers),
        programs=program_notes(seen.current_members, blockers, warnings),
    )
