"""Counts calls by the name of their route or task, in memory that forked processes share.

Theory of operation: a table has a fixed number of slots, and a name lives in one of the few that
follow its hash. If those are taken, it replaces the name with the fewest calls. So the memory is
bounded, and names that occur once cannot push out those that are in use.

There is no lock. A race may lose a count, or give it to another name, which is cheaper.
"""

from __future__ import annotations

from collections.abc import Iterator
from mmap import mmap
from typing import NamedTuple
from zlib import crc32

SERVER_ERROR, UNAVAILABLE = 500, 503

_PROBES, _NAME_BYTES = 8, 120
_KEY, _GOOD, _BAD, _NOT_READY, _SEEN, _SEEN_MS = range(6)
_WIDTH = 6


class Counts(NamedTuple):
    """All calls of a name so far. `bad` leaves out the status 503, which `not_ready` counts."""

    good: int = 0
    bad: int = 0
    not_ready: int = 0


class NamedCounts:
    """A table of counts with room for `slots` names."""

    def __init__(self, slots: int) -> None:
        self._slots, size = slots, slots + _PROBES
        self._numbers = memoryview(mmap(-1, 8 * _WIDTH * size)).cast("Q")
        self._names = mmap(-1, _NAME_BYTES * size)

    def count(self, name: str, status: int, calls: int = 1, *, adds_name: bool = True) -> None:
        """Count calls with this HTTP status. Without `adds_name`, only a known name counts."""
        numbers, text = self._numbers, name.encode("utf-8", "replace")
        key = crc32(text) + 1
        at = key % self._slots * _WIDTH
        if numbers[at] != key and (at := self._find(at, key, text if adds_name else None)) < 0:
            return
        kind = _GOOD if status < SERVER_ERROR else _NOT_READY if status == UNAVAILABLE else _BAD
        numbers[at + kind] += calls

    def _find(self, first: int, key: int, text: bytes | None) -> int:
        """Return where the slot of a key begins, or -1. A `text` gets a slot if it has none."""
        numbers, places = self._numbers, range(first, first + _PROBES * _WIDTH, _WIDTH)
        for at in places:
            if numbers[at] == key:
                return at
            if not numbers[at]:
                break
        if text is None:
            return -1
        at = min(places, key=lambda at: sum(numbers[at + _GOOD : at + _SEEN]))
        for field in range(_WIDTH):
            numbers[at + field] = 0
        begin = at // _WIDTH * _NAME_BYTES
        self._names[begin : begin + _NAME_BYTES] = text[:_NAME_BYTES].ljust(_NAME_BYTES, b"\0")
        numbers[at] = key  # last, so that a reader never finds a key without its name
        return at

    def read(self, now_s: float) -> Iterator[tuple[str, Counts, float]]:
        """Yield each name with its counts, and with the time when a reader first saw those.

        That time tells a process that was forked late how old the counts are that it inherits.
        """
        numbers = self._numbers
        for slot in [slot for slot, key in enumerate(numbers[::_WIDTH].tolist()) if key]:
            at, begin = slot * _WIDTH, slot * _NAME_BYTES
            counts = Counts(*numbers[at + _GOOD : at + _SEEN])
            if numbers[at + _SEEN] != sum(counts):
                numbers[at + _SEEN], numbers[at + _SEEN_MS] = sum(counts), int(now_s * 1000)
            name = self._names[begin : begin + _NAME_BYTES].rstrip(b"\0").decode("utf-8", "ignore")
            yield name, counts, numbers[at + _SEEN_MS] / 1000
