"""The names of the fields within a value, as messages show them and as `lossy` takes them.

A name is a path such as `address.zip`, and `items[].note` stands for that field in every item of a
list. In `lossy`, a name also covers everything within its field, and `*` stands for any text.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from functools import lru_cache

WHOLE = "(the value)"  # the name of a value that has no fields, or differs as a whole
EVERYTHING = "*"

# The keys of a dictionary may be data, such as the names of users, so a list of names needs limits.
_NAMES_MAX, _GROUPS_MAX = 50, 200
_SHOWN_MAX, _NAME_CHARS_MAX = 10, 100
_OTHERS = "(other fields)"


def field_name(outer: str, key: object) -> str:
    """Return the name of a dictionary's field. `outer` names the dictionary; "" is the value."""
    return f"{outer}.{key}" if outer else str(key)


def without_lossy(names: Iterable[str], lossy: tuple[str, ...]) -> list[str]:
    """Return the names that `lossy` does not cover."""
    return [name for name in names if not (lossy and _pattern(lossy).match(name))]


@lru_cache(maxsize=256)
def _pattern(lossy: tuple[str, ...]) -> re.Pattern[str]:
    choices = "|".join(re.escape(name).replace(re.escape(EVERYTHING), ".*") for name in lossy)
    return re.compile(rf"(?:{choices})(?:\Z|[.\[])", re.DOTALL)


def shortened(names: Collection[str]) -> tuple[str, ...]:
    """Return a few names that cover the given ones, for a message."""
    for listed in ({*names}, {_outermost(name) or name for name in names}):
        if len(listed) <= _SHOWN_MAX and all(len(name) <= _NAME_CHARS_MAX for name in listed):
            return tuple(sorted(listed))
    return (_OTHERS,)


def as_lossy(names: Collection[str]) -> tuple[str, ...]:
    """Return what `lossy` must be given to cover these names, which may be from `add_names`."""
    if WHOLE in names or _OTHERS in names:
        return (EVERYTHING,)
    return tuple(sorted({name.removesuffix(".*") for name in names}))


def add_names(listed: set[str], names: Iterable[str]) -> None:
    """Add the names of fields to a list of limited length.

    Once the list is long, nested fields are grouped by their outermost one, as in `votes.*`. So the
    many keys of one dictionary cannot crowd out a rare field beside it.
    """
    for name in names:
        if name in listed or len(listed) < _NAMES_MAX:
            listed.add(name)
            continue
        group = name if _outermost(name) == name else f"{_outermost(name)}.*"
        listed.add(group if group in listed or len(listed) < _GROUPS_MAX else _OTHERS)


def _outermost(name: str) -> str:
    return re.split(r"[.\[]", name, maxsplit=1)[0]
