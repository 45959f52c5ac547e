"""Pauses that double while something keeps failing."""

from typing import NamedTuple


class Backoff(NamedTuple):
    """The limits of such pauses. It has no clock, state or jitter, so that the core can use it."""

    first_s: float
    longest_s: float

    def after(self, pause_s: float) -> float:
        """Return the pause that follows another one; the first one follows 0."""
        return min(self.longest_s, max(self.first_s, 2 * pause_s))

    def pause_s(self, failures: int) -> float:
        """Return the pause after a number of failures in a row, which is at least 1."""
        return min(self.longest_s, self.first_s * 2.0 ** min(failures - 1, 64))  # no overflow
