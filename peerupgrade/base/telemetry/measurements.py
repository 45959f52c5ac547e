"""The counters and duration histograms behind a node's metrics."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import accumulate

# From one request on a fast network to the longest step of a node upgrade.
BOUNDS_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0, 30.0, 300.0)


@dataclass(slots=True)
class Durations:
    """A histogram of durations. `total_s` is their sum."""

    total_s: float = 0.0
    _counts: list[int] = field(default_factory=lambda: [0] * (len(BOUNDS_S) + 1))

    def add(self, took_s: float) -> None:
        """Add a duration to the histogram, in its bucket and in the sum."""
        self.total_s += took_s
        self._counts[bisect_left(BOUNDS_S, took_s)] += 1

    def buckets(self) -> Iterator[tuple[str, int]]:
        """Yield each bucket's upper bound as text, and how many durations did not exceed it."""
        bounds = (*(f"{bound:g}" for bound in BOUNDS_S), "+Inf")
        yield from zip(bounds, accumulate(self._counts), strict=True)


@dataclass(slots=True)
class Measurements:
    """The durations and counts that one node has collected for its metrics.

    Attributes:
        store: The durations of requests to the store, by kind.
        lock: The durations of requests for the lock that elects the master, by the number of the
            server that was asked; 0 is the store.
        persist: The durations of saves of the node's own state.
        callbacks: How long the program's callbacks took for each change of the version.
        steps: The durations of the steps of this node's upgrades, by name.
        converted: The number of documents of shared data that this node has converted to a new
            format, by the name of their collection.
    """

    store: dict[str, Durations] = field(default_factory=lambda: defaultdict(Durations))
    lock: dict[str, Durations] = field(default_factory=lambda: defaultdict(Durations))
    persist: Durations = field(default_factory=Durations)
    callbacks: Durations = field(default_factory=Durations)
    steps: dict[str, Durations] = field(default_factory=lambda: defaultdict(Durations))
    converted: Counter[str] = field(default_factory=Counter)
