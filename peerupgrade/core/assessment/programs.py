"""Says to which programs the generated names on a screen belong."""

from __future__ import annotations

import re
from collections.abc import Iterable

from peerupgrade.core.assessment.concerns import Concern
from peerupgrade.core.assessment.seen import Note, SeenMember
from peerupgrade.core.model.names import names_in_prose


def program_notes(
    members: Iterable[SeenMember], blockers: Iterable[Concern], warnings: Iterable[Note]
) -> tuple[Note, ...]:
    """Return one note for each program, with those of its members that the texts name."""
    texts = [text for one in blockers for text in (*one.subjects, one.evidence)]
    texts += [note.text for note in warnings]
    named = {word.rstrip(".:") for text in texts for word in re.split(r"[\s,;()]+", text)}
    names: dict[str, list[str]] = {}
    for member in members:
        if member.program and member.name in named:
            names.setdefault(member.program, []).append(member.name)
    return tuple(
        Note("program", f"{program} runs as {names_in_prose(names[program])}")
        for program in sorted(names)
    )
