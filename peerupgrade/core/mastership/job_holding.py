"""Takes, extends and releases this node's locks of the jobs that the master has offered (R90).

Theory of operation: the store announces the vacant jobs, and every node that has one asks for its
lock. As in the master's election, a lock counts from before the request, and is extended every
third of its lifetime. Each reply also says whether the job is still offered to this node.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from math import inf

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.mastership.election import validity_s
from peerupgrade.core.messages.effects import CallStore, Effect, Requester
from peerupgrade.core.messages.replies import JobHeld, Reply
from peerupgrade.core.messages.requests import HoldJob
from peerupgrade.core.model.record import ClusterRecord


class HeldLock(Struct, frozen=True):
    """A job lock on the node's clock.

    Attributes:
        extension: The request that extends it. Its epoch is that of the lock.
        term: The epoch of the master whose offer the last reply has confirmed; 0 without an offer.
        extends_s: When to extend it; infinite while a request is on its way.
        zero_ms: The store's clock when the node's clock showed 0.
    """

    extension: HoldJob
    term: int
    deadline_s: float
    extends_s: float
    zero_ms: float


@dataclass(slots=True)
class JobHolding:
    """The job locks of one node. Its mappings are never changed in place, as copies share them."""

    node_id: str
    ttl_s: float
    locks: Mapping[str, HeldLock] = field(default_factory=dict)
    _pending: Mapping[int, tuple[HoldJob, float]] = field(default_factory=dict)
    _calls: int = 0

    @property
    def next_extension_s(self) -> float:
        """When `maintain` has the next lock to extend."""
        return min((lock.extends_s for lock in self.locks.values()), default=inf)

    def take(self, now: float, record: ClusterRecord, names: Iterable[str]) -> list[Effect]:
        """Ask for the locks of vacant jobs, unless this node has them or has asked already."""
        busy = {*self.locks, *(request.name for request, _ in self._pending.values())}
        ttl_ms = round(self.ttl_s * 1000)
        return [
            self._call(now, HoldJob(self.node_id, record.generation, name, 0, ttl_ms))
            for name in names
            if name not in busy
        ]

    def replied(self, now: float, call: int, reply: Reply) -> None:
        """Note that a lock was given, extended or lost, or that the store has not answered."""
        self._pending = pending = dict(self._pending)
        if call not in pending:
            return
        request, asked_s = pending.pop(call)
        lock = self.locks.get(request.name)
        if request.epoch and (lock is None or lock.extension != request):
            return  # the lock has been released since
        if isinstance(reply, JobHeld) and reply.epoch and reply.view.record is not None:
            # Once the offer is withdrawn, the job must end here, so that it can move (R90).
            term = reply.view.record.epoch if reply.is_offered else 0  # mutant: R90 withdrawn
            lock = HeldLock(
                replace(request, epoch=reply.epoch),
                term,
                asked_s + validity_s(self.ttl_s, 0.0),
                asked_s + self.ttl_s / 3,
                reply.now_ms - now * 1000,
            )
        elif lock is None:
            return
        elif isinstance(reply, JobHeld):
            lock = replace(lock, term=0)
        else:
            lock = replace(lock, extends_s=now + self.ttl_s / 10)
        self.locks = {**self.locks, request.name: lock}

    def maintain(self, now: float, running: Mapping[str, int]) -> list[Effect]:
        """Extend the locks of the jobs that are running or still ending, and release the others.

        `running` has the epoch of each job. A higher one than that of its lock means that the job
        has begun again under the master's lock, which alone protects it from then on.
        """
        effects, kept = list[Effect](), {}
        for name, lock in self.locks.items():
            # If the lock were released while its job still ran, another node would begin that job,
            # too.
            # mutant: R90 ending, R90 stale
            if name not in running or running[name] > lock.extension.epoch:
                effects.append(self._call(now, replace(lock.extension, ttl_ms=0)))
            elif now >= lock.extends_s:
                effects.append(self._call(now, lock.extension))
                kept[name] = replace(lock, extends_s=inf)
            else:
                kept[name] = lock
        self.locks = kept
        return effects

    def _call(self, now: float, request: HoldJob) -> CallStore:
        self._calls += 1
        if request.ttl_ms:  # nothing depends on the reply to a release
            self._pending = {**self._pending, self._calls: (request, now)}
        return CallStore(Requester.JOB_LOCKS, request, self._calls)
