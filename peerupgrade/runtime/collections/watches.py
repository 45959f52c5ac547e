"""Notices which copies in a group a function has changed; see `copier` for the groups."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from itertools import chain
from operator import is_
from types import MemberDescriptorType
from typing import Any, Protocol

from peerupgrade.runtime.collections.parts import slot_values


class Watch(Protocol):
    """The state of a group of copies, at the beginning and now.

    Attributes:
        parts: Everything that the copies held at the beginning, apart from keys.
    """

    copies: list[Any]
    parts: list[Any]

    def begin(self) -> None:
        """Remember the present state."""

    def is_unchanged(self) -> bool:
        """True if no copy has changed. This is much quicker than a look at each."""

    def each(self) -> Iterable[tuple[Any, Collection[Any], Collection[Any]]]:
        """Yield each copy with its parts and keys at the beginning, and with those of now."""


class ContainerWatch:
    """Watches containers, or the dictionaries of objects.

    Args:
        kind: `dict`, `set`, or `list` for any sequence.
        read: Returns a container of exactly that type for each copy. By default, those are the
            copies themselves.
    """

    __slots__ = ("_before", "_kind", "_read", "copies", "parts")

    def __init__(
        self,
        kind: Any,
        copies: list[Any],
        parts: list[Any],
        read: Callable[[list[Any]], list[Any]] = list,
    ) -> None:
        self._kind, self.copies, self.parts, self._read = kind, copies, parts, read

    def begin(self) -> None:
        """Remember the present state."""
        self._before = list(map(self._kind.copy, self._read(self.copies)))

    def is_unchanged(self) -> bool:
        """True if no copy has changed."""
        now = self._read(self.copies)
        # Equality alone would miss a 1 that has become 1.0, and would call the parts' own `==`.
        values = chain.from_iterable(map(dict.values, now) if self._kind is dict else now)
        try:
            return all(map(is_, self.parts, values)) and now == self._before
        except Exception:  # noqa: BLE001 - parts have changed places, and refuse to be compared
            return False

    def each(self) -> Iterable[tuple[Any, Collection[Any], Collection[Any]]]:
        """Yield each copy with its parts and keys at the beginning, and with those of now."""
        states = zip(self.copies, self._before, self._read(self.copies), strict=True)
        if self._kind is set:  # equal sets may have different orders
            return ((one, old, old if old == new else [*old, None]) for one, old, new in states)
        if self._kind is list:
            return states
        return ((one, [*old, *old.values()], [*new, *new.values()]) for one, old, new in states)


class SlotWatch:
    """Watches one slot of objects, in which they have these `parts`."""

    __slots__ = ("_slot", "copies", "parts")

    def __init__(self, slot: MemberDescriptorType, copies: list[Any], parts: list[Any]) -> None:
        self._slot, self.copies, self.parts = slot, copies, parts

    def begin(self) -> None:
        """Do nothing, because the parts are the whole state."""

    def is_unchanged(self) -> bool:
        """True if no copy has changed."""
        return all(map(is_, self.parts, slot_values(self._slot, self.copies)))

    def each(self) -> Iterable[tuple[Any, Collection[Any], Collection[Any]]]:
        """Yield each copy with its part at the beginning, and with that of now."""
        now = slot_values(self._slot, self.copies)
        return zip(self.copies, zip(self.parts), zip(now), strict=True)
