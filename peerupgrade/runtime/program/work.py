"""Tells how the recent calls of each route and task have ended (R69).

Theory of operation: the integrations only add to counters. The node reads those regularly, and
keeps what was added lately in a few buckets for each name. The recent calls of a name are those of
the last minute, or its last 20 if those are more, but none that is older than a bake time. A short
bake time shortens the minute, too. `core/raising/work.py` draws the conclusions.
"""

from __future__ import annotations

import re
import secrets
from collections import deque
from dataclasses import dataclass, field
from enum import Enum, auto
from heapq import nlargest
from http import HTTPMethod
from math import inf
from mmap import mmap
from random import Random

from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.work import FAILED_MIN, Tally, WorkNotes, WorkReport
from peerupgrade.runtime.program.named_counts import SERVER_ERROR, Counts, NamedCounts

_CLIENT_ERROR = 400
_DONE, _HAS_PATHS = range(2)  # the calls that were work; whether a path without a route has failed
_BUSY_FROM, _SKIPPED_MAX = 50, 64  # successes since the last reading, and between two samples
_NAMES_MAX, _PATHS_MAX = 1024, 128
_UNASKED_MAX = 16  # names in a report, besides those that the cluster record asks for
_RECENT_S, _RECENT_CALLS, _BUCKETS = 60.0, 20, 6
_METHODS = frozenset(method.value for method in HTTPMethod)
# Later segments of a path, and any that is not a short word, may be an id or a secret.
_PATH_START = re.compile(r"(?:/(?:api|v\d{1,2})(?=/)){0,2}/(?:[a-z][a-z_-]{0,19}(?=/|$))?")


class NotReady(Enum):
    """What the status 503 means at some moment; `answers.py` says when each applies."""

    EXCUSED = auto()
    UNDECIDED = auto()
    FAILURE = auto()


@dataclass(slots=True)
class _Bucket:
    at_s: float
    succeeded: int = 0
    failed: int = 0


@dataclass(slots=True)
class _History:
    """The recent calls of one name. `counts` is what its counters showed last."""

    counts: Counts = field(default_factory=Counts)
    buckets: deque[_Bucket] = field(default_factory=deque)
    unready: int = 0

    def add(self, counts: Counts, at_s: float, recent_s: float, meaning: NotReady) -> None:
        """Add the calls since the last reading."""
        good, bad, not_ready = (now - then for now, then in zip(counts, self.counts, strict=True))
        if min(good, bad, not_ready) < 0:  # the name has lost its slot, or a race has lost a count
            good = bad = not_ready = 0
        self.counts = counts
        # Only an answer ends the doubt. A shutdown would otherwise let an unready release pass.
        if good > not_ready:
            self.unready = 0
        elif meaning is NotReady.UNDECIDED:
            self.unready += not_ready
        # The name is still not ready after the warm-up, so the answers of that time count, too.
        if meaning is NotReady.FAILURE:
            bad, self.unready = bad + not_ready + self.unready, 0
        if good or bad:
            if not self.buckets or at_s >= self.buckets[-1].at_s + recent_s / _BUCKETS:
                self.buckets.append(_Bucket(at_s))
            self.buckets[-1].succeeded += good
            self.buckets[-1].failed += bad

    def tally(self, name: str, recent_from_s: float, expired_at_s: float) -> Tally:
        """Forget the calls that are no longer recent, and return the others."""
        buckets = self.buckets
        succeeded = sum(bucket.succeeded for bucket in buckets)
        failed = sum(bucket.failed for bucket in buckets)
        while buckets and (oldest := buckets[0]).at_s < recent_from_s:
            others = succeeded + failed - oldest.succeeded - oldest.failed
            if others < _RECENT_CALLS and oldest.at_s > expired_at_s:
                break
            succeeded, failed = succeeded - oldest.succeeded, failed - oldest.failed
            buckets.popleft()
        return Tally(name, succeeded, failed, self.unready)


class Work:
    """The calls of a process and of those that are forked from it, by name.

    Attributes:
        to_skip: How many successes `sample` will skip next. A hot path may count that down itself.
    """

    def __init__(self) -> None:
        # Clients choose the paths, so those have their own table, and never displace a route.
        self._names, self._paths = NamedCounts(_NAMES_MAX), NamedCounts(_PATHS_MAX)
        self._shared = memoryview(mmap(-1, 16)).cast("Q")
        self._random, self.to_skip, self._successes, self._is_calm = Random(), 0, 0, False  # noqa: S311
        self._id = secrets.token_hex(4)
        self._histories: dict[str, _History] = {}
        self._done_seen = 0
        self._worked: Version | None = None
        self._told: tuple[Tally, ...] = ()
        self._told_s = -inf

    def sample(self, status: int) -> int:
        """Return for how many calls an answer should be counted; 0 if it need not be.

        Finding its route adds 4 % to a request that does nothing else. So a busy process counts
        only a sample of its successes, but all of them as soon as any name has failed.
        """
        if self.to_skip and status < _CLIENT_ERROR:
            self.to_skip -= 1
            return 0
        self._successes += 1
        if self._is_calm and self._successes > _BUSY_FROM and status < _CLIENT_ERROR:
            self.to_skip = self._random.randrange(_SKIPPED_MAX)
            return self.to_skip + 1
        return 1

    def count_request(
        self,
        method: str,
        route: str | None,
        path: str,
        status: int,
        *,
        is_work: bool = True,
        calls: int = 1,
    ) -> None:
        """Count an answer under its route's template, or else under the beginning of its path."""
        shared, has_failed = self._shared, status >= SERVER_ERROR
        if method not in _METHODS:
            method = "OTHER"
        if has_failed:
            self._is_calm, self.to_skip = False, 0
        if route:
            self._names.count(f"{method} {route}", status, calls)
        elif has_failed:
            shared[_HAS_PATHS] = 1
        # A path gets a slot only by failing, so those of a scanner usually get none. A middleware
        # may fail before a route is chosen, so the successes of routes count for their path, too.
        if shared[_HAS_PATHS] and (not route or (is_work and not has_failed)):
            start = _PATH_START.match(path)
            name = f"{method} {start[0] if start else '/'}*"
            self._paths.count(name, status, calls, adds_name=has_failed)
        # The status 404 that a scanner gets does not show that the release works.
        if is_work and status < _CLIENT_ERROR:
            shared[_DONE] += 1

    def count_job(self, name: str, status: int) -> None:
        """Count one attempt of a job, as if it were a request with this HTTP status."""
        self._names.count(name, status)
        if status < _CLIENT_ERROR:
            self._shared[_DONE] += 1

    def was_never_ready(self, notes: WorkNotes) -> bool:
        """True if a route has answered nothing but "not ready", and is not excused for that."""
        return any(
            history.unready >= FAILED_MIN and not history.counts.good and name not in notes.excused
            for name, history in self._histories.items()
        )

    def report(
        self, now_s: float, installed: Version, notes: WorkNotes, meaning: NotReady, bake_s: float
    ) -> WorkReport:
        """Read the counters, and return what the cluster should know. Call this regularly."""
        if self._shared[_DONE] != self._done_seen:
            self._done_seen, self._worked = self._shared[_DONE], installed
        recent_s, tallies = min(_RECENT_S, bake_s / 4), []
        known, self._histories = self._histories, {}
        for table in (self._names, self._paths):
            for name, counts, at_s in table.read(now_s):
                history = self._histories[name] = known.get(name) or _History()
                if counts != history.counts or history.unready:
                    history.add(counts, at_s, recent_s, meaning)
                if history.buckets or history.unready:
                    tallies.append(history.tally(name, now_s - recent_s, now_s - bake_s))
        due = _chosen(tallies, notes)
        self._is_calm = not due and not any(one.failed or one.unready for one in tallies)
        self.to_skip = self._successes = 0
        # Each report wakes the master, so one that differs only in its counts is sent rarely.
        if _verdicts(due) != _verdicts(self._told) or now_s >= self._told_s + recent_s / 2:
            self._told, self._told_s = due, now_s
        return WorkReport(self._worked, self._told, self._id if self._told else "")


def _chosen(tallies: list[Tally], notes: WorkNotes) -> tuple[Tally, ...]:
    """Return the tallies that the cluster asks for, and the worst of the suspect ones."""
    asked = {*notes.excused, *notes.watched}
    suspects = [one for one in tallies if one.is_suspect and one.name not in asked]
    chosen = nlargest(_UNASKED_MAX, suspects, key=lambda one: one.failed + one.unready)
    chosen += [one for one in tallies if one.name in asked and one != Tally(one.name)]
    return tuple(sorted(chosen, key=lambda one: one.name))


def _verdicts(tallies: tuple[Tally, ...]) -> list[object]:
    """Return what the tallies say, without the counts that are too high to change a verdict."""
    return [
        (one.name, one.is_suspect, *(min(count, FAILED_MIN) for count in _counts(one)))
        for one in tallies
    ]


def _counts(tally: Tally) -> tuple[int, int, int]:
    return tally.succeeded, tally.failed, tally.unready
