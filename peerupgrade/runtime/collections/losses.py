"""Finds the fields that a rehearsal should mention, although no stored value loses them.

Theory of operation: a round trip shows only what today's values lose, and needs a `downgrade`. So
one field of a value is changed here, and the value is converted again. If the result stays the
same, the other format cannot tell the two values apart. That may be intended, and the changed value
may never occur in practice, so a finding is a warning and not a failure.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import Any, TypeAlias

from peerupgrade.core.data.field_names import WHOLE, field_name
from peerupgrade.core.messages.requests import StoredDocument
from peerupgrade.runtime.collections import types
from peerupgrade.runtime.collections.formats import Formats

_Path: TypeAlias = tuple[Any, ...]  # the keys and indexes that lead to a field

# Each try costs a conversion, in a node that serves meanwhile.
_TRIES_PER_FIELD, _TRIES_PER_DOCUMENT = 100, 50
_FOUND_MAX = 50  # the keys of a dictionary may be data, such as the names of users
_SHAPES_MAX = 1000


class UpgradeLosses:
    """Examines the documents of one rehearsal, for an upgrade to the format `target`."""

    def __init__(self, formats: Formats, target: str) -> None:
        self._formats, self._target = formats, target
        self._tries = Counter[str]()
        self._found: set[str] = set()
        self._shapes: set[frozenset[Any]] = set()

    def has_new_fields(self, document: StoredDocument) -> bool:
        """True for the first upgraded document with its set of outermost fields."""
        if len(self._shapes) >= _SHAPES_MAX:
            return False
        value, known = types.decode(document.payload), len(self._shapes)
        self._shapes.add(frozenset(value if isinstance(value, dict) else ()))
        return len(self._shapes) > known

    def find(self, document: StoredDocument) -> set[str]:
        """Examine a document that can be upgraded; return the names of all fields found so far."""
        value = types.decode(document.payload)
        # Of the items of a list, the last one stands for all, because it is the first to be cut.
        paths = {name: path for name, path, leaf in _leaves(value) if leaf not in (None, "")}
        due = [
            name
            for name in sorted(paths, key=self._tries.__getitem__)
            if name not in self._found and self._tries[name] < _TRIES_PER_FIELD
        ]
        if due and len(self._found) < _FOUND_MAX:
            # Parts that differ each time, such as new ids or timestamps, prove nothing.
            first, second = (self._upgraded(document, value) for _ in range(2))
            stable = first.items() & second.items()
            for name in islice(due, _TRIES_PER_DOCUMENT if stable else 0):
                self._tries[name] += 1
                result = self._upgraded(document, _with_another(value, paths[name]))
                if result.keys() == first.keys() and stable <= result.items():
                    self._found.add(name)
        return self._found

    def _upgraded(self, document: StoredDocument, value: Any) -> dict[_Path, str]:
        """Return the fields of an upgraded value as text; none if the upgrade refuses the value."""
        formats, changed = self._formats, types.encode(value, keeps_types=True)
        try:
            begin, end = formats.index(document.format), formats.index(self._target)
            result = types.decode(formats.recode(changed, begin, end))
        except Exception:  # noqa: BLE001 - codecs may raise anything
            return {}
        return {path: repr(leaf) for _, path, leaf in _leaves(result)} or {(): repr(result)}


def find_unkept(formats: Formats, newer: StoredDocument, older: str) -> set[str]:
    """Return the names of the fields of a document that the format `older` cannot preserve.

    `newer` is a document in a newer format. Each of its fields is given another value, and the
    document is converted to `older` and back. The field is reported if that value is lost.
    """
    begin, end = formats.index(newer.format), formats.index(older)
    value, unkept = formats.decode(newer.payload, begin, begin), set()
    for name, field_value in value.items() if isinstance(value, dict) else ():
        with suppress(Exception):  # codecs may refuse the changed value
            changed = {**value, name: _another(field_value)}
            back = formats.decode(formats.encode(changed, begin, end).payload, end, begin)
            if back.get(name) != changed[name]:
                unkept.add(str(name))
    return unkept


def _another(value: Any) -> Any:
    """Return a value that differs from the given one, and if possible has the same type."""
    match value:
        case bool():
            return not value
        case int() | float():
            return value + 1
        case str():
            return value + "x"
        case list():
            return [*value, *value[:1]] or ["x"]
        case _:
            return "x"


def _leaves(value: Any, name: str = "", path: _Path = ()) -> Iterator[tuple[str, _Path, Any]]:
    """Yield the name, the path and the value of each field that contains no further fields."""
    if isinstance(value, dict):
        for key, item in value.items():
            yield from _leaves(item, field_name(name, key), (*path, key))
    elif isinstance(value, list | tuple):
        for index, item in enumerate(value):
            yield from _leaves(item, f"{name}[]", (*path, index))
    else:
        yield name or WHOLE, path, value


def _with_another(value: Any, path: _Path) -> Any:
    """Return a value that differs from the given one only in the field at `path`."""
    if not path:
        return _another(value)
    changed: Any = dict(value) if isinstance(value, dict) else list(value)
    changed[path[0]] = _with_another(value[path[0]], path[1:])
    return type(value)(changed)
