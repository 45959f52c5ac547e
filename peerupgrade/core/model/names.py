"""Names in text for people: natural sort order, short lists and safe characters."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Collection, Iterable, Sequence
from functools import lru_cache
from typing import TypeAlias

_DIGITS = re.compile("([0-9]+)")
NAMES_MAX = 5
NAMES_IN_HISTORY_MAX = 20

NaturalKey: TypeAlias = tuple[tuple[str | int, ...], str]


@lru_cache(maxsize=65536)
def natural_key(name: str) -> NaturalKey:
    """Sort key that compares numbers in names by value, so that n2 precedes n10."""
    pieces = _DIGITS.split(name)
    return tuple(int(piece) if at % 2 else piece for at, piece in enumerate(pieces)), name


def sort_naturally(names: Iterable[str]) -> list[str]:
    """Sort names so that numbers in them compare by value: n2 precedes n10."""
    return list(_sorted_names(tuple(names)))


@lru_cache(maxsize=8)  # a cluster has the same members for most of the time
def _sorted_names(names: tuple[str, ...]) -> Sequence[str]:
    return sorted(names, key=natural_key)


def join_names(names: Collection[str], most: int = NAMES_MAX) -> str:
    """Sort names and join at most `most` of them, as in "n1, n2 and 7 more"."""
    return join_first(sorted(names, key=natural_key)[:most], len(names))


def names_in_prose(names: Collection[str], most: int = NAMES_MAX) -> str:
    """Join names like `join_names`, but for a sentence, as in "n1, n2 and n3"."""
    if not 1 < len(names) <= most:
        return join_names(names, most)
    *first, last = sorted(names, key=natural_key)
    return f"{', '.join(first)} and {last}"


def join_first(first: Sequence[str], count: int) -> str:
    """Join the first few of `count` names for a message, as in "n1, n2 and 7 more"."""
    shown, more = ", ".join(first), count - len(first)
    return f"{shown} and {more} more" if more else shown


def escape_control_characters(text: str) -> str:
    """Escape control characters, so that text from other nodes cannot control a terminal."""
    if text.isprintable():
        return text
    return "".join(
        repr(char)[1:-1] if unicodedata.category(char) == "Cc" else char for char in text
    )
