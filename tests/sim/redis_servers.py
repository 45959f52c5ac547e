"""Simulated Redis servers: the store's real rules, and the ways in which Redis loses writes."""

from __future__ import annotations

from collections.abc import Sequence
from copy import copy
from dataclasses import dataclass, field
from typing import TypeAlias

from msgspec.structs import replace

from peerupgrade.adapters.memory_store import (
    LockState,
    StoreState,
    acknowledge,
    execute,
    execute_lock,
)
from peerupgrade.adapters.memory_store.ledger import Ledger
from peerupgrade.core.messages import requests
from peerupgrade.core.messages.broadcasts import Broadcast, FloorAcknowledged
from peerupgrade.core.messages.locks import LockReply, LockRequest
from peerupgrade.core.messages.replies import Claimed, Done, Failed, Imported, Reply
from peerupgrade.core.model.receipts import Receipt
from peerupgrade.core.model.record import ClusterRecord

_Reads: TypeAlias = (
    requests.ReadRecord
    | requests.ReadSnapshot
    | requests.ReadCheckIns
    | requests.Fetch
    | requests.Scan
    | requests.CountJobs
)
# Requests that are acknowledged only once a replica has them.
_Promise: TypeAlias = (
    requests.SetHold
    | requests.ReleaseHold
    | requests.SetHolds
    | requests.SetRollout
    | requests.SetDowngrade
    | requests.SetFreezes
    | requests.SetBake
    | requests.SetVanished
    | requests.SetRepartition
    | requests.Exclude
    | requests.TakeSlot
    | requests.SkipMigration
    | requests.DecideMigration
)
# How long an isolated primary accepts writes after its replica was promoted (R21). That is up to
# `min-replicas-max-lag` plus 2 seconds, minus the time until the promotion. It is 0 with the
# guide's settings, and has this value with the defaults of Redis and an immediate promotion.
DEFAULT_LAG_S = 12.0
# The longest such time that leases tolerate without a longer `quarantine_s`.
REPLICA_LAG_S = 1.0


@dataclass(slots=True)
class SimStore:
    """A simulated Redis server that acts as the store, with a second copy of its data that lags.

    Attributes:
        copy: The data that survives a failover or an unclean restart.
        full: Whether the server is out of memory, and refuses writes.
        refuses_writes_from_s: When it starts to refuse writes because its replica is gone, as with
            `min-replicas-to-write` (R21).
        process, identity: The number and the name of the server process. Both change with a restart
            or a failover, by which nodes notice that writes may be lost.
        is_anonymous: Whether the server hides its process, so that the identity comes from the
            `ledger` of receipts. `ledger_copy` is the replica's copy of that ledger.
        unnoticed: The receipts of the writes that were lost since the identity last changed. Only
            the checker reads them.
        skew_ms: How far the server's clock is ahead.
    """

    with_replica: bool
    state: StoreState = field(default_factory=StoreState)
    copy: StoreState = field(default_factory=StoreState)
    up: bool = True
    replica_up: bool = True
    full: bool = False
    refuses_writes_from_s: float = float("inf")
    process: int = 1
    identity: str = field(init=False)
    skew_ms: int = 0
    is_anonymous: bool = False
    ledger: Ledger = field(default_factory=Ledger)
    ledger_copy: Ledger = field(default_factory=Ledger)
    unnoticed: frozenset[Receipt] = frozenset()

    def __post_init__(self) -> None:
        self._identify()

    def receipt_for(self, request: requests.Request) -> Receipt | None:
        """Return the receipt that comes with the reply to a request that was just executed."""
        has_one = self.is_anonymous and not isinstance(request, requests.DocumentRequest)
        return self.ledger.latest if has_one else None

    def _check_receipts(
        self, request: requests.ServerRequest, shown: Sequence[Receipt], now_ms: int
    ) -> None:
        self.ledger.check(shown, now_ms)
        if self.ledger.identity != self.identity:
            self.identity, self.unnoticed = self.ledger.identity, frozenset()
        if not isinstance(request, requests.ControlRead):
            self.ledger.issue(now_ms)

    def now_ms(self, now_s: float) -> int:
        """Return what this server's clock shows, in milliseconds, at the simulated time `now_s`."""
        return 1_000_000 + int(now_s * 1000) + self.skew_ms

    @property
    def verified_record(self) -> ClusterRecord | None:
        """The cluster record, or None if it is missing or the store is unverified."""
        record = self.state.record
        return record if record is not None and record.identity == self.identity else None

    def execute(
        self, request: requests.ServerRequest, now_s: float, shown: Sequence[Receipt] = ()
    ) -> tuple[Reply, list[Broadcast]]:
        """Execute a request on this server, and return the reply and the resulting broadcasts.

        Writes that must survive a failover, such as the master's decisions, are also copied to the
        replica. If the replica is unreachable, the reply says that they are not durable.
        """
        if not isinstance(request, _Reads) and not self._writable(now_s):
            return Failed("the server refuses writes"), []
        if self.receipt_for(request) is not None:
            self._check_receipts(request, shown, self.now_ms(now_s))
        # The replicas must have the floor before the raise, so no raise is sent ahead (R73).
        if self.with_replica and isinstance(request, requests.Commit):  # mutant: R73 replica
            request = replace(request, raise_ahead=None)
        reply, messages = execute(self.state, request, self.now_ms(now_s), self.identity)
        waits = isinstance(
            request, requests.Commit | requests.Claim | requests.Fence | requests.Import | _Promise
        )
        if waits and isinstance(reply, Done | Claimed | Imported) and self.with_replica:
            reply = reply if self.replicate() else _not_durable(request, reply)
        return reply, messages

    def execute_lock(self, request: LockRequest, now_s: float) -> tuple[LockReply, list[Broadcast]]:
        """Execute a request about the master's lock; return the reply and the broadcasts."""
        if not self._writable(now_s):
            return LockReply(granted=False, answered=False), []
        now_ms = self.now_ms(now_s)
        return execute_lock(self.state.lock, request, now_ms, self.state, self.identity)

    def acknowledge(self, message: FloorAcknowledged, now_s: float) -> requests.Commit | None:
        """Count an acknowledgement. After the last one, return the raise that was sent ahead."""
        if not self._writable(now_s):
            return None
        return acknowledge(self.state, message, self.now_ms(now_s))

    def _writable(self, now_s: float) -> bool:
        # An isolated primary must stop writing before its replica is promoted (R21).
        return not self.full and now_s < self.refuses_writes_from_s  # mutant: R21

    def replicate(self) -> bool:
        """Copy all data to the replica; return False if the replica is unreachable."""
        if self.with_replica and not self.replica_up:
            return False
        self.copy, self.ledger_copy = self.state.copy(), self.ledger.copy()
        return True

    def clone(self) -> SimStore:
        """Return a copy of this simulated server that changes independently."""
        store = copy(self)
        store.state, store.copy = self.state.copy(), self.copy.copy()
        store.ledger = self.ledger.copy()
        return store

    def restart(self) -> None:
        """Restart the simulated server as a new process, without losing any data."""
        self.rename()
        self.up = True

    def rename(self) -> None:
        """Give the server a new identity without losing data, as when a replica is promoted.

        The identity stands for Redis's replication id. Nodes take its change as a sign that writes
        may have been lost.
        """
        self.process += 1
        self._identify()

    def lose(self) -> None:
        """Fail over to the replica, or restart uncleanly, losing the last writes either way."""
        self.restart()
        self.state = self.copy.copy()
        self._lose_receipts()

    def abandon(self, now_s: float, lag_s: float = REPLICA_LAG_S) -> SimStore:
        """Fail over to the replica, and return the old primary, which writes on for `lag_s`."""
        old = SimStore(
            with_replica=True,
            state=self.state,
            replica_up=False,
            refuses_writes_from_s=now_s + lag_s,
            process=self.process,
            skew_ms=self.skew_ms,
            is_anonymous=self.is_anonymous,
            ledger=self.ledger,
        )
        self.lose()
        return old

    def wipe(self) -> None:
        """Empty the server (FLUSHALL); the process stays the same."""
        self.state = StoreState()
        self.copy, self.ledger_copy = StoreState(), Ledger()
        self._lose_receipts()

    def _lose_receipts(self) -> None:
        old, self.ledger = self.ledger, self.ledger_copy.copy()
        lost = old.times_ms.items() - self.ledger.times_ms.items()
        self.unnoticed |= {Receipt(old.renamed_ms, number, at_ms) for number, at_ms in lost}
        self._identify()

    def _identify(self) -> None:
        self.identity = self.ledger.identity if self.is_anonymous else f"process{self.process}"


def _not_durable(request: requests.ServerRequest, reply: Done | Claimed | Imported) -> Reply:
    if isinstance(request, _Promise):
        # An operator relies on such a write, so it fails if a failover could lose it (R23).
        return Failed("the replicas have not confirmed it")  # mutant: R23
    return replace(reply, durable=False)


@dataclass(slots=True)
class SimLockServer:
    """A simulated Redis server that only votes on the master's lock, as in Redlock."""

    up: bool = True
    state: LockState = field(default_factory=LockState)

    def execute_lock(self, request: LockRequest, now_s: float) -> tuple[LockReply, list[Broadcast]]:
        """Execute a request about the master's lock; return the reply and the broadcasts."""
        return execute_lock(self.state, request, int(now_s * 1000))
