"""Counts the answers that a middleware sees, and tells whether most of them are errors (R69)."""

from __future__ import annotations

from math import inf
from mmap import mmap

SERVER_ERROR = 500

_FAILED_MIN = 5  # fewer can be bad luck
# A period lasts until it has both this length and this many answers. So a short outage is
# outweighed, and errors are not forgotten just because the clients have given up.
_PERIOD_S, _PERIOD_ANSWERS = 60.0, 10
_LOST_S = 120.0  # after this time, a request without an answer has hung, or has killed its worker
_MOMENT_S, _REMEMBERED_S = 2.0, 30.0  # the second keeps a flaky service from reporting every moment
_GOOD, _BAD, _BEGUN = range(3)


class Answers:
    """The counts of a process and of those that are forked from it, such as preloaded workers.

    They share their counters without a lock. A count may get lost in a race, which is cheaper.
    """

    def __init__(self) -> None:
        self._counters = memoryview(mmap(-1, 24)).cast("Q")
        self._previous = self._current = (0, 0)  # the counters at the start of the last two periods
        self._current_s: float | None = None
        self._failed_min = _FAILED_MIN
        self._sampled, self._sampled_s = (0, 0, 0), -inf
        self._overdue = self._written_off = 0
        self._moment, self._moment_s, self._bad_moment_s = (0, 0), -inf, -inf

    def begin(self) -> None:
        """Count a request that has arrived. One call of `count` must follow."""
        self._counters[_BEGUN] += 1

    def count(self, status: int) -> None:
        """Count an answer with this HTTP status."""
        self._counters[_BAD if status >= SERVER_ERROR else _GOOD] += 1

    def expect_no_more(self) -> None:
        """Judge by however few requests there were, because the last one ends this worker."""
        self._failed_min = 1

    def has_just_failed(self, now_s: float) -> bool:
        """True if most of the very latest requests have failed, however many have succeeded before.

        A rollout must know of an outage that has only just begun, or it would blame its hotfix.
        """
        good, bad, _ = self._counters
        new_good, new_bad = good - self._moment[0], bad - self._moment[1]
        if new_good + new_bad >= _FAILED_MIN and now_s >= self._moment_s + _MOMENT_S:
            self._moment, self._moment_s = (good, bad), now_s
            if new_bad > new_good:
                self._bad_moment_s = now_s
        is_latest = self._bad_moment_s == self._moment_s > -inf
        return is_latest or now_s < self._bad_moment_s + _REMEMBERED_S

    def failures(self, now_s: float) -> tuple[int, int]:
        """Return how many recent requests have failed, and of how many; zeros unless most have."""
        good, bad, begun = self._counters
        if self._current_s is None:
            self._current_s = now_s
        is_full = good + bad >= sum(self._current) + _PERIOD_ANSWERS
        if is_full and now_s >= self._current_s + _PERIOD_S:
            self._previous, self._current, self._current_s = self._current, (good, bad), now_s
        if now_s >= self._sampled_s + _LOST_S:
            if good > self._sampled[_GOOD]:  # it answers again, so earlier losses are written off
                self._written_off = max(0, self._sampled[_BEGUN] - good - bad)
            self._overdue = self._sampled[_BEGUN] - self._written_off
            self._sampled, self._sampled_s = (good, bad, begun), now_s
        lost = max(0, self._overdue - good - bad)
        good, bad = good - self._previous[0], bad - self._previous[1] + lost
        return (bad, good + bad) if bad > good and bad >= self._failed_min else (0, 0)
