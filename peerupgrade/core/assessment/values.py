"""The results of the assessment.

They are apart from its rules, so that a command which only shows them need not load those.
"""

from __future__ import annotations

from enum import StrEnum

from msgspec import Struct

from peerupgrade.core.assessment.concerns import Concern, shown_concerns

# The subjects of warnings that screens treat apart.
MEMBERS, NOTIFICATIONS = "members", "notifications"


class State(StrEnum):
    """Whether an operator must act. The values appear in responses and in a metric."""

    WELL = "well"  # no upgrade is unfinished, and no member is known to be down
    IN_PROGRESS = "in_progress"  # waiting suffices, and no program is known to fail (R81)
    WAITING = "waiting"  # nothing is broken, but the upgrade needs an operator to go on
    STOPPED = "stopped"  # an abort or a rollback has left the upgrade unfinished
    DEGRADED = "degraded"  # a program fails while the upgrade goes on or waits
    ACTION_NEEDED = "action_needed"
    UNKNOWN = "unknown"

    @classmethod
    def _missing_(cls, _value: object) -> State:
        return cls.UNKNOWN  # a newer node may answer with a further state

    @property
    def is_fine(self) -> bool:
        """True if the cluster is known to need nobody."""
        return self in (State.WELL, State.IN_PROGRESS)

    @property
    def is_broken(self) -> bool:
        """True if something has gone wrong, rather than waiting for a decision."""
        return self in (State.DEGRADED, State.ACTION_NEEDED)


class Verdict(Struct, frozen=True):
    """Whether an operator must act, and the line that says so. No rule reads its words.

    Attributes:
        text: The verdict with its evidence. Scripts read its first words, so these never change.
        brief: The verdict for screens that list the blockers below it.
        evidence: What keeps the cluster from being well; "" if it is, or if that is not known.
        stopped: Whether an aborted or rolled back rollout has left the upgrade unfinished, even if
            something more urgent decides the state.
    """

    state: State
    text: str
    brief: str
    evidence: str = ""
    stopped: bool = False


class Note(Struct, frozen=True):
    """A fact for operators about a `subject`, such as a node, with a `hint` on what to do."""

    subject: str
    text: str
    hint: str = ""


class Assessment(Struct, frozen=True):
    """What every screen says about a cluster.

    Attributes:
        blockers: Why the upgrade has not finished, grouped across nodes, the most urgent first.
        warnings: What is wrong or in doubt, but is no blocker.
        unchecked: What nothing has checked. Each text follows the words "not checked".
        programs: The programs of the members with generated names that blockers and warnings name.
    """

    verdict: Verdict
    blockers: tuple[Concern, ...] = ()
    warnings: tuple[Note, ...] = ()
    unchecked: tuple[Note, ...] = ()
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
