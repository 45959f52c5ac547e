"""Words one blocker for all the nodes that have it.

Blockers arrive as finished texts about one node each, possibly from another release. A text is put
into the plural only if it has one of a few plain forms. A command that accepts several nodes gets
all their names. Any other text stays as it is, so that its commands can be pasted and a program's
output is not changed, and the other names follow it.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import zip_longest

from peerupgrade.core.model.names import NAMES_MAX, names_in_prose, sort_naturally

_NAME = "\0"  # stands for the node in a text
_PLURAL_BEGINNINGS = {
    "\0 is away: it is a member that does not": "\0 are away: they are members that do not",
    "\0 has not confirmed that it operates": "\0 have not confirmed that they operate",
    "\0 is ": "\0 are ",
    "\0 has ": "\0 have ",
    "\0 was ": "\0 were ",
    "\0 does ": "\0 do ",
    "\0 supports ": "\0 support ",
    "\0 could ": "\0 could ",
    "the program of \0 is ": "the programs of \0 are ",
}
_PLURAL_CLAUSES = {
    "; it last reached the store": "; they last reached the store",
    "; it has stopped, and": "; they have stopped, and",
    " has not heard from it for": " has not heard from them for",
    "is expected back; the cluster waits for it": "are expected back; the cluster waits for them",
}
# Nodes that fail together differ in these times by a second or two.
_SECONDS = re.compile(r"(the store|from it for|for another|ends in|ended) (\d+) s\b")
_EXCLUDE_ONE, _EXCLUDE_SOME = "exclude it if it is gone", "exclude any that are gone"
_TAKES_SEVERAL = re.compile(r"upgrade (retry|skip) \0")  # commands that accept several names
_ABOUT_ONE = re.compile(r"\0|\b(it|its|the node)\b")
_AS_OBJECT = re.compile(r"[^:\0]*\b(on|start) \0( again| with |[:,;]|$)")
_STILL_SINGULAR = re.compile(r"\b(it|its|the node|peerupgrade|(and|but) \w+s)\b")


def grouping_key(name: str, evidence: str, remedy: str) -> str:
    """Return a text that is equal for blockers which differ only in their node and its times."""
    return _without_name(name, _SECONDS.sub(r"\1", evidence) + "\n" + remedy)


def _without_name(name: str, text: str) -> str:
    return re.sub(rf"(?<![\w-]){re.escape(name)}(?![\w-])", _NAME, text) if name else text


def shared_evidence(texts: Sequence[str], names: Sequence[str], *, are_equal: bool) -> str:
    """Merge the evidence about these nodes. `are_equal` says that it has one `grouping_key`."""
    evidence = _with_ranges(texts) if are_equal else texts[0]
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
    if _NAME not in _without_name(names[0], remedy):
        return for_all
    commands = _without_name(names[0], for_all)
    if len(names) <= NAMES_MAX and not _ABOUT_ONE.search(_TAKES_SEVERAL.sub("", commands)):
        return commands.replace(_NAME, " ".join(sort_naturally(names)))
    others = names_in_prose(names[1:])
    return _in_plural(for_all, names) or f"{remedy}; the same advice applies to {others}"


def _with_ranges(texts: Sequence[str]) -> str:
    """Return the first text, with each time replaced by its range in all the texts."""
    columns = zip_longest(*(_SECONDS.findall(text) for text in texts))

    def widen(found: re.Match[str]) -> str:
        seconds = [int(time[1]) for time in next(columns) if time]
        least, most = min(seconds), max(seconds)
        return found[0] if least == most else f"{found[1]} {least} to {most} s"

    return _SECONDS.sub(widen, texts[0])


def _in_plural(text: str, names: Sequence[str]) -> str:
    """Return a text about the first node as one about all; "" if it is too intricate for that."""
    text = _without_name(names[0], text)
    if beginning := next(filter(text.startswith, _PLURAL_BEGINNINGS), ""):
        text = _PLURAL_BEGINNINGS[beginning] + text.removeprefix(beginning)
    elif not _AS_OBJECT.match(text):
        return ""
    for singular, plural in _PLURAL_CLAUSES.items():
        text = text.replace(singular, plural)
    if text.count(_NAME) > 1 or _STILL_SINGULAR.search(text):
        return ""
    return text.replace(_NAME, names_in_prose(names))
