"""Text for terminals: natural sort order, and escaped control characters."""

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
    parts = _DIGITS.split(name)
    return tuple(int(part) if at % 2 else part for at, part in enumerate(parts)), name


def sort_naturally(names: Iterable[str]) -> list[str]:
    """Sort names by `natural_key`."""
    return list(_sorted_names(tuple(names)))


@lru_cache(maxsize=8)  # a cluster has the same members for most of the time
def _sorted_names(names: tuple[str, ...]) -> Sequence[str]:
    return sorted(names, key=natural_key)


def join_names(names: Collection[str], most: int = NAMES_MAX) -> str:
    """Join names to a list, shortened to the first `most`."""
    return join_first(sorted(names, key=natural_key)[:most], len(names))


def join_first(first: Sequence[str], count: int) -> str:
    """Join the first of `count` names."""
    shown, more = ", ".join(first), count - len(first)
    return f"{shown} and {more} more" if more else shown


def escape_control_characters(text: str) -> str:
    """Escape control characters, so that text from other nodes cannot control a terminal."""
    if text.isprintable():
        return text
    return "".join(
        repr(char)[1:-1] if unicodedata.category(char) == "Cc" else char for char in text
    )
