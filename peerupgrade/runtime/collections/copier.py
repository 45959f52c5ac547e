"""Copies a value, and tells afterwards which parts of the copy a function has changed.

Theory of operation: a value is copied for every write, so this must cost less than encoding it. A
call of a Python function for each part would cost several times as much. So all parts that have the
same type and place, such as the lines of an order, are copied together as a group, by `map` and
other loops that run in C. Their contents are the next group.
"""

# ruff: noqa: B905 - `zip` takes twice as long to start with a keyword

from __future__ import annotations

import copy
from collections import deque
from collections.abc import Iterable
from functools import partial
from itertools import chain, islice, repeat
from typing import Any

from peerupgrade.runtime.collections.parts import (
    EMPTY,
    SCALARS,
    Layout,
    Nature,
    are_identical,
    dictionaries_of,
    layout_of,
    slot_values,
)
from peerupgrade.runtime.collections.watches import ContainerWatch, SlotWatch, Watch

# An object may refer to its whole application, which must not be copied for each write.
_PARTS_MAX = 10_000

_flat = chain.from_iterable


class UncopyableError(Exception):
    """A part of a value is a resource, or its objects are too many."""


class Copier:
    """Copies one value.

    Args:
        copies_objects: Whether objects are copied, too, and not only containers.
        separates: Whether a container that occurs twice gets two copies.
        shared: The parts that are not copied, by their ids.

    Attributes:
        has_objects: Whether the value has any other mutable parts than containers.
    """

    def __init__(
        self,
        *,
        copies_objects: bool = True,
        separates: bool = False,
        shared: dict[int, Any] | None = None,
    ) -> None:
        self.has_objects = False
        self._copies_objects, self._separates = copies_objects, separates
        self._copies: dict[int, Any] = dict(shared or {})  # by the id of the original
        self._objects: dict[int, Any] = {}  # the originals that are no containers
        self._repeats: dict[int, Any] = {}  # the original containers that occur twice
        self._depth_in_objects = self._parts_in_objects = 0
        self._watches: list[Watch] = []  # each after those of the parts that it contains
        self._changed: set[int] = set()  # the ids of copies

    @property
    def has_repeats(self) -> bool:
        """Whether any container occurs twice."""
        return bool(self._repeats)

    def copy(self, value: Any) -> Any:
        """Return a copy of the value, or raise an error if any part of it cannot be copied."""
        (copied,) = self._copy_all([value])
        if self._repeats:  # a tuple of numbers is its own copy, and nothing can change it
            self._repeats = {
                k: one for k, one in self._repeats.items() if self._copies[k] is not one
            }
        return copied

    # --- changes ----------------------------------------------------------------------------------

    def watch(self) -> None:
        """Remember the state of the copy."""
        for watch in self._watches:
            watch.begin()

    def find_changes(self) -> None:
        """Note the parts of the copy in which something has changed since `watch`, at any depth."""
        changed = self._changed
        for watch in self._watches:
            if not watch.is_unchanged():
                changed.update(
                    id(one) for one, before, now in watch.each() if not are_identical(before, now)
                )
        known = 0
        while known < len(changed):  # a cycle takes several rounds
            known = len(changed)
            for watch in self._watches:
                is_known = changed.issuperset(map(id, watch.copies))
                if not (is_known or changed.isdisjoint(map(id, watch.parts))):
                    for one, before, _ in watch.each():
                        if not changed.isdisjoint(map(id, before)):
                            changed.add(id(one))

    def unchanged_objects(self) -> dict[int, Any]:
        """Return the original objects whose copies have not changed, by their ids."""
        return self._unchanged(self._objects)

    def unchanged_repeats(self) -> dict[int, Any]:
        """Return the same for the containers that occur twice."""
        return self._unchanged(self._repeats)

    @property
    def has_changed_repeats(self) -> bool:
        """Whether a container that occurs twice has changed."""
        return len(self.unchanged_repeats()) < len(self._repeats)

    def _unchanged(self, originals: dict[int, Any]) -> dict[int, Any]:
        copies, changed = self._copies, self._changed
        if not changed:
            return originals
        return {key: one for key, one in originals.items() if id(copies[key]) not in changed}

    # --- copying ----------------------------------------------------------------------------------

    def _copy_all(self, values: list[Any]) -> list[Any]:
        """Return a copy of each value; the same list if all of them are shared."""
        if self._depth_in_objects:
            self._parts_in_objects += len(values)
            if self._parts_in_objects > _PARTS_MAX:
                raise UncopyableError
        kinds = set(map(type, values))
        if kinds <= SCALARS:
            return values
        mutable = [kind for kind in kinds - SCALARS if layout_of(kind).nature is not Nature.SHARED]
        if not mutable:
            return values
        if self._separates:
            return [self._copy_apart(one) if type(one) in mutable else one for one in values]
        for kind in mutable:
            group = values if len(kinds) == 1 else [one for one in values if type(one) is kind]
            originals = self._without_known(kind, group)
            copies = self._copy_group(kind, originals)
            if copies is not None and len(copies) == len(values):
                return copies
        return list(map(self._copies.get, map(id, values), values))

    def _copy_apart(self, value: Any) -> Any:
        if (key := id(value)) in self._copies:
            return self._copies[key]
        self._copy_group(type(value), {key: value})
        if layout_of(type(value)).nature is Nature.CONTAINER:
            return self._copies.pop(key, value)
        return self._copies.get(key, value)

    def _without_known(self, kind: type, group: list[Any]) -> dict[int, Any]:
        """Return the values that have no copy yet by their ids, and note the repeated ones."""
        new = dict(zip(map(id, group), group))
        if len(new) == len(group) and self._copies.keys().isdisjoint(new):
            return new
        if layout_of(kind).nature is not Nature.CONTAINER:
            return {key: one for key, one in new.items() if key not in self._copies}
        new = {}
        for one in group:
            (self._repeats if id(one) in new or id(one) in self._copies else new)[id(one)] = one
        return new

    def _copy_group(self, kind: type, originals: dict[int, Any]) -> list[Any] | None:
        """Copy values of one type. Return the copies in their order, if they are at hand."""
        if kind is dict or kind is list or kind is set:
            return self._copy_containers(kind, originals)
        layout = layout_of(kind)
        if layout.nature is Nature.CONTAINER:
            self._copy_other_containers(kind, originals)
            return None
        self.has_objects = True
        if not (self._copies_objects and originals):
            return None
        if layout.nature is Nature.OBJECT:
            return self._copy_objects(kind, layout, originals)
        if layout.nature is Nature.RESOURCE:
            raise UncopyableError(kind)
        for key, one in originals.items():
            self._copies[key] = copy.deepcopy(one)
            self._changed.add(id(self._copies[key]))  # because nobody can tell
        return None

    def _copy_containers(self, kind: Any, originals: dict[int, Any]) -> list[Any]:
        copies = list(map(kind.copy, originals.values()))
        self._copies.update(zip(originals, copies))
        parts = []  # the members of a set are like keys, which nobody changes
        if kind is dict:
            parts = self._fill_dictionaries(copies)
        elif kind is list:
            held = list(_flat(copies))
            if (parts := self._copy_all(held)) is not held:
                rest = iter(parts)
                for one in copies:
                    one[:] = islice(rest, len(one))
        self._watches.append(ContainerWatch(kind, copies, parts))
        return copies

    def _fill_dictionaries(self, copies: list[dict[Any, Any]]) -> list[Any]:
        """Replace the values in shallow copies of dictionaries by copies, and return those."""
        held = list(_flat(map(dict.values, copies)))
        if (parts := self._copy_all(held)) is not held:
            rest = iter(parts)
            for one in copies:
                one.update(zip(one, rest))
        return parts

    def _copy_other_containers(self, kind: type, originals: dict[int, Any]) -> None:
        # A container with attributes may report its changes to an owner, as those of an ORM do.
        owned = {key: one for key, one in originals.items() if getattr(one, "__dict__", None)}
        plain = {key: one for key, one in originals.items() if key not in owned}
        if issubclass(kind, tuple):
            self._copy_tuples(plain)
        else:
            # A frozen dictionary may be its own copy.
            owned |= {key: one for key, one in plain.items() if self._copy_subclass(one) is one}
        if owned and self._copies_objects:
            raise UncopyableError(kind)
        self._copies.update(owned)
        self.has_objects |= bool(owned)

    def _copy_tuples(self, originals: dict[int, Any]) -> None:
        copies, held = list(originals.values()), list(_flat(originals.values()))
        if (parts := self._copy_all(held)) is not held:
            rest = iter(parts)
            filled = [tuple.__new__(type(one), islice(rest, len(one))) for one in copies]
            copies = [old if are_identical(old, new) else new for old, new in zip(copies, filled)]
            self._watches.append(ContainerWatch(list, copies, parts, partial(_each_as, list)))
        self._copies.update(zip(originals, copies))

    def _copy_subclass(self, value: Any) -> Any:
        """Copy a deque, or an instance of a subclass of a mutable container, by its own methods."""
        copied = self._copies[id(value)] = copy.copy(value)
        if copied is value:
            return value
        kind = dict if isinstance(value, dict) else set if isinstance(value, set) else list
        items = [] if kind is set else [*(value.items() if kind is dict else enumerate(value))]
        parts = self._copy_all([item for _, item in items])
        for (place, item), part in zip(items, parts):
            if part is not item:
                copied[place] = part
        self._watches.append(ContainerWatch(kind, [copied], parts, partial(_each_as, kind)))
        return copied

    def _copy_objects(self, kind: type, layout: Layout, originals: dict[int, Any]) -> list[Any]:
        group = list(originals.values())
        if layout.is_native:
            copies = list(map(copy.copy, group))
        else:
            copies = list(map(object.__new__, repeat(kind, len(group))))
        self._copies.update(zip(originals, copies))
        self._objects.update(originals)
        self._depth_in_objects += 1
        if layout.has_dict:
            states = dictionaries_of(copies)
            _run(map(dict.update, states, dictionaries_of(group)))
            parts, read = self._fill_dictionaries(states), dictionaries_of
            if layout.cached:
                read = partial(_without_cached, layout.cached)
                parts = list(_flat(map(dict.values, read(copies))))
            self._watches.append(ContainerWatch(dict, copies, parts, read))
        for slot in layout.slots:
            parts = self._copy_all(slot_values(slot, group))
            for one, part in zip(copies, parts):
                if part is not EMPTY:
                    slot.__set__(one, part)
            self._watches.append(SlotWatch(slot, copies, parts))
        self._depth_in_objects -= 1
        return copies


def _run(calls: Iterable[object]) -> None:
    deque(calls, maxlen=0)


def _each_as(kind: type, containers: list[Any]) -> list[Any]:
    return list(map(kind, containers))


def _without_cached(cached: frozenset[str], objects: Iterable[Any]) -> list[dict[str, Any]]:
    states = dictionaries_of(objects)
    return [{name: one[name] for name in one if name not in cached} for one in states]
