"""Decides whether two values are the same, and names the fields in which they are not.

Python's `==` is the measure, so 1 equals 1.0. It is too strict in three places: NaN does not equal
itself, a list does not equal a tuple, and a time in the hour that a zone repeats in autumn does not
equal the same moment in UTC.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

from peerupgrade.core.data.field_names import WHOLE, field_name

_MISSING, _NAN = object(), object()


def is_equal(before: Any, after: Any) -> bool:
    """Return `before == after`, or False if that fails, as it does for arrays."""
    try:
        return bool(before == after)
    except Exception:  # noqa: BLE001 - `==` may raise anything
        return False


def differences(before: Any, after: Any, name: str = "") -> Iterator[str]:
    """Yield the names of the fields of `before` that `after` lacks, or has with another value.

    A field that only `after` has is no difference, because nothing was lost.
    """
    if is_equal(before, after):
        return
    if isinstance(before, dict) and isinstance(after, dict):
        found = {_comparable(key): item for key, item in after.items()}
        for key, item in before.items():
            kept = found.get(_comparable(key), _MISSING)
            yield from differences(item, kept, field_name(name, key))
    elif _are_lists(before, after):
        for item, kept in zip(before, after, strict=True):
            yield from differences(item, kept, f"{name}[]")
    elif not is_equal(_comparable(before), _comparable(after)):
        yield name or WHOLE


def _are_lists(before: Any, after: Any) -> bool:
    are_sequences = isinstance(before, list | tuple) and isinstance(after, list | tuple)
    return are_sequences and len(before) == len(after)


def _comparable(value: Any) -> Any:
    """Return a stand-in for a single value, a key or a set, on which `==` can be relied."""
    if isinstance(value, float | Decimal) and Decimal(value).is_nan():
        return _NAN
    if isinstance(value, datetime) and value.tzinfo is not None:
        with suppress(OverflowError):
            return value.astimezone(UTC)
    if isinstance(value, tuple):
        return tuple(map(_comparable, value))
    if isinstance(value, set | frozenset):
        return frozenset(map(_comparable, value))
    return value
