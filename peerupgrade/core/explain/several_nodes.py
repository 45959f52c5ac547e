"""Words one blocker for all the nodes that have it.

A blocker brings its remedies as values, and usually the plural of its evidence. Without a plural,
the evidence of the first node is shown, and the other names follow it.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import zip_longest
from typing import Protocol

from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.ways import Ways, in_words

VARIANTS_MAX = 5  # with more different texts, all blockers of one kind are combined anyway
_SECONDS = re.compile(r"\b(\d+) s\b")  # nodes that fail together differ by a second or two


class Worded(Protocol):
    """A blocker, of the core or from a response."""

    @property
    def subject(self) -> str: ...  # noqa: D102
    @property
    def evidence(self) -> str: ...  # noqa: D102
    @property
    def plural(self) -> str: ...  # noqa: D102
    @property
    def remedy(self) -> str: ...  # noqa: D102
    @property
    def ways(self) -> Ways: ...  # noqa: D102


def grouping_key(blocker: Worded) -> str:
    """Return a text that is equal for blockers which differ only in their node and its times."""
    name, text = blocker.subject, _SECONDS.sub("", blocker.plural or blocker.evidence)
    text += f"\n{blocker.remedy}"
    return re.sub(rf"(?<![\w-]){re.escape(name)}(?![\w-])", "\0", text) if name else text


def shared_words(group: Sequence[Worded], *, are_equal: bool) -> tuple[str, str]:
    """Return one evidence and one remedy. `are_equal` says that all have one `grouping_key`."""
    first, names = group[0], tuple(one.subject for one in group if one.subject)
    others, remedy = names_in_prose(names[1:]), first.remedy
    if not others:
        return first.evidence, remedy
    if not are_equal:
        similar = f"similar blockers hold for {others} (peerupgrade why -o json lists each)"
        return f"{first.evidence}; {similar}", remedy
    remedy = in_words(way.on(names, first.subject) for way in first.ways)
    evidence = _with_ranges([one.plural or one.evidence for one in group])
    if first.plural:
        return evidence.replace("{nodes}", names_in_prose(names), 1), remedy
    return f"{evidence}; the same holds for {others}", remedy


def _with_ranges(texts: Sequence[str]) -> str:
    """Return the first text, with each time replaced by its range in all the texts."""
    columns = zip_longest(*(_SECONDS.findall(text) for text in texts))

    def widen(found: re.Match[str]) -> str:
        seconds = [int(time) for time in next(columns) if time]
        least, most = min(seconds), max(seconds)
        return found[0] if least == most else f"{least} to {most} s"

    return _SECONDS.sub(widen, texts[0])
