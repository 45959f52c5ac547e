"""Says to which programs the generated names on a screen belong."""

from __future__ import annotations

import re
from collections.abc import Iterable

from peerupgrade.core.assessment.concerns import Concern
from peerupgrade.core.assessment.values import Note
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.names import names_in_prose


def program_notes(
    members: Iterable[Member], blockers: Iterable[Concern], warnings: Iterable[Note]
) -> tuple[Note, ...]:
    """Return one note for each program, with those of its members that the texts name."""
    texts = [text for one in blockers for text in (*one.subjects, one.evidence)]
    texts += [note.text for note in warnings]
    named = {word.rstrip(".:") for text in texts for word in re.split(r"[\s,;()]+", text)}
    names: dict[str, list[str]] = {}
    for member in members:
        if member.process.program and member.id in named:
            names.setdefault(member.process.program, []).append(member.id)
    return tuple(
        Note("program", f"{program} runs as {names_in_prose(names[program])}")
        for program in sorted(names)
    )
