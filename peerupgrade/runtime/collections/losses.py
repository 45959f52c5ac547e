"""Finds the fields whose values a conversion does not carry over to the other format.

Theory of operation: comparing the names of fields would blame every renaming. Instead, one field of
a stored value is changed, and the value is upgraded again. If the result stays the same, the new
format cannot tell the two values apart. That may be intended, and the changed value may never occur
in practice, so a finding is a warning and not a failure.

A conversion back needs no changed values, because every format has an `upgrade` for the return.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import islice
from typing import Any, TypeAlias

from peerupgrade.core.messages.requests import StoredDocument
from peerupgrade.runtime.collections import types
from peerupgrade.runtime.collections.formats import Formats, another

_Path: TypeAlias = tuple[Any, ...]  # the keys and indexes that lead to a field

# Each try costs a conversion, in a node that serves meanwhile.
_TRIES_PER_FIELD, _TRIES_PER_DOCUMENT = 100, 50
_FOUND_MAX = 50  # the keys of a dictionary may be data, such as the names of users


class UpgradeLosses:
    """Examines the documents of one sample, for an upgrade to the format `target`."""

    def __init__(self, formats: Formats, target: str) -> None:
        self._formats, self._target = formats, target
        self._tries = Counter[str]()
        self._found: set[str] = set()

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
                    self._found.add(name)  # mutant: dropped field
        return self._found

    def _upgraded(self, document: StoredDocument, value: Any) -> dict[_Path, str]:
        """Return the fields of an upgraded value as text; none if the upgrade refuses the value."""
        changed = StoredDocument(document.format, 0, types.encode(value, keeps_types=True))
        converted = self._formats.convert("", changed, self._target)
        if converted.error:
            return {}
        result = types.decode(converted.payload)
        return {path: repr(leaf) for _, path, leaf in _leaves(result)} or {(): repr(result)}


def lost_in_back_conversion(
    formats: Formats, newer: StoredDocument, older: StoredDocument, found: set[str]
) -> set[str]:
    """Add to the names in `found` the fields of `newer` that upgrading `older` cannot restore."""
    upgraded = formats.convert("", older, newer.format)
    after = () if upgraded.error else _leaves(types.decode(upgraded.payload))
    restored = {path: leaf for _, path, leaf in after}
    lost = {
        name
        for name, path, leaf in _leaves(types.decode(newer.payload))
        # A value such as nan does not equal itself.
        if path not in restored
        or not (restored[path] == leaf or repr(restored[path]) == repr(leaf))
    }
    return found.union(sorted(lost - found)[: _FOUND_MAX - len(found)])


def _leaves(value: Any, name: str = "", path: _Path = ()) -> Iterator[tuple[str, _Path, Any]]:
    """Yield the name, the path and the value of each field that contains no further fields."""
    if isinstance(value, dict):
        for key, item in value.items():
            yield from _leaves(item, f"{name}.{key}" if name else str(key), (*path, key))
    elif isinstance(value, list | tuple):
        for index, item in enumerate(value):
            yield from _leaves(item, f"{name}[]", (*path, index))
    else:
        yield name or "(the value)", path, value


def _with_another(value: Any, path: _Path) -> Any:
    """Return a value that differs from the given one only in the field at `path`."""
    if not path:
        return another(value)
    changed: Any = dict(value) if isinstance(value, dict) else list(value)
    changed[path[0]] = _with_another(value[path[0]], path[1:])
    return type(value)(changed)
