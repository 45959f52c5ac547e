"""Finds the setting that an unknown option, variable or key was probably meant to be."""

from __future__ import annotations

import re
from collections.abc import Collection

# Words that lead to a setting whose own name is not similar at all.
_OTHER_WORDS = {"redis|valkey": "store", "look.command$": "is.done.command"}


def known_by_other_word(name: str, known: Collection[str]) -> str:
    """Return the known name that is meant by another word, as `--store` by `--redis`; or ""."""
    for word, setting in _OTHER_WORDS.items():
        if re.search(word, name, re.IGNORECASE):
            own = re.compile(f"(--|peerupgrade_)?{setting}", re.IGNORECASE)
            return next(filter(own.fullmatch, known), "")
    return ""


def closest_name(name: str, known: Collection[str], cutoff: float = 0.6) -> str:
    """Return the known name that was probably meant, or "" if none is similar enough.

    `cutoff` is that of `difflib`.
    """
    from difflib import get_close_matches  # only needed after a mistake

    meant = known_by_other_word(name, known)
    return meant or "".join(get_close_matches(name, known, n=1, cutoff=cutoff))
