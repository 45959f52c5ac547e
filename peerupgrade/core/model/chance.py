"""The source of randomness. It is passed in, so that one seed determines a simulation."""

from __future__ import annotations

from typing import Protocol


class Rng(Protocol):
    """The part of `random.Random` that the core uses."""

    def uniform(self, a: float, b: float) -> float:
        """Return a random number between `a` and `b`."""
        ...

    def getrandbits(self, k: int, /) -> int:
        """Return `k` random bits."""
        ...
