"""Remembers the jobs that a worker has put back, to pace them and to count them for operators."""

from __future__ import annotations

from collections import Counter, OrderedDict
from math import inf

from peerupgrade.core.model.member import PutBackJobs

# A job that still waits comes back within seconds. One that has not was done by another worker.
_REMEMBERED_S = 20.0
_RECOUNT_S = 1.0
_KINDS_MAX = 10  # the member's entry in the store must stay small


class PutBacks:
    """One thread of the worker changes this, while the node's thread may call `report`."""

    def __init__(self) -> None:
        self._jobs = OrderedDict[str, tuple[float, PutBackJobs]]()  # by id, the latest last
        self._report: tuple[PutBackJobs, ...] = ()
        self._reported_s = -inf

    def note(self, job_id: str, kind: PutBackJobs, now_s: float) -> float:
        """Count a job, and return the seconds since it was last counted; infinity if it is new."""
        jobs = self._jobs
        last_s, _ = jobs.pop(job_id, (-inf, kind))
        jobs[job_id] = now_s, kind
        while next(iter(jobs.values()))[0] < now_s - _REMEMBERED_S:
            jobs.popitem(last=False)
        return now_s - last_s

    def forget(self, job_id: str) -> None:
        """Stop counting a job, because it was discarded."""
        self._jobs.pop(job_id, None)

    def report(self, now_s: float) -> tuple[PutBackJobs, ...]:
        """Return the most frequent kinds of the jobs that were put back lately."""
        if (self._jobs or self._report) and now_s >= self._reported_s + _RECOUNT_S:
            # Unlike a loop or `OrderedDict.copy`, this copies in one step.
            jobs = tuple(dict.values(self._jobs))
            kinds = Counter(kind for at_s, kind in jobs if at_s >= now_s - _REMEMBERED_S)
            self._reported_s, self._report = (
                now_s,
                tuple(
                    PutBackJobs(kind.name, kind.version, kind.discard, count)
                    for kind, count in sorted(kinds.most_common(_KINDS_MAX))
                ),
            )
        return self._report
