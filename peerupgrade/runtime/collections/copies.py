"""Keeps a program's conversion functions from changing a value that is still in use.

`price["euros"] = price.pop("cents") // 100; return price` is ordinary Python. But the caller of
`put` still has that dictionary, and so do we, because a write is repeated if a raise overtakes it.
So such a function gets a copy.

`copy.deepcopy` would break programs that work. It fails on a lock. It duplicates an object that
closes a file when it is collected. And after it, `price.currency is EURO` is false without any
error. So this module makes its own copies, by three rules:

- Containers and the attributes of objects are copied. Immutable values and locks are shared.
- A function may depend on the identity of an object. So the first call on copied objects is only a
  trial. The function is called again, and gets the originals of those that it has left unchanged.
- A value with a resource, such as a file, a generator or a connection, allows no trial, because the
  trial could use the resource up. Only its containers are copied, and the caller is told that the
  rest was exposed.

A write that needs no conversion is treated like the last case. Its only function is `encode`, which
runs for every write, also without an upgrade. A trial would multiply its cost, and programs rely on
what it does to their objects, such as giving them an id.
"""

from __future__ import annotations

import copy
import threading
from collections import deque
from collections.abc import Callable, Container, Hashable
from contextlib import suppress
from datetime import date, time, timedelta, tzinfo
from enum import Enum
from functools import cached_property
from numbers import Number
from operator import is_
from pathlib import PurePath
from re import Pattern
from types import FunctionType, MemberDescriptorType, ModuleType, NoneType, SimpleNamespace
from typing import Any, NamedTuple
from uuid import UUID

from msgspec import Struct

_SCALARS = frozenset((str, int, float, bool, bytes, NoneType, object))
_SHARED = (
    *(str, bytes, Number, frozenset, range, date, time, timedelta, tzinfo, UUID, PurePath, Pattern),
    *(Enum, type, FunctionType, ModuleType, type(threading.Lock()), type(threading.RLock())),
)
# An object may refer to its whole application, which must not be copied for each write.
_PARTS_MAX = 10_000


class Encoded(NamedTuple):
    """A payload, and whether making it may have changed the original value."""

    payload: bytes
    was_exposed: bool = False


class _UncopyableError(Exception):
    """A part of a value is a resource, or its objects are too many."""


def encode_copy(encode: Callable[[Any], bytes], value: Any) -> Encoded:
    """Call `encode` once or twice, so that it cannot change `value` as far as that is possible."""
    trial = _Copier()
    try:
        copied = trial.copy(value)
    except Exception:  # noqa: BLE001, S110 - a class may refuse its copy with any error
        pass  # not encoded here, or the program's own errors would be chained to this one
    else:
        return _encode_after_trial(encode, value, trial, copied)
    return encode_once(encode, value)


def encode_once(encode: Callable[[Any], bytes], value: Any) -> Encoded:
    """Call `encode` with copies of the containers of `value`, and with its other objects."""
    with suppress(Exception):
        value = _ContainerCopier().copy(value)  # mutant: partial copy
    return Encoded(encode(value), was_exposed=True)


def _encode_after_trial(
    encode: Callable[[Any], bytes], value: Any, trial: _Copier, copied: Any
) -> Encoded:
    try:
        payload = encode(copied)
    except Exception:
        # The copies may be the cause, for example as the keys of a dictionary.
        if not (unchanged := trial.unchanged_objects()):
            raise
        was_exposed = True  # the trial has not shown all that the function changes
    else:
        unchanged, was_exposed = trial.unchanged_objects(), False
        if not unchanged:  # mutant: kept identity
            return Encoded(payload)
    return Encoded(encode(_Copier(shared=unchanged).copy(value)), was_exposed)


class _Copier:
    """Copies one value, apart from the objects whose ids are `shared`."""

    def __init__(self, shared: Container[int] = ()) -> None:
        self._shared = shared
        self._copies: dict[int, Any] = {}  # by the id of the original
        self._objects: set[int] = set()  # the ids of the originals that are no containers
        self._depth_in_objects = self._parts_in_objects = 0
        self._watched: list[tuple[Any, list[Any] | None]] = []  # copies, with their first parts

    def copy(self, value: Any) -> Any:
        """Return a copy of a value, or raise an error if any part of it cannot be copied."""
        self._parts_in_objects += bool(self._depth_in_objects)
        if self._parts_in_objects > _PARTS_MAX:
            raise _UncopyableError
        if type(value) in _SCALARS or id(value) in self._shared:
            return value
        if id(value) in self._copies:
            return self._copies[id(value)]
        if isinstance(value, (dict, list, tuple, set, deque)):
            return self._watch(self._copy_container(value))
        return value if isinstance(value, _SHARED) else self._copy_object(value)

    def unchanged_objects(self) -> set[int]:
        """Return the ids of the objects in whose copies nothing has changed, at any depth."""
        owners: dict[int, list[int]] = {}
        pending = []
        for copied, parts in self._watched:
            for part in parts or ():
                owners.setdefault(id(part), []).append(id(copied))
            if parts is None or not _are_identical(parts, _parts(copied)):  # mutant: changed copy
                pending.append(id(copied))
        changed = set()
        while pending:
            changed.add(part_id := pending.pop())
            pending += owners.pop(part_id, ())
        return {one for one in self._objects if id(self._copies[one]) not in changed}

    def _give_up(self, value: Any) -> Any:
        raise _UncopyableError(type(value))

    def _watch(self, copied: Any) -> Any:
        if self._depth_in_objects:
            self._watched.append((copied, _parts(copied)))
        return copied

    def _copy_container(self, value: Any) -> Any:
        # A container with attributes may report its changes to an owner, as those of an ORM do.
        if getattr(value, "__dict__", None):
            return self._give_up(value)
        if isinstance(value, tuple):
            items = [self.copy(item) for item in value]
            return value if _are_identical(items, [*value]) else tuple.__new__(type(value), items)
        copied = self._copies[id(value)] = copy.copy(value)
        if copied is value:  # a frozen dictionary may be its own copy
            return self._give_up(value)
        if not isinstance(value, set):  # its members are like keys, which nobody changes
            for place, item in value.items() if isinstance(value, dict) else enumerate(value):
                if (item_copy := self.copy(item)) is not item:
                    copied[place] = item_copy
        # A container that occurs twice gets two copies, or it would be converted twice.
        del self._copies[id(value)]  # mutant: repeated part
        return copied

    def _copy_object(self, value: Any) -> Any:
        if hasattr(type(value), "__del__"):  # mutant: copied resource
            raise _UncopyableError
        try:
            has_only_attributes = isinstance(value, (Struct, SimpleNamespace))
            copied = copy.copy(value) if has_only_attributes else object.__new__(type(value))
        except TypeError:  # its class is not written in Python, so its state is hidden
            if isinstance(value, Hashable):
                raise _UncopyableError from None
            copied = copy.deepcopy(value)  # a mutable value, such as a bytearray
            self._watched.append((copied, None))  # it counts as changed, because nobody can tell
            return copied
        self._copies[id(value)] = copied
        self._objects.add(id(value))
        self._depth_in_objects += 1
        for place, attribute in _attributes(value).items():
            if isinstance(place, MemberDescriptorType):
                place.__set__(copied, self.copy(attribute))
            else:
                vars(copied)[place] = self.copy(attribute)
        self._watch(copied)
        self._depth_in_objects -= 1
        return copied


class _ContainerCopier(_Copier):
    """Copies the containers of a value, and shares all other objects."""

    def _give_up(self, value: Any) -> Any:
        return value

    def _copy_object(self, value: Any) -> Any:
        return value


def _attributes(value: Any) -> dict[str | MemberDescriptorType, Any]:
    """Return the attributes of an object by name or by slot, without running any of its code."""
    found: dict[str | MemberDescriptorType, Any] = {}
    with suppress(AttributeError):  # it has only slots
        found.update(object.__getattribute__(value, "__dict__"))
    for base in type(value).__mro__[:-1]:
        for slot in vars(base).values():
            if type(slot) is MemberDescriptorType and slot.__name__ != "__dict__":
                with suppress(AttributeError):  # the slot is empty
                    found[slot] = slot.__get__(value)
    return found


def _parts(value: Any) -> list[Any]:
    """Return everything that a container or an object refers to directly, including its keys."""
    if isinstance(value, (list, tuple, set, deque)):
        return list(value)
    if not isinstance(value, dict):
        classes = type(value).__mro__[:-1]
        value = {  # reading a cached property adds an attribute, but is no change
            place: attribute
            for place, attribute in _attributes(value).items()
            if not any(isinstance(vars(base).get(str(place)), cached_property) for base in classes)
        }
    return [*value, *value.values()]


def _are_identical(some: list[Any], others: list[Any]) -> bool:
    return len(some) == len(others) and all(map(is_, some, others))
