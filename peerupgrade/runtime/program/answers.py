"""Counts the answers that a middleware sees, and tells whether most of them are errors (R69).

Theory of operation: the status 503 says "not ready". A readiness probe gets it on purpose, and
nothing tells such a probe from a client. So the time decides:

    the program starts, is drained or shuts down    It expects no clients, so a 503 does not count.
    the minute after its startup or its turn        It may be warming up, so it is not judged yet.
    later                                           A 503 is an error like any other.

A program that is warming up holds an upgrade back as one that is starting does. If it is still not
ready when the minute ends, the answers of that minute count after all.

These totals stop a rollout. The bake time also goes by the counts of each route, in `work.py`.
"""

from __future__ import annotations

from math import inf
from mmap import mmap

from peerupgrade.core.model.work import FAILED_MIN
from peerupgrade.runtime.program.named_counts import SERVER_ERROR, UNAVAILABLE
from peerupgrade.runtime.program.work import NotReady

# A period lasts until it has both this length and this many answers. So a short outage is
# outweighed, and errors are not forgotten just because the clients have given up.
_PERIOD_S, _PERIOD_ANSWERS = 60.0, 10
_LOST_S = 120.0  # after this time, a request without an answer has hung, or has killed its worker
_MOMENT_S, _REMEMBERED_S = 2.0, 30.0  # the second keeps a flaky service from reporting every moment
_WARM_UP_S = 60.0
# `_NOT_READY` counts the status 503. `_LEAD` rises with each, to a limit, and falls with any other.
# `_OTHERS` counts the other answers since the last 503.
_GOOD, _BAD, _BEGUN, _NOT_READY, _LEAD, _OTHERS = range(6)


class Answers:
    """The counts of a process and of those that are forked from it, such as preloaded workers.

    They share their counters without a lock. A count may get lost in a race, which is cheaper.

    Attributes:
        is_warming_up: Whether most of the latest answers say "not ready", and do not count yet.
        has_been_ready: Whether other answers have ever prevailed.
        not_ready: What the status 503 means at present.
        hangs: Whether most of the failures are requests that have got no answer.
    """

    def __init__(self) -> None:
        self._counters = memoryview(mmap(-1, 48)).cast("Q")
        self._previous = self._current = (0, 0)  # the counters at the start of the last two periods
        self._current_s: float | None = None
        self._failed_min = FAILED_MIN
        self._sampled, self._sampled_s = (0, 0, 0), -inf
        self._overdue = self._written_off = 0
        self._moment, self._moment_s, self._bad_moment_s = (0, 0), -inf, -inf
        self.is_warming_up = self.has_been_ready = self.hangs = False
        self.not_ready = NotReady.EXCUSED
        self._warm_at_s = -inf
        self._not_ready = self._excused = self._undecided = 0  # the last is a part of `_excused`

    def begin(self) -> None:
        """Count a request that has arrived. One call of `count` must follow."""
        self._counters[_BEGUN] += 1

    def count(self, status: int) -> None:
        """Count an answer with this HTTP status."""
        counters = self._counters
        counters[_BAD if status >= SERVER_ERROR else _GOOD] += 1
        if status == UNAVAILABLE:
            counters[_NOT_READY] += 1
            counters[_LEAD], counters[_OTHERS] = min(counters[_LEAD] + 1, 2 * FAILED_MIN), 0
        elif lead := counters[_LEAD]:
            counters[_LEAD], counters[_OTHERS] = lead - 1, counters[_OTHERS] + 1

    def withdraw(self) -> None:
        """Take the place of `count` for a request that the node, not the program, has failed."""
        self._counters[_BEGUN] = max(0, self._counters[_BEGUN] - 1)

    def follow(self, now_s: float, *, expects_clients: bool, is_shutting_down: bool) -> None:
        """Decide which of the new answers with the status 503 count. Call this regularly."""
        counters, seen = self._counters, self._not_ready
        self._not_ready = counters[_NOT_READY]
        new, is_unready = self._not_ready - seen, counters[_LEAD] >= FAILED_MIN
        self.has_been_ready |= not counters[_LEAD] and counters[_GOOD] >= FAILED_MIN
        # Other answers than 503 show that the warm-up may be ending, so it is not judged yet.
        is_recovering = counters[_OTHERS] > 0  # mutant: late recovery
        # Few requests take long to show that it is ready, so the next answers may still decide.
        ends_s = self._warm_at_s + (_WARM_UP_S if is_unready and is_recovering and not new else 0)
        if is_shutting_down or not expects_clients:
            self.not_ready = NotReady.EXCUSED
        else:
            self.not_ready = NotReady.UNDECIDED if now_s < ends_s else NotReady.FAILURE
        if is_shutting_down:
            self._excused += new
        elif not expects_clients:
            self._excused += new
            self._warm_at_s, self.is_warming_up = now_s + _WARM_UP_S, False
            self._undecided = counters[_LEAD] = 0
        elif now_s < ends_s:
            self._excused += new
            self._undecided += new
            # A balancer sends an unready program only rare probes, so the first one must be enough.
            is_new = counters[_LEAD] == self._undecided > 0  # mutant: rare probes
            self.is_warming_up = is_unready or is_new
        else:
            # The warm-up has not ended in time, so its answers count as errors after all (R69).
            if is_unready and (new or not is_recovering):  # mutant: never ready
                self._excused -= self._undecided
            self._undecided, self.is_warming_up = 0, False

    def _counts(self) -> tuple[int, int, int]:
        good, bad, begun, *_ = self._counters
        return good, max(0, bad - self._excused), max(0, begun - self._excused)

    def expect_no_more(self) -> None:
        """Judge by however few requests there were, because the last one ends this worker."""
        self._failed_min = 1

    def has_just_failed(self, now_s: float) -> bool:
        """True if most of the very latest requests have failed, however many have succeeded before.

        A rollout must know of an outage that has only just begun, or it would blame its hotfix.
        """
        good, bad, _ = self._counts()
        new_good, new_bad = good - self._moment[0], bad - self._moment[1]
        if new_good + new_bad >= FAILED_MIN and now_s >= self._moment_s + _MOMENT_S:
            self._moment, self._moment_s = (good, bad), now_s
            if new_bad > new_good:
                self._bad_moment_s = now_s
        is_latest = self._bad_moment_s == self._moment_s > -inf
        return is_latest or self.is_warming_up or now_s < self._bad_moment_s + _REMEMBERED_S

    def failures(self, now_s: float) -> tuple[int, int]:
        """Return how many recent requests have failed, and of how many; zeros unless most have."""
        good, bad, begun = self._counts()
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
        fails = bad > good and bad >= self._failed_min
        self.hangs = fails and 2 * lost >= bad
        return (bad, good + bad) if fails else (0, 0)
