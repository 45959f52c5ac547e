"""Election of the master: Redlock without its I/O.

Theory of operation: the lock lives on N = 1, 3 or 5 independent servers. Server 0 is the store
itself. Its vote is required, because a master can do nothing without the store.

    WAITING    until another node's lease may have ended
    ACQUIRING  a new token was sent to all servers; a quorum that includes the store decides
    CLAIMING   the store checks the token and assigns the next epoch; mastership begins with it
    HOLDING    this node is master, until it releases the lock in time

    validity = ttl - elapsed - (1 % of ttl + 2 ms), counted from before the first request

Once the lock is acquired, it is extended every ttl/3, and never created again. That includes the
time of the claim, which may need a new connection. The validity is the only limit here: every
request gets a reply, if only that the server is silent, and the next one waits for it. A timer
could not tell a silent server from a process that is too busy to read the reply.

This is the Redlock algorithm of the Redis documentation, with two additions: the vote of the store
is required, and each mastership gets an epoch. Redlock alone is not safe, because a master can be
paused until its lock has expired. So here it only keeps contention low. The epoch is a fencing
token: the store refuses every write of a master that does not have the newest one (R1). A master
that was paused therefore need not notice in time.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum

from peerupgrade.core.messages.broadcasts import MasterHeartbeat
from peerupgrade.core.messages.effects import (
    CallLock,
    CallStore,
    Effect,
    Requester,
    SetTimer,
    Timer,
)
from peerupgrade.core.messages.locks import (
    AcquireLock,
    ExtendLock,
    LockReply,
    LockRequest,
    ReleaseLock,
    lock_token,
)
from peerupgrade.core.messages.replies import Claimed, Failed, Reply
from peerupgrade.core.messages.requests import Claim
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.model.chance import Rng

_DRIFT_RATIO = 0.01
_DRIFT_S = 0.002
_JITTER_S = (0.001, 0.020)
# In a large cluster, about this many nodes contend first. The others only do if none succeeds.
_FIRST_CONTENDERS = 10
_OTHERS_WAIT_S, _OTHERS_JITTER_PER_NODE_S = 1.0, 0.0005
_WAIT_S_MIN = 0.005
_HEARTBEAT_DELAY_S = 0.1
# A named successor may be dead, or too busy to be master. Whoever wins in its place names none for
# this long, or the cluster would hardly ever have a master.
_SUCCESSOR_PAUSE_S = 5.0


def validity_s(ttl_s: float, elapsed_s: float) -> float:
    """Return how many seconds the master's lock remains valid after a majority has granted it.

    This is the formula of Redlock, which allows for clock drift. A result of 0 or less means that
    the lock was not acquired.
    """
    return ttl_s - elapsed_s - (ttl_s * _DRIFT_RATIO + _DRIFT_S)


def quorum(servers: int) -> int:
    """Return how many servers must grant a node the lock that makes it master: a majority."""
    return servers // 2 + 1


def lock_timeout_s(ttl_s: float) -> float:
    """Return how many seconds to wait for one server's answer in the election of the master.

    After an extension without an answer, there is still time for a second one.
    """
    return ttl_s / 4


def least_ttl_s(round_trip_s: float) -> float:
    """Return the shortest lifetime of the master's lock that is reliable at this distance.

    A request takes two round trips if the server does not have its script yet.
    """
    return 2 * round_trip_s / lock_timeout_s(1.0)


def safety_margin_s(ttl_s: float) -> float:
    """Return how many seconds before its lock expires a master steps down."""
    return max(0.050, ttl_s * 0.05)


class ElectionPhase(StrEnum):
    """How far this node is in becoming master."""

    WAITING = "waiting"
    ACQUIRING = "acquiring"
    CLAIMING = "claiming"
    HOLDING = "holding"


@dataclass(slots=True)
class Mastership:
    """One node's part in the election of the master. `epoch` is 0 unless it is the master."""

    node_id: str
    servers: int
    ttl_s: float
    rng: Rng
    timers: Timers
    members: int = 1  # the size of the cluster, by the last heartbeat that had it
    phase: ElectionPhase = ElectionPhase.WAITING
    eligible: bool = False
    has_rivals: bool = True
    epoch: int = 0
    token: str = ""
    deadline_s: float = 0.0
    epoch_known: int = 0  # the highest epoch that this node knows
    epoch_floor: int = 0  # what this node's epoch must exceed for the sake of its jobs (R75)
    quorum_lost_since_s: float | None = None
    master_seen_s: float | None = None  # time of the last heartbeat of a master
    _yields_until_s: float = 0.0
    _made_way_epoch: int = 0  # the term that `make_way` has ended, until another master is heard
    _stays_until_s: float = 0.0
    _names_none_until_s: float = 0.0
    has_running_jobs: bool = False  # whether master jobs rely on the lock
    claim_round: int = 0  # the request that acquired the lock; the claim carries its number
    _round: int = 0
    _started_s: float = 0.0
    _votes: dict[int, LockReply] = field(default_factory=dict)

    @property
    def holding(self) -> bool:
        """True while this node is master."""
        return self.phase is ElectionPhase.HOLDING

    @property
    def _has_lock(self) -> bool:
        return self.phase in (ElectionPhase.CLAIMING, ElectionPhase.HOLDING)

    @property
    def round(self) -> int:
        """The number of the latest request to the lock servers; earlier replies are ignored."""
        return self._round

    # --- becoming master --------------------------------------------------------------------------

    def set_eligible(self, now: float, eligible: bool, master: str = "") -> list[Effect]:
        """Start or stop trying to become master; only members are eligible.

        `master` is the last known master. If that is another node, this node first waits to see
        whether that master is still renewing its lock. Otherwise a thousand nodes that join
        together would all request a lock that is taken.
        """
        if eligible == self.eligible:
            return []
        self.eligible = eligible
        if eligible and not self.has_rivals:
            return self.contend(now)  # needs no timer, which a frozen clock would never fire
        if eligible:
            others = master not in ("", self.node_id)
            return [
                self._contend_after(now, self.ttl_s / 3 + _HEARTBEAT_DELAY_S if others else 0.0)
            ]
        return self.resign(now, 0.0)

    def receive_heartbeat(self, now: float, heartbeat: MasterHeartbeat) -> list[Effect]:
        """Note that the master has extended its lock, and postpone trying to take that lock."""
        self.epoch_known = max(self.epoch_known, heartbeat.epoch)
        self.members = heartbeat.members or self.members
        self.master_seen_s = now
        if not self.holding:
            self.quorum_lost_since_s = None  # the master has a quorum
        if heartbeat.epoch > self._made_way_epoch:
            self._made_way_epoch = 0
        if self.phase is ElectionPhase.WAITING and self.eligible:
            return [self._contend_after(now, heartbeat.ttl_ms / 1000)]
        return []

    def receive_release(self, now: float, successor: str = "") -> list[Effect]:
        """Try to get the lock that was just released, but give a named successor a head start."""
        is_named, wait_s = successor == self.node_id, 0.0
        if successor and not is_named:
            self._names_none_until_s, wait_s = now + _SUCCESSOR_PAUSE_S, self.ttl_s / 10
        if self.phase is not ElectionPhase.WAITING or not self.eligible:
            return []
        if is_named:
            return self.contend(now)
        return [self._contend_after(now, wait_s)] if now >= self._yields_until_s else []

    def contend(self, now: float) -> list[Effect]:
        """Try to become master: request the lock from all servers, with a new token."""
        if self.phase is not ElectionPhase.WAITING or not self.eligible:
            return []
        self.phase = ElectionPhase.ACQUIRING
        self.token = lock_token(self.rng.getrandbits(128), self._ttl_ms)
        self._started_s = now
        return self._call_all(AcquireLock(self.token, self._ttl_ms))

    def lock_replied(self, now: float, server: int, round_: int, reply: LockReply) -> list[Effect]:
        """Count one lock server's reply, and act as soon as the majority is clear."""
        self.epoch_known = max(self.epoch_known, reply.epoch)
        if round_ != self._round:
            return []
        self._votes = {**self._votes, server: reply}
        if self.phase is ElectionPhase.ACQUIRING:
            if self._has_quorum():
                return self._lock_acquired(now)
            if self._cannot_win():
                return self._round_lost(now)
        elif self._has_lock and round_ != self.claim_round:
            return self._extension_replied(now)
        return []

    def claim_replied(self, now: float, reply: Reply) -> list[Effect]:
        """Become master if the store has assigned an epoch while the lock is still valid."""
        if self.phase is not ElectionPhase.CLAIMING:
            return []
        if isinstance(reply, Failed) and reply.refused:
            # The next node will fail too, as with a damaged record. If each took the lock as soon
            # as the other released it, they would flood the store with claims.
            self._yields_until_s = now + self.ttl_s / 3
        if not isinstance(reply, Claimed) or self._is_expiring(now):
            return self.resign(now, self.ttl_s / 3)
        self.phase = ElectionPhase.HOLDING
        self.epoch = self.epoch_known = reply.epoch
        # No other node has taken the role that this one gave up, so it stays for a while instead of
        # handing over again and again.
        if self._made_way_epoch:  # mutant: R75 stays
            self._stays_until_s = now + self.ttl_s
        # The first heartbeat goes out at once, unless the claim was so slow that extensions began.
        effects = self.extend(now) if self._round == self.claim_round else []
        return [*effects, self._step_down_timer()]

    # --- remaining master -------------------------------------------------------------------------

    def extend(self, now: float) -> list[Effect]:
        """Extend the master's lock, which also makes the store broadcast the master's heartbeat."""
        if not self._has_lock:
            return []
        self._started_s = now
        self.timers.cancel(Timer.EXTEND)
        return self._call_all(ExtendLock(self.token, self._ttl_ms, self.epoch))

    def _extend_when_due(self, now: float) -> list[Effect]:
        """Plan the next extension. An overdue one needs no timer, which a busy loop would delay."""
        due_s = self._started_s + self.ttl_s / 3
        return self.extend(now) if now >= due_s else [self.timers.set(Timer.EXTEND, due_s)]

    def _extension_replied(self, now: float) -> list[Effect]:
        store = self._votes.get(0)
        if store is not None and store.answered and not store.granted:
            return self.resign(now, 0.0)  # the key has expired or belongs to another node
        if self._has_quorum():
            self.quorum_lost_since_s = None
            self.deadline_s = self._started_s + validity_s(self.ttl_s, 0.0)
            return [*self._extend_when_due(now), self._step_down_timer()]
        if self._cannot_win():
            if self.quorum_lost_since_s is None:
                self.quorum_lost_since_s = now
            return [self.timers.set(Timer.EXTEND, now + self.ttl_s / 10)]
        return []

    def must_step_down(self, now: float) -> bool:
        """True if this node is master, and its lock has expired or is about to."""
        # Once the lock has expired, another master may run the same hooks and jobs.
        return self.holding and self._is_expiring(now)  # mutant: step-down

    def hand_over(self, now: float, successor: str = "") -> list[Effect]:
        """Resign as master, and stay out of the election for a while so that another node wins."""
        if not self.holding:
            return []
        self._yields_until_s = now + self.ttl_s
        return self.resign(now, self.ttl_s, successor)

    def may_make_way(self, now: float, successor: str = "") -> bool:
        """True unless this master must stay for now, because a handover has just failed."""
        return now >= max(self._stays_until_s, self._names_none_until_s if successor else 0.0)

    def make_way(self, now: float, successor: str = "") -> list[Effect]:
        """Hand mastership over, because the upgrade or a master job needs another node as master.

        An example is a master that is next to be upgraded. If no other node took over after the
        last attempt, this node first stays master for the lifetime of one lock. Otherwise the
        cluster would hardly ever have a master to do the other work, and to notify operators.
        """
        if not self.may_make_way(now, successor):
            return []
        self._made_way_epoch = self.epoch
        return self.hand_over(now, successor)

    def resign(self, now: float, wait_s: float, successor: str = "") -> list[Effect]:
        """Stop being or becoming master, and try again after `wait_s`.

        The lock is released without waiting for replies. While master jobs run, it is left to
        expire instead, which gives them time to end (R72).
        """
        if self.phase is ElectionPhase.WAITING:
            return []
        token, self.token = self.token, ""
        self.phase, self.epoch = ElectionPhase.WAITING, 0
        release = self._call_all(ReleaseLock(token, successor))
        effects = [] if self.has_running_jobs else release  # mutant: R72 release
        if self.eligible:
            effects.append(self._contend_after(now, wait_s))
        return effects

    # --- helpers ----------------------------------------------------------------------------------

    @property
    def _ttl_ms(self) -> int:
        return round(self.ttl_s * 1000)

    def _call_all(self, request: LockRequest) -> list[Effect]:
        self._round += 1
        self._votes = {}
        return [CallLock(server, request, self._round) for server in range(self.servers)]

    def _has_quorum(self) -> bool:
        store = self._votes.get(0)
        # A master can do nothing without the store, so the other servers' votes are not enough.
        if store is None or not store.granted:  # mutant: store vote
            return False
        return sum(vote.granted for vote in self._votes.values()) >= quorum(self.servers)

    def _cannot_win(self) -> bool:
        store = self._votes.get(0)
        if store is not None and not store.granted:
            return True
        possible = self.servers - sum(not vote.granted for vote in self._votes.values())
        return possible < quorum(self.servers)

    def _lock_acquired(self, now: float) -> list[Effect]:
        self.quorum_lost_since_s = None
        self.deadline_s = self._started_s + validity_s(self.ttl_s, 0.0)
        if validity_s(self.ttl_s, now - self._started_s) < self.ttl_s / 2:
            return self._round_lost(now)
        self.phase, self.claim_round = ElectionPhase.CLAIMING, self._round
        claim = Claim(self.node_id, self.token, max(self.epoch_known, self.epoch_floor))
        return [CallStore(Requester.MASTERSHIP, claim, self._round), *self._extend_when_due(now)]

    def _round_lost(self, now: float) -> list[Effect]:
        """Give up this attempt to become master; retry when the winner's lock may have expired."""
        unanswered = sum(not vote.answered for vote in self._votes.values())
        unanswered += self.servers - len(self._votes)
        if unanswered > self.servers - quorum(self.servers):
            if self.quorum_lost_since_s is None:
                self.quorum_lost_since_s = now
        else:
            self.quorum_lost_since_s = None
        remaining = sorted(
            0 if server not in self._votes else self._votes[server].remaining_ms
            for server in range(self.servers)
        )
        wait_ms = remaining[quorum(self.servers) - 1]
        if 0 in self._votes:
            wait_ms = max(wait_ms, self._votes[0].remaining_ms)
        # A step of the server's clock may end that lock much sooner than the server says (R95).
        wait_ms = min(wait_ms, self._ttl_ms)  # mutant: R95 retry
        floor_s = self.ttl_s / 3 if unanswered else _WAIT_S_MIN
        return self.resign(now, max(wait_ms / 1000, floor_s))

    def _contend_after(self, now: float, wait_s: float) -> SetTimer:
        jitter_s, members = _JITTER_S, self.members
        if members > _FIRST_CONTENDERS and self.rng.uniform(0, members) > _FIRST_CONTENDERS:
            jitter_s = (0.0, members * _OTHERS_JITTER_PER_NODE_S)
            wait_s += _OTHERS_WAIT_S
        return self.timers.set(Timer.CONTEND, now + wait_s + self.rng.uniform(*jitter_s))

    def _step_down_timer(self) -> SetTimer:
        return self.timers.set(Timer.STEP_DOWN, self.deadline_s - safety_margin_s(self.ttl_s))

    def _is_expiring(self, now: float) -> bool:
        return now >= self.deadline_s - safety_margin_s(self.ttl_s)
