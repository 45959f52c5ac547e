"""Looks at the parts of a program's values, without running any of the program's code."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass
from datetime import date, time, timedelta, tzinfo
from enum import Enum, auto
from functools import cached_property, lru_cache
from itertools import repeat
from numbers import Number
from operator import is_
from pathlib import PurePath
from re import Pattern
from types import FunctionType, MemberDescriptorType, ModuleType, NoneType, SimpleNamespace
from typing import Any
from uuid import UUID

from msgspec import Struct, msgpack

SCALARS = frozenset((str, int, float, bool, bytes, NoneType, object))
_PLAIN = SCALARS | {dict, list, tuple}
EMPTY = object()  # stands for a slot that has no value
_SHARED = (
    *(str, bytes, Number, frozenset, range, date, time, timedelta, tzinfo, UUID, PurePath, Pattern),
    *(Enum, type, FunctionType, ModuleType, type(threading.Lock()), type(threading.RLock())),
)
_FINGERPRINTED_MAX = 100_000  # containers and objects, since one may refer to its whole application


class Nature(Enum):
    """What the values of a type are to somebody who wants to copy them."""

    SHARED = auto()  # nobody can change them, or they are locks
    CONTAINER = auto()
    OBJECT = auto()  # all of its state is in its attributes
    HIDDEN = auto()  # a mutable value whose class is not written in Python, such as a bytearray
    RESOURCE = auto()  # such as a file, a generator or a connection


@dataclass(frozen=True, slots=True)
class Layout:
    """Where the values of one type keep their state.

    Attributes:
        is_native: Whether `copy.copy` makes a new one, because `object.__new__` cannot.
        cached: The names of its cached properties. Reading one adds an attribute, but is no change.
    """

    nature: Nature
    has_dict: bool = False
    slots: tuple[MemberDescriptorType, ...] = ()
    is_native: bool = False
    cached: frozenset[str] = frozenset()


def _find_layout(kind: type) -> Layout:
    if (nature := _nature_of(kind)) is not Nature.OBJECT:
        return Layout(nature)
    members = [item for base in kind.__mro__[:-1] for item in vars(base).items()]
    return Layout(
        nature,
        has_dict=bool(kind.__dictoffset__),
        slots=tuple(
            one for name, one in members if type(one) is MemberDescriptorType and name != "__dict__"
        ),
        is_native=issubclass(kind, (Struct, SimpleNamespace)),
        cached=frozenset(name for name, one in members if isinstance(one, cached_property)),
    )


layout_of: Callable[[type], Layout] = lru_cache(maxsize=1024)(_find_layout)


def _nature_of(kind: type) -> Nature:
    if issubclass(kind, (dict, list, tuple, set, deque)):
        return Nature.CONTAINER
    if kind in SCALARS or issubclass(kind, _SHARED):
        return Nature.SHARED
    if hasattr(kind, "__del__"):
        return Nature.RESOURCE
    with suppress(TypeError):  # its class is not written in Python, so its state is hidden
        if issubclass(kind, (Struct, SimpleNamespace)) or object.__new__(kind) is not None:
            return Nature.OBJECT
    if kind.__hash__ is None:
        return Nature.HIDDEN
    # Only an immutable value may have a hash of its own, as a URL of pydantic does. But methods and
    # weak references have one, too, and lead to other objects.
    is_callable = any("__call__" in vars(base) for base in kind.__mro__)
    is_value = kind.__hash__ is not object.__hash__ and not (is_callable or kind.__dictoffset__)
    return Nature.SHARED if is_value else Nature.RESOURCE


def dictionaries_of(objects: Iterable[Any]) -> list[dict[str, Any]]:
    """Return the `__dict__` of each object."""
    return list(map(object.__getattribute__, objects, repeat("__dict__")))


def slot_values(slot: MemberDescriptorType, objects: Collection[Any]) -> list[Any]:
    """Return what each object has in a slot, or `EMPTY`."""
    try:
        return list(map(slot.__get__, objects))
    except AttributeError:
        return [slot_values(slot, [one])[0] for one in objects] if len(objects) > 1 else [EMPTY]


def are_identical(some: Collection[Any], others: Collection[Any]) -> bool:
    """True if both have the very same items. Equal ones, such as 1 and 1.0, are not enough."""
    return len(some) == len(others) and all(map(is_, some, others))


class Fingerprint:
    """Remembers everything that a value refers to, and so can tell whether it was changed since.

    With `skips_private`, it does not look into the objects in private attributes. Those lead to the
    machinery of a library, such as the session of a row, which changes all the time.
    """

    def __init__(self, value: Any, *, skips_private: bool = False) -> None:
        self._parts: list[tuple[Any, list[Any] | bytes]] = []
        pending, seen = deque([value]), {id(value)}
        while pending and len(self._parts) < _FINGERPRINTED_MAX:
            parts = _parts_of(owner := pending.popleft())
            self._parts.append((owner, parts))
            if skips_private and layout_of(type(owner)).has_dict:
                seen.update(map(id, _private_objects(owner)))
            for part in parts if isinstance(parts, list) else ():
                if id(part) not in seen and layout_of(type(part)).nature is not Nature.SHARED:
                    seen.add(id(part))
                    pending.append(part)

    @property
    def has_changed(self) -> bool:
        """Whether any part of the value was replaced, added or removed."""
        return not all(
            parts == _parts_of(owner)
            if isinstance(parts, bytes)
            else are_identical(parts, _parts_of(owner))
            for owner, parts in self._parts
        )


class Given:
    """Tells whether a value is still the one that a program has given, at little cost."""

    __slots__ = ("_state", "_value")

    def __init__(self, value: Any) -> None:
        self._value = value
        self._state = _packed(value) or Fingerprint(value, skips_private=True)

    @property
    def has_changed(self) -> bool:
        """Whether the program has changed the value since."""
        if isinstance(self._state, Fingerprint):
            return self._state.has_changed
        return _packed(self._value) != self._state


def _packed(value: Any) -> bytes:
    """Encode plain data, which takes a tenth of the time of a fingerprint; b"" for all else."""
    if type(value) not in _PLAIN:
        return b""
    try:
        return msgpack.encode(value)
    except Exception:  # noqa: BLE001 - the write reports whatever is wrong with the value
        return b""


def _private_objects(owner: Any) -> list[Any]:
    return [
        attribute
        for name, attribute in [*dictionaries_of([owner])[0].items()]
        if str(name).startswith("_") and layout_of(type(attribute)).nature is Nature.OBJECT
    ]


def _parts_of(value: Any) -> list[Any] | bytes:
    """Return what a value refers to directly, including its keys; or the bytes of a buffer."""
    layout = layout_of(type(value))
    if layout.nature is Nature.CONTAINER:
        return [*value, *value.values()] if isinstance(value, dict) else list(value)
    if layout.nature is Nature.HIDDEN:
        with suppress(TypeError, ValueError, BufferError):
            return memoryview(value).tobytes()
    parts = [slot_values(slot, [value])[0] for slot in layout.slots]
    for name, attribute in [*dictionaries_of([value])[0].items()] if layout.has_dict else ():
        if name not in layout.cached:
            parts += (name, attribute)
    return parts
