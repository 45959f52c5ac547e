"""Counts the answers that a middleware sees, and tells whether most of them are errors (R69)."""

from __future__ import annotations

from mmap import mmap

SERVER_ERROR = 500

_FAILED_MIN = 5  # fewer can be bad luck
# A period lasts until it has both this length and this many answers. So a short outage is
# outweighed, and errors are not forgotten just because the clients have given up.
_PERIOD_S, _PERIOD_ANSWERS = 60.0, 10


class Answers:
    """The counts of a process and of those that are forked from it, such as preloaded workers.

    They share two counters without a lock. A count may get lost in a race, which is cheaper.
    """

    def __init__(self) -> None:
        self._counters = memoryview(mmap(-1, 16)).cast("Q")
        self._previous = self._current = (0, 0)  # the counters at the start of the last two periods
        self._current_s: float | None = None

    def count(self, status: int) -> None:
        """Count an answer with this HTTP status."""
        self._counters[status >= SERVER_ERROR] += 1

    def failures(self, now_s: float) -> tuple[int, int]:
        """Return how many recent requests have failed, and of how many; zeros unless most have."""
        good, bad = self._counters
        if self._current_s is None:
            self._current_s = now_s
        is_full = good + bad >= sum(self._current) + _PERIOD_ANSWERS
        if is_full and now_s >= self._current_s + _PERIOD_S:
            self._previous, self._current, self._current_s = self._current, (good, bad), now_s
        good, bad = good - self._previous[0], bad - self._previous[1]
        return (bad, good + bad) if bad > good and bad >= _FAILED_MIN else (0, 0)
