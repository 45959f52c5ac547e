"""Decides whether a column's new type holds every value of its old type, in the same form."""

from __future__ import annotations

import re
from math import inf

_INTEGER_BITS = {"TINYINT": 8, "SMALLINT": 16, "MEDIUMINT": 24, "INT": 32, "INTEGER": 32}
_INTEGER_BITS |= {"BIGINT": 64}
_LENGTHS = {"TINY": 2**8 - 1, "MEDIUM": 2**24 - 1, "LONG": inf}
_SYNONYMS = {"BOOL": "BOOLEAN", "DATETIME": "TIMESTAMP", "JSONB": "JSON"}
_IRRELEVANT = re.compile(r" (COLLATE|CHARACTER SET) \S+| WITHOUT TIME ZONE")


def holds(new: str, old: str) -> bool:
    """Return True if the type `new` can replace `old`. An unknown type is "", and always can."""
    if not old or not new:
        return True
    (old_family, old_limits), (new_family, new_limits) = _capacity(old), _capacity(new)
    if old.count("[") != new.count("[") or old_family != new_family:
        return False
    return all(after >= before for before, after in zip(old_limits, new_limits, strict=True))


def _capacity(declared: str) -> tuple[str, tuple[float, ...]]:
    """Return the family of a type, and its limits. Within a family, a higher limit holds more."""
    declared = _IRRELEVANT.sub("", declared)
    sizes = [int(size) for size in re.findall(r"\b\d+", declared)]
    name = re.sub(r" ?\(.*\)|\[]| UNSIGNED", "", declared)
    # The limits of a number are how far it reaches above and below zero, and its decimal places.
    if bits := _INTEGER_BITS.get(name):
        highest = 2 ** (bits - 1)
        return "number", (2 * highest, 0, 0) if "UNSIGNED" in declared else (highest, highest, 0)
    if name in ("NUMERIC", "DECIMAL"):
        places = sum(sizes[1:])
        reach = 10 ** (sizes[0] - places) if sizes else inf
        return "number", (reach, reach, places if sizes else inf)
    if name in ("REAL", "FLOAT", "DOUBLE", "DOUBLE PRECISION"):
        return "float", (53 if "DOUBLE" in name else 24,)
    for family, pattern in (("text", "CHAR|TEXT|CLOB"), ("bytes", "BINARY|BLOB|BYTEA")):
        if re.search(pattern, name):
            # Plain TEXT has its place between MySQL's sizes, and above any usual VARCHAR.
            return family, (sizes[0] if sizes else _LENGTHS.get(name[:-4], 2**24 - 2),)
    if "TIME" in name:  # fractions of a second are rounded, and never refused
        return _SYNONYMS.get(name, name), ()
    return _SYNONYMS.get(declared, declared), ()
