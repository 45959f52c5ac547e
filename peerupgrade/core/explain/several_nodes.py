"""Words one blocker for all the nodes that have it.

Blockers arrive as finished texts about one node each, possibly from another release. A text is put
into the plural only if it has one of a few plain forms. Any other text stays as it is, so that its
commands can be pasted and a program's output is not changed, and the other names follow it.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from peerupgrade.core.model.names import names_in_prose

_NAME = "\0"  # stands for the node in a text
_PLURAL_BEGINNINGS = {
    "\0 is away: it is a member that does not": "\0 are away: they are members that do not",
    "\0 has not confirmed that it operates": "\0 have not confirmed that they operate",
    "\0 is ": "\0 are ",
    "\0 has ": "\0 have ",
    "\0 does ": "\0 do ",
    "\0 supports ": "\0 support ",
    "\0 could ": "\0 could ",
    "the program of \0 is ": "the programs of \0 are ",
}
_EXCLUDE_ONE, _EXCLUDE_SOME = "exclude it if it is gone", "exclude any that are gone"
_AS_OBJECT = re.compile(r"[^:\0]*\b(on|start) \0( again| with |[:,;]|$)")
_STILL_SINGULAR = re.compile(r"\b(it|its|the node|peerupgrade|(and|but) \w+s)\b")


def without_name(name: str, *texts: str) -> str:
    """Join texts with a node's name masked, so that those of different nodes can be compared."""
    text = "\n".join(texts)
    return re.sub(rf"(?<![\w-]){re.escape(name)}(?![\w-])", _NAME, text) if name else text


def shared_evidence(evidence: str, names: Sequence[str], *, are_equal: bool) -> str:
    """Extend the evidence about the first node to the others, whose own may be only similar."""
    others = names_in_prose([name for name in names[1:] if name])
    if not others:
        return evidence
    if not are_equal:
        return (
            f"{evidence}; similar blockers hold for {others} (peerupgrade why -o json lists each)"
        )
    return _in_plural(evidence, names) or f"{evidence}; the same holds for {others}"


def shared_remedy(remedy: str, names: Sequence[str], *, are_equal: bool) -> str:
    """Extend the remedy for the first node to the others, if it is theirs, too."""
    if len(names) == 1 or not are_equal:
        return remedy
    for_all = remedy.replace(_EXCLUDE_ONE, _EXCLUDE_SOME)
    if _NAME not in without_name(names[0], remedy):
        return for_all
    return _in_plural(for_all, names) or f"{remedy}; do the same for {names_in_prose(names[1:])}"


def _in_plural(text: str, names: Sequence[str]) -> str:
    """Return a text about the first node as one about all; "" if it is too intricate for that."""
    text = without_name(names[0], text)
    if beginning := next(filter(text.startswith, _PLURAL_BEGINNINGS), ""):
        text = _PLURAL_BEGINNINGS[beginning] + text.removeprefix(beginning)
    elif not _AS_OBJECT.match(text):
        return ""
    if text.count(_NAME) > 1 or _STILL_SINGULAR.search(text):
        return ""
    return text.replace(_NAME, names_in_prose(names))
