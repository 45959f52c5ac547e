"""Says what nothing has checked, so that "All is well" claims no more than was seen.

A node that is embedded in its program is evidence of itself. An agent is not: it keeps reporting
the installed release while its program is stopped, or still runs the code from before a reload.
Most such gaps stop an upgrade (R101). This module names those that remain, such as that of an agent
which neither restarts nor probes its program.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from peerupgrade.core.assessment.facts import Standing
from peerupgrade.core.assessment.member_states import MemberState
from peerupgrade.core.assessment.values import Note
from peerupgrade.core.explain.several_nodes import VARIANTS_MAX
from peerupgrade.core.model.evidence import ReleaseEvidence, release_evidence
from peerupgrade.core.model.member import HealthState
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.reasons.evidence_reasons import AVOID_REDIRECT

NOT_CHECKED = "not checked"
_NODES = "\0"  # stands for the names of the nodes until equal notes have been merged
_WORKS = f"whether the program works on {_NODES}"
_RELEASE = f"which release runs on {_NODES}"


def unchecked_of(members: Iterable[Standing]) -> tuple[Note, ...]:
    """Return one note for each gap in the evidence, with all the members that have it."""
    return _merged((one.name, gap) for one in members for gap in _gaps(one))


def _gaps(one: Standing) -> Iterator[Note]:
    member, health = one.member, one.member.health
    if release_evidence(member) is ReleaseEvidence.NOT_CHECKED:
        if health is None:
            yield Note(NOT_CHECKED, _WORKS, "set health_url, health_command or run")
        yield Note(NOT_CHECKED, _RELEASE, "set version_url or version_command")
    if health is None:
        return
    for answer in health.answers:
        # A version in the header of a redirect is all that a version probe is asked for.
        if answer.proves_nothing and answer.setting != "version_url":
            yield Note(
                NOT_CHECKED,
                f"{_WORKS}, because {answer.setting} misses its page and gets {answer.text}",
                AVOID_REDIRECT,
            )
    is_in_service = one.state == MemberState.SERVING and not one.has_slot
    if is_in_service and health.state == HealthState.UNKNOWN:
        yield Note(NOT_CHECKED, f"{_WORKS}, whose health is not known yet", "ask again in a moment")


def probe_notes(members: Iterable[Standing], *, are_healthy: bool) -> tuple[Note, ...]:
    """Say what the probes have last received, on the healthy members or on all others."""
    return _merged(
        (one.name, Note(answer.setting, f"on {_NODES}, it has last received {answer.text}"))
        for one in members
        if one.member.health is not None and _is_healthy(one) == are_healthy
        for answer in one.member.health.answers
    )


def _is_healthy(one: Standing) -> bool:
    """False for a silent member, too, because its last report says nothing about the present."""
    health = one.member.health
    is_passing = health is not None and health.state == HealthState.HEALTHY and not health.note
    return is_passing and one.state == MemberState.SERVING


def _merged(notes: Iterable[tuple[str, Note]]) -> tuple[Note, ...]:
    """Merge the equal notes of different members, and insert the members' names.

    An answer may differ on each of a thousand hosts, so only the first few of each kind are quoted.
    """
    kinds: dict[tuple[str, str], dict[str, list[str]]] = {}
    for name, note in notes:
        kinds.setdefault((note.subject, note.hint), {}).setdefault(note.text, []).append(name)
    merged = []
    for (subject, hint), names_by_text in kinds.items():
        texts = [
            text.replace(_NODES, names_in_prose(names), 1) for text, names in names_by_text.items()
        ]
        if others := [name for names in [*names_by_text.values()][VARIANTS_MAX:] for name in names]:
            texts[VARIANTS_MAX - 1] += f"; {names_in_prose(others)} got other answers"
        merged += [Note(subject, text, hint) for text in texts[:VARIANTS_MAX]]
    return tuple(merged)
