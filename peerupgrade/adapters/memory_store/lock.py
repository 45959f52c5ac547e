"""The lock that elects the master, on one in-memory server. Redlock combines several such locks."""

from __future__ import annotations

from typing import assert_never

from peerupgrade.adapters.memory_store.job_locks import vacancies
from peerupgrade.adapters.memory_store.state import LockState, StoreState
from peerupgrade.core.messages.broadcasts import Broadcast, LockReleased, MasterHeartbeat
from peerupgrade.core.messages.locks import (
    AcquireLock,
    ExtendLock,
    LockReply,
    LockRequest,
    ReleaseLock,
    ttl_in,
)


def execute_lock(
    lock: LockState,
    request: LockRequest,
    now_ms: int,
    store: StoreState | None = None,
    identity: str = "",
) -> tuple[LockReply, list[Broadcast]]:
    """Acquire, extend or release the master's lock; return the reply and the broadcasts.

    `store` and `identity` are given if this server is also the store.
    """
    held = bool(lock.token) and now_ms < lock.until_ms
    match request:
        case AcquireLock(token, ttl_ms):
            if held and lock.token != token:
                # If the clock was set back, a dead master's lock would outlast its lifetime (R95).
                if longest_ms := ttl_in(lock.token):  # mutant: R95 lock
                    lock.until_ms = min(lock.until_ms, now_ms + longest_ms)
                return LockReply(False, lock.until_ms - now_ms, lock.epoch), []
            lock.token, lock.until_ms = token, now_ms + ttl_ms
            return LockReply(True, 0, lock.epoch), []
        case ExtendLock() | ReleaseLock() if not held or lock.token != request.token:
            return LockReply(False, 0, lock.epoch), []
        case ExtendLock(_, ttl_ms, epoch):
            lock.until_ms = now_ms + ttl_ms
            lock.epoch = max(lock.epoch, epoch)
            record = store.record if store else None
            known = (record.epoch, record.revision) if record else (0, 0)
            members_revision = store.members_revision if store else 0
            members = len(store.members) if store else 0
            heartbeat = MasterHeartbeat(epoch, *known, members_revision, ttl_ms, identity, members)
            told: list[Broadcast] = [heartbeat, *(vacancies(store, now_ms) if store else ())]
            return LockReply(True, 0, lock.epoch), told if epoch else []  # not master yet
        case ReleaseLock(_, successor):
            lock.token, lock.until_ms = "", 0
            return LockReply(True, 0, lock.epoch), [LockReleased(successor)]
        case _:
            assert_never(request)
