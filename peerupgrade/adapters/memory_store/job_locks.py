"""The store's rules for the jobs that the master leaves to other nodes (R90)."""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.adapters.memory_store.state import StoreState, Transaction
from peerupgrade.core.messages.broadcasts import JobsVacant
from peerupgrade.core.messages.replies import (
    Conflict,
    Fenced,
    JobHeld,
    JobsOffered,
    Reply,
    Unverified,
)
from peerupgrade.core.messages.requests import HoldJob, OfferJobs
from peerupgrade.core.model.job_locks import JobLock, Offers
from peerupgrade.core.model.record import epoch_by_clock


def offer_jobs(tx: Transaction, request: OfferJobs) -> Reply:
    """Replace the master's offers, and return the jobs that are still locked."""
    state = tx.state
    if not tx.view.takes_check_ins:
        return Unverified(tx.view)  # the store may have forgotten a newer master
    if tx.is_fenced(request.epoch, request.token):
        return Fenced(tx.view)
    earlier = state.offered
    # A delayed request could offer a job that the master has since begun to run itself.
    # mutant: R90 late
    if earlier is not None and earlier.epoch == request.epoch and request.number <= earlier.number:
        return Conflict(tx.view)
    state.offered = request
    _expire_locks(tx)
    tx.broadcasts += vacancies(state, tx.now_ms)
    return JobsOffered(tuple(sorted(state.job_locks)), tx.view)


def hold_job(tx: Transaction, request: HoldJob) -> Reply:
    """Take, extend or release the lock of one job."""
    state, record = tx.state, tx.state.record
    if record is None or record.generation != request.generation or not tx.view.takes_check_ins:
        return Unverified(tx.view)
    _expire_locks(tx)
    lock, barred = state.job_locks.get(request.name), _offers(state).get(request.name)
    is_offered = barred is not None and request.id not in barred
    # Whoever has won the master's lock meanwhile could choose an epoch below that of the job.
    has_master = state.lock.token == state.master_token and tx.now_ms < state.lock.until_ms
    epoch = 0
    if not request.epoch:
        # A job that is locked, or is not on offer, may be running on another node (R90).
        if lock is None and is_offered and has_master:  # mutant: R90 taken, R90 offered, R90 master
            known = max(record.epoch, state.lock.epoch)
            epoch = max(known + 1, epoch_by_clock(tx.now_ms))
            state.lock.epoch = epoch  # the next master begins above it; mutant: R90 epoch
    elif lock is not None and (lock.node, lock.epoch) == (request.id, request.epoch):
        epoch = lock.epoch
    if epoch and request.ttl_ms:
        until_ms = tx.now_ms + request.ttl_ms
        state.job_locks[request.name] = JobLock(request.id, epoch, until_ms, request.ttl_ms)
    elif epoch:
        state.job_locks.pop(request.name, None)
        tx.broadcasts += vacancies(state, tx.now_ms)
    return JobHeld(epoch, is_offered, tx.now_ms, tx.view)


def vacancies(state: StoreState, now_ms: int) -> list[JobsVacant]:
    """Return the broadcast that names the offered jobs without a lock, if there are any."""

    def is_locked(name: str) -> bool:
        lock = state.job_locks.get(name)
        # A lock that lasts too long is announced, too, because the next request corrects it.
        return lock is not None and 0 < lock.until_ms - now_ms <= lock.ttl_ms

    names = tuple(name for name in sorted(_offers(state)) if not is_locked(name))
    return [JobsVacant(names)] if names else []


def _offers(state: StoreState) -> Offers:
    offered, record = state.offered, state.record
    # A new master may run the jobs itself, so the offers of its predecessor do not count (R90).
    if offered is None or record is None or offered.epoch != record.epoch:  # mutant: R90 term
        return {}
    return offered.jobs


def _expire_locks(tx: Transaction) -> None:
    """Remove the expired locks, and shorten those that a step of the clock has prolonged."""
    tx.state.job_locks = {
        name: replace(lock, until_ms=min(lock.until_ms, tx.now_ms + lock.ttl_ms))
        for name, lock in tx.state.job_locks.items()
        if tx.now_ms < lock.until_ms
    }
