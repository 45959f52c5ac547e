"""Reduces the live page's updates to what a viewer without a token may see.

Any note, reason or evidence may quote what a program has printed. So the fields that are shown are
listed here, and a new field is withheld until it is added.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import asdict, replace

from peerupgrade.api.structs.board import Headline
from peerupgrade.core.assessment.values import State

WITHHELD = "(shown only with a token)"
# Fields whose texts are names, versions, or words of peerupgrade itself.
_SHOWN = frozenset(
    (
        *("name", "answered_by", "gone", "master", "subject", "subjects", "node", "zone", "by"),
        *("address", "loopback", "id", "task", "budget", "skipped", "failed"),
        *("acting", "raising_to", "provisional", "data", "lowest_supported", "installed"),
        *("operating", "version", "before", "rollback_to"),
        *("state", "membership", "policy", "step", "step_state", "phase", "outcome", "code"),
        *("level", "act", "actions", "on_unhealthy"),
    )
)


def outline(value: object, field: str = "") -> object:
    """Return a response, or the value of its `field`, with `WITHHELD` in place of free text."""
    match value:
        case Headline():  # its words go on with the evidence
            is_well = value.verdict is State.WELL
            words = "All is well" if is_well else value.verdict.replace("_", " ").capitalize()
            return replace(value, text=words, shown_text=words)
        case Struct():
            return {name: outline(item, name) for name, item in asdict(value).items()}
        case Mapping():
            return {key: outline(item, field) for key, item in value.items()}
        case tuple() | list():
            return [outline(item, field) for item in value]
        case str() if value and field not in _SHOWN:
            return WITHHELD
        case _:
            return value
