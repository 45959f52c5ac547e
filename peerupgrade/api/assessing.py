"""Gives the responses of a node to the assessment in the core."""

from __future__ import annotations

from collections.abc import Collection, Iterable

import msgspec
from msgspec.structs import replace

from peerupgrade.api.structs.members import Member
from peerupgrade.api.structs.status import Blocker, Finding, Why
from peerupgrade.api.structs.upgrade import Upgrade
from peerupgrade.base.wording.sentences import counted
from peerupgrade.core.assessment.assess import Assessment, assess
from peerupgrade.core.assessment.concerns import Concern, find_concerns
from peerupgrade.core.assessment.outcome import Goal
from peerupgrade.core.assessment.seen import Note, Seen, SeenBlocker, SeenMember

NOTIFICATIONS = "notifications"


def seen_in(
    upgrade: Upgrade, members: Iterable[Member] | None = None, why: Why | None = None
) -> Seen:
    """Return the facts in a node's responses. The blockers are those of `upgrade`."""
    seen = msgspec.convert(upgrade, Seen, from_attributes=True)
    if members is not None:
        seen = replace(seen, members=seen_members(members))
    return seen if why is None else replace(seen, findings=_findings_in(why))


def seen_members(members: Iterable[Member]) -> tuple[SeenMember, ...]:
    """Return the facts about the members in a response."""
    return msgspec.convert(tuple(members), tuple[SeenMember, ...], from_attributes=True)


def assess_answers(
    upgrade: Upgrade, members: Iterable[Member] | None, why: Why | None, goal: Goal | None = None
) -> Assessment:
    """Assess a cluster by a node's responses; None stands for one that was not asked for."""
    return assess(seen_in(upgrade, members, why), goal)


def concerns_of(blockers: Iterable[Blocker]) -> tuple[Concern, ...]:
    """Group blockers that are not the cluster's present ones, such as those of a plan."""
    seen = msgspec.convert(tuple(blockers), tuple[SeenBlocker, ...], from_attributes=True)
    return find_concerns(seen)


def as_findings(notes: Iterable[Note], level: str = "warning") -> tuple[Finding, ...]:
    """Convert notes of the assessment to their form in responses."""
    return tuple(Finding(level, note.subject, note.text, note.hint) for note in notes)


def doctor_findings(assessment: Assessment, known: Collection[Finding]) -> tuple[Finding, ...]:
    """Return the `known` findings of `doctor`, and after them those about the members.

    None of the latter is an error, because that would change the exit code of the command.
    """
    verdict = assessment.verdict
    summary = Finding("ok", "cluster", verdict.shown_text)
    if not verdict.is_well:
        summary = Finding("warning", "cluster", verdict.brief, "see peerupgrade why")
    told = {finding.text for finding in known}
    return (
        *known,
        summary,
        *as_findings(one for one in assessment.problems if one.text not in told),
        *as_findings(assessment.probes, "ok"),
        *as_findings((*assessment.failed_probes, *assessment.unchecked)),
    )


def _findings_in(why: Why) -> tuple[Note, ...]:
    notes = [Note(one.subject, one.text, one.hint) for one in why.warnings]
    if refused := why.refused_notifications:
        text = f"{counted(len(refused), 'notification')} could not be sent: {refused[-1]}"
        hint = "correct the receiver, then test it: peerupgrade notify"
        notes.append(Note(NOTIFICATIONS, text, hint))
    return tuple(notes)
