"""Decides when the program's master jobs run: coroutines that work on one node at a time (R72).

Theory of operation: the master runs the jobs that it has under its own lock. It offers the others
(`job_offers`), and each of those runs under a job lock on some node that has it (`job_holding`).

Under either lock, a job must have ended before another node can begin it. A node that gives a job
up by choice therefore cancels it first, and keeps extending the lock until the job has ended. It
waits in the same way before it is drained or set away. A node that cannot extend the lock cancels
the job shortly before the lock expires, and does not release it while the job runs.

A store that has restarted may have lost a lock whose holder does not know it yet. The jobs and the
offers therefore wait for the quarantine, but not for the verification, which a dead member can hold
up.

None of that helps in a process that is frozen, so each job gets an epoch as a fencing token.

A job that returns keeps its lock. It may have returned at a closed gate, so it begins again when
the node switches to a newer version.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.mastership.election import Mastership
from peerupgrade.core.mastership.job_holding import JobHolding
from peerupgrade.core.mastership.job_offers import JobOffers
from peerupgrade.core.mastership.job_runs import JobRuns
from peerupgrade.core.mastership.master import Master
from peerupgrade.core.membership.following import Follower
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.messages.effects import Effect, RunMasterJob, StopMasterJob, Timer
from peerupgrade.core.messages.inputs import Input, MasterJobExited, Resign, SetAway
from peerupgrade.core.model.rollout import TurnState
from peerupgrade.core.model.versions import Version

# The share of the lock's lifetime that is left to the jobs for ending. A larger one would cancel
# them after a single extension without an answer.
_ENDING_SHARE = 1 / 6


class _OpenGates(NamedTuple):
    """The newest versions whose ordinary and provisional gates are open on a node."""

    final: Version
    provisional: Version


class _Permit(Struct, frozen=True):
    """The right to run a job with an epoch. `zero_ms` is the store's clock at the node's time 0."""

    epoch: int
    until_s: float
    zero_ms: float


@dataclass(slots=True)
class MasterJobs:
    """Starts and cancels a node's master jobs.

    Attributes:
        running: The epoch of each job that has begun, until it has ended after its cancellation.
    """

    holding: JobHolding
    offers: JobOffers = field(default_factory=JobOffers)
    account: JobRuns = field(default_factory=JobRuns)
    running: Mapping[str, int] = field(default_factory=dict)
    _cancelled: frozenset[str] = frozenset()
    # The jobs that have returned, each with the gates that it has known; None if they are outdated.
    _returned: Mapping[str, _OpenGates | None] = field(default_factory=dict)
    _operates: bool = False
    _hesitates_until_s: float = inf
    _postponed: tuple[Resign | SetAway, ...] = ()
    _wakes_s: float = inf

    def postpone(self, event: Input) -> bool:
        """Keep a command for `ended` and return True, if it must wait for the jobs."""
        # The next master would otherwise begin a job that still runs on this node (R72).
        if not self.running or not isinstance(event, Resign | SetAway):  # mutant: R72 command
            return False
        if self._postponed or event != SetAway(away=False):
            self._postponed += (event,)
        return bool(self._postponed)

    def exited(self, now: float, membership: Membership, event: MasterJobExited) -> None:
        """Note that a job has returned or failed without being cancelled."""
        self.account.exited(now, event)
        if not event.error and (gates := _open_gates(membership)) is not None:
            # The node may have switched between the job's question and its return.
            has_missed = any(version <= gates.final for version in event.closed_gates)
            self._returned = {**self._returned, event.name: None if has_missed else gates}

    def ended(self, now: float, name: str) -> tuple[Resign | SetAway, ...]:
        """Note that a job has ended. After the last one, return the commands that have waited."""
        self.running = {other: epoch for other, epoch in self.running.items() if other != name}
        self._cancelled -= {name}
        self._forget_return(name)
        self.account.ended(now, name)
        if self.running:
            return ()
        postponed, self._postponed = self._postponed, ()
        return postponed

    def take(self, now: float, membership: Membership, vacant: tuple[str, ...]) -> list[Effect]:
        """Ask for the locks of the vacant jobs that this node could run."""
        record = membership.view.record if membership.view is not None else None
        if record is None:
            return []
        own = self._runnable(now, membership)
        return self.holding.take(now, record, (name for name in vacant if name in own))

    def needs_masters_lock(self) -> bool:
        """True while the next master could begin a job that has not ended."""
        return any(name not in self.holding.locks for name in self.running)

    def needs_new_term(self, now: float, membership: Membership) -> bool:
        """True if this master could run a job that it has offered; see `job_offers`."""
        offered = self.offers.offered
        return bool(offered) and not offered.isdisjoint(self._runnable(now, membership))

    def reconcile(
        self,
        now: float,
        membership: Membership,
        mastership: Mastership,
        master: Master,
        *,
        stays: bool,
    ) -> list[Effect]:
        """Start, cancel and offer jobs. `stays` says whether this node is to stay the master."""
        own = self._runnable(now, membership)
        safe_s = _may_begin_at_s(master, mastership) if stays else inf
        term = master.epoch if master.snapshot is not None else 0
        if term != self.offers.epoch:
            self.offers = self.offers.begin(term, master.snapshot)
        offers: list[Effect] = []
        may_add = self.offers.is_clear_of(master.job_plan)
        if term:
            # A master that cannot run its own jobs hands its role over, unless a hook keeps it.
            has_hook = master.hooks.is_running or bool(master.hooks.failure)
            kept = {*(own if has_hook else membership.process.jobs), *self.running}
            offers = self.offers.reconcile(
                now, mastership.token, master.job_plan, kept, may_add=may_add and now >= safe_s
            )
        begins_s = self._hesitate(now, mastership, master, safe_s if own else inf)
        permits = self._permits_by_job_locks(membership, own)
        if now >= begins_s:
            names = tuple(name for name in own if may_add or name in self.running)
            permits |= self._permits_as_master(now, mastership, master, names)
        permits = {name: permit for name, permit in permits.items() if now < permit.until_s}
        effects = self._run_only(now, permits)
        effects += self._begin_returned(now, permits, _open_gates(membership))
        effects += self.holding.maintain(now, self.running)
        wakes = [safe_s, begins_s, self.offers.asks_s, self.holding.next_extension_s]
        wakes += [min(one.until_s, _lease_ends_s(membership)) for one in permits.values()]
        wakes_s = min((at_s for at_s in wakes if at_s > now), default=inf)
        if wakes_s not in (self._wakes_s, inf):
            self._wakes_s = wakes_s
            effects.append(membership.timers.set(Timer.MASTER_JOBS, wakes_s))
        return offers + effects

    def report(self, now: float, membership: Membership) -> list[Effect]:
        """Tell the store how the jobs fare, and whether this node could run them."""
        self.account.follow(now)
        runs = tuple(self.account.runs.values())
        # The store is told that the node operates only once its earlier operations have ended.
        operates = membership.operating is not None and not membership.switch.finishing
        if (runs, operates) == (membership.process.runs, self._operates):
            return []
        membership.process, self._operates = replace(membership.process, runs=runs), operates
        if not membership.registered or membership.view is None:
            return []
        # An unverified store takes no reports, so the node must check in early.
        membership.registration.renew |= not membership.view.verified
        return Follower(membership).request_next(now)

    def timer_fired(self) -> None:
        """Let `reconcile` set the timer again, in case it has fired a little early."""
        self._wakes_s = inf

    def _runnable(self, now: float, membership: Membership) -> tuple[str, ...]:
        """Return the jobs that this node would run if it had their locks."""
        if self._postponed or now >= _lease_ends_s(membership) or not _gets_work(membership):
            return ()
        return membership.process.jobs

    def _hesitate(self, now: float, mastership: Mastership, master: Master, safe_s: float) -> float:
        """Return when the master begins its jobs, which is later if it is about to hand over."""
        if safe_s == inf:
            self._hesitates_until_s = inf
        elif now >= safe_s and not self.running and _is_leaving(now, master, mastership):
            # The wait is short, because the master may be kept from handing over.
            self._hesitates_until_s = min(self._hesitates_until_s, now + mastership.ttl_s / 3)
            return self._hesitates_until_s
        return safe_s

    def _permits_as_master(
        self, now: float, mastership: Mastership, master: Master, own: tuple[str, ...]
    ) -> dict[str, _Permit]:
        until_s = _ends_s(mastership.deadline_s, mastership.ttl_s)
        permit = _Permit(mastership.epoch, until_s, master.known.now_ms(now) - now * 1000)
        others = self.offers.elsewhere | self.offers.offered
        return {name: permit for name in own if name not in others}

    def _permits_by_job_locks(
        self, membership: Membership, own: tuple[str, ...]
    ) -> dict[str, _Permit]:
        record = membership.view.record if membership.view is not None else None
        newest = max(1, record.epoch if record is not None else 0)  # offers end with their term
        return {
            name: _Permit(
                lock.extension.epoch, _ends_s(lock.deadline_s, self.holding.ttl_s), lock.zero_ms
            )
            for name, lock in self.holding.locks.items()
            if name in own and lock.term >= newest
        }

    def _begin_returned(
        self, now: float, permits: Mapping[str, _Permit], gates: _OpenGates | None
    ) -> list[Effect]:
        """Begin the jobs again that have returned before they saw all of these gates open."""
        effects: list[Effect] = []
        for name, known in self._returned.items():
            if name not in self._cancelled and gates and (known is None or known < gates):
                self._forget_return(name)
                self.account.began(now, permits[name].zero_ms, name)
                effects.append(RunMasterJob(name, permits[name].epoch))
        return effects

    def _forget_return(self, name: str) -> None:
        self._returned = {other: at for other, at in self._returned.items() if other != name}

    def _run_only(self, now: float, permits: Mapping[str, _Permit]) -> list[Effect]:
        """Cancel the jobs that lack a permit for their epoch, and begin the permitted ones."""
        effects: list[Effect] = []
        for name, epoch in self.running.items():
            is_permitted = name in permits and permits[name].epoch == epoch
            if not is_permitted and name not in self._cancelled:
                self._cancelled |= {name}
                self.account.cancelled(name)
                effects.append(StopMasterJob(name))
        for name, permit in permits.items():
            if name not in self.running:
                self.running = {**self.running, name: permit.epoch}
                self.account.began(now, permit.zero_ms, name)
                effects.append(RunMasterJob(name, permit.epoch))
        return effects


def remember_jobs(membership: Membership) -> list[Effect]:
    """Save the names of new jobs on the node's disk; `job_plan` says why."""
    state, jobs = membership.disk.newest, membership.process.jobs
    past = state.past_jobs
    if past is None or membership.saving or not membership.registered or {*jobs} <= {*past.names}:
        return []
    past = replace(past, names=tuple(sorted({*past.names, *jobs})))
    # Without these names, a renamed job could pass as that of another program, and run twice.
    return membership.disk.save(replace(state, past_jobs=past))  # mutant: R90 past


def _open_gates(membership: Membership) -> _OpenGates | None:
    operating = membership.operating
    return None if operating is None else _OpenGates(operating, membership.provisional or operating)


def _may_begin_at_s(master: Master, mastership: Mastership) -> float:
    """Return from when on no node can run a job under a lock that the store has lost."""
    if master.snapshot is None:
        return inf
    if master.snapshot.verified:
        return 0.0
    # The previous master may still trust a lock that the store has lost. The wait ends with the
    # quarantine, because a dead member could delay the verification for good (R72).
    return master.quarantine.until_at_least_s(mastership.ttl_s)  # mutant: R72 lost, R72 dead


def _is_leaving(now: float, master: Master, mastership: Mastership) -> bool:
    return mastership.may_make_way(now) and master.may_hand_over_soon(now)


def _ends_s(deadline_s: float, duration_s: float) -> float:
    """Return when to cancel a job, unless the lock or the lease with this deadline is extended."""
    # A job needs time to end, and must have ended before another node can take the lock (R72).
    return deadline_s - duration_s * _ENDING_SHARE  # mutant: R72 early


def _lease_ends_s(membership: Membership) -> float:
    lease = membership.lease
    return _ends_s(lease.deadline_s, lease.duration_s) if lease.duration_s else inf


def _gets_work(membership: Membership) -> bool:
    """True if the program serves, and no rollout has drained it or is about to."""
    if membership.operating is None or membership.process.is_closed:
        return False
    record = membership.view.record if membership.view is not None else None
    turn = record.rollout.turn_of(membership.config.id) if record and record.rollout else None
    progress = membership.disk.newest.turn_progress
    if progress is None:
        return turn is None
    return progress.state is TurnState.ENDED and (turn is None or turn.id == progress.turn)
