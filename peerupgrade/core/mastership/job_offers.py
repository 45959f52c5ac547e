"""The master offers the jobs of its `job_plan` that it does not run to the other nodes (R90).

Theory of operation: within one term, a job is either the master's own or on offer, and never goes
back from the second to the first. Its epoch would fall, because a job lock has a higher epoch than
the master that offered it. A master that could run an offered job is therefore elected anew.

At the beginning of its term, the master leaves alone the jobs whose locks are still held from the
previous one. Where nothing is offered or locked, as with a single program, it sends no request.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from math import inf

from peerupgrade.core.mastership.job_plan import NO_JOBS, JobPlan
from peerupgrade.core.mastership.pauses import RETRY_S
from peerupgrade.core.messages.effects import CallStore, Effect, Requester
from peerupgrade.core.messages.replies import JobsOffered, Reply
from peerupgrade.core.messages.requests import OfferJobs
from peerupgrade.core.model.job_locks import Offers
from peerupgrade.core.model.snapshot import Snapshot


@dataclass(slots=True)
class JobOffers:
    """The offers of one master in one term.

    Attributes:
        epoch: That of the term; 0 if this node is not master, or has not read the store yet.
        offered: The jobs that were offered at any time in the term.
        elsewhere: The jobs that another node may run, or may still take.
        asks_s: When `reconcile` sends a request although the offers have not changed.
    """

    epoch: int = 0
    offered: frozenset[str] = frozenset()
    elsewhere: frozenset[str] = frozenset()
    asks_s: float = inf
    _sent: Offers = field(default_factory=dict)
    _is_confirmed: bool = True
    _is_pending: bool = False
    _polls_s: float = 0.0
    _calls: int = 0

    def begin(self, epoch: int, snapshot: Snapshot | None) -> JobOffers:
        """Return the state for another term. `snapshot` was read in it; None if there is none."""
        if snapshot is None:
            return JobOffers(_calls=self._calls)
        locks = snapshot.job_locks.items()
        locked = frozenset(name for name, lock in locks if snapshot.now_ms < lock.until_ms)
        # A job that the previous master has offered may still run under its own lock (R90).
        return JobOffers(epoch, elsewhere=locked, _calls=self._calls)  # mutant: R90 earlier

    def is_clear_of(self, plan: JobPlan) -> bool:
        """False while a job may still be ending elsewhere that a new one could be renamed from."""
        if plan is NO_JOBS:  # the master has not planned yet
            return not self.elsewhere
        return self.elsewhere.isdisjoint(plan.held_back)  # mutant: R90 former self

    def reconcile(
        self, now: float, token: str, plan: JobPlan, kept: AbstractSet[str], *, may_add: bool
    ) -> list[Effect]:
        """Offer the planned jobs that the master has not `kept`, and watch the locks of the others.

        Without `may_add`, only the jobs that are on offer already stay there.
        """
        # A job that the master runs itself would otherwise begin on a second node.
        wanted = {  # mutant: R90 own
            job: barred
            for job, barred in plan.offers.items()
            if job in self._sent or (may_add and (job in self.offered or job not in kept))
        }
        # The release of a lock is not broadcast, unless its job is offered.
        is_due = bool(self.elsewhere - wanted.keys()) or not self._is_confirmed
        self.asks_s = self._polls_s if is_due and not self._is_pending else inf
        if self._is_pending or (wanted == self._sent and now < self.asks_s):
            return []
        self.offered, self.elsewhere = self.offered.union(wanted), self.elsewhere.union(wanted)
        self._sent, self._is_pending, self.asks_s = wanted, True, inf
        self._calls += 1
        request = OfferJobs(token, self.epoch, self._calls, wanted, plan.side_by_side)
        return [CallStore(Requester.JOB_OFFERS, request, self._calls)]

    def replied(self, now: float, call: int, reply: Reply) -> None:
        """Note which jobs are still locked, or that the request must be repeated."""
        if call != self._calls or not self._is_pending:
            return
        self._is_pending, self._polls_s = False, now + RETRY_S
        self._is_confirmed = isinstance(reply, JobsOffered)
        if isinstance(reply, JobsOffered):
            # A job that is no longer offered may still be ending elsewhere until its lock is
            # released.
            self.elsewhere = frozenset((*self._sent, *reply.locked))  # mutant: R90 locked
