"""Finds the fields whose values a conversion does not carry over to the other format.

Theory of operation: comparing the names of fields would blame every renaming. Instead, one field of
a stored value is changed, and the value is upgraded again. If the result stays the same, the new
format cannot tell the two values apart. That may be intended, and the changed value may never occur
in practice, so a finding is a warning and not a failure.

A conversion back needs no changed values, because every format has an `upgrade` for the return.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice, zip_longest
from typing import Any, TypeAlias

import msgspec
from msgspec.structs import replace

from peerupgrade.core.messages.requests import Conversion, StoredDocument
from peerupgrade.runtime.collections import types
from peerupgrade.runtime.collections.formats import Formats, another

_Path: TypeAlias = tuple[Any, ...]  # the keys and indexes that lead to a field

# Each try costs a conversion, in a node that serves meanwhile.
_TRIES_PER_FIELD, _TRIES_PER_DOCUMENT = 100, 50
_FOUND_MAX = 50  # the keys of a dictionary may be data, such as the names of users
_SHAPES_MAX, _NAME_CHARS_MAX = 1000, 100
_WHOLE = "(the value)"
_MISSING: Any = object()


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
        changed = StoredDocument(document.format, 0, types.encode(value, keeps_types=True))
        converted = self._formats.convert("", changed, self._target)
        if converted.error:
            return {}
        result = types.decode(converted.payload)
        return {path: repr(leaf) for _, path, leaf in _leaves(result)} or {(): repr(result)}


def convert_and_compare(
    formats: Formats, documents: Sequence[tuple[str, StoredDocument]], target: str
) -> tuple[Conversion, ...]:
    """Convert documents, and name in each result the fields that going back loses."""
    results = formats.convert_all(documents, target)
    return tuple(
        result
        if result.error or not formats.is_newer(document.format, target)
        else examine_back_conversion(formats, document, result, target)
        for (_, document), result in zip(documents, results, strict=True)
    )


def examine_back_conversion(
    formats: Formats, newer: StoredDocument, result: Conversion, target: str
) -> Conversion:
    """Return the conversion of `newer` to `target` with its lost fields, or as a failure.

    It fails if `target` cannot decode the result, which would replace a readable document for good.
    """
    older = StoredDocument(target, 0, result.payload)
    upgraded = formats.convert("", older, newer.format)
    if upgraded.error and (error := formats.find_unreadable(older)):
        return Conversion(result.key, newer.format, newer.stamp, error=error)
    return replace(result, lost=_lost_fields(formats, newer, upgraded))


def _lost_fields(formats: Formats, newer: StoredDocument, upgraded: Conversion) -> tuple[str, ...]:
    """Name the fields of `newer` that an upgrade has not restored after its conversion back."""
    if upgraded.payload == newer.payload:
        return ()
    try:
        after = _MISSING
        if not upgraded.error:
            after = _fields_of(formats, StoredDocument(newer.format, 0, upgraded.payload))
        names = set(_differences(_fields_of(formats, newer), after, ""))
    except (RecursionError, msgspec.MsgspecError):  # it cannot be examined, but it differs
        return (_WHOLE,)
    # Outer fields come first, because a list of names groups the later ones.
    return tuple(sorted({name[:_NAME_CHARS_MAX] for name in names}, key=lambda n: ("." in n, n)))


def _fields_of(formats: Formats, document: StoredDocument) -> Any:
    """Decode a document. If the program has serialized it, as JSON for example, undo that too."""
    value = types.decode(document.payload)
    if isinstance(value, str | bytes):
        with suppress(Exception):  # codecs may raise anything, and objects may have no attributes
            decoded = formats.decode_unconverted(document)
            return msgspec.to_builtins(decoded, enc_hook=vars, builtin_types=(bytes,))
    return value


def _differences(before: Any, after: Any, name: str) -> Iterator[str]:
    """Yield the names of the fields of `before` that `after` lacks, or has with another value."""
    if isinstance(before, dict) and isinstance(after, dict):
        for key, item in before.items():
            yield from _differences(item, after.get(key, _MISSING), _field_name(name, key))
    elif isinstance(before, list | tuple) and isinstance(after, list | tuple):
        for item, restored in zip_longest(before, after, fillvalue=_MISSING):
            yield from _differences(item, restored, f"{name}[]")
    # A value such as nan does not equal itself.
    elif not (before == after or repr(before) == repr(after)):
        yield from (leaf for leaf, _, _ in _leaves(before, name))


def _field_name(outer: str, key: Any) -> str:
    return f"{outer}.{key}" if outer else str(key)


def _leaves(value: Any, name: str = "", path: _Path = ()) -> Iterator[tuple[str, _Path, Any]]:
    """Yield the name, the path and the value of each field that contains no further fields."""
    if isinstance(value, dict):
        for key, item in value.items():
            yield from _leaves(item, _field_name(name, key), (*path, key))
    elif isinstance(value, list | tuple):
        for index, item in enumerate(value):
            yield from _leaves(item, f"{name}[]", (*path, index))
    else:
        yield name or _WHOLE, path, value


def _with_another(value: Any, path: _Path) -> Any:
    """Return a value that differs from the given one only in the field at `path`."""
    if not path:
        return another(value)
    changed: Any = dict(value) if isinstance(value, dict) else list(value)
    changed[path[0]] = _with_another(value[path[0]], path[1:])
    return type(value)(changed)
