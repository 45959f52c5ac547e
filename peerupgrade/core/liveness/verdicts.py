"""Decides which members are alive, for the master, for every other node and for commands (R55).

Theory of operation: each member checks in with the store every few seconds, and the store notes the
time. Gossip is a second witness, if the cluster has it.

    reaches the store   answers gossip     verdict
    yes                 either             alive
    no                  yes                cut off
    no                  no, or no gossip   down

Both witnesses are late, and the two possible mistakes have different prices. Taking a dead member
for alive exceeds a budget, so the first doubt makes a member "suspected", which counts against
budgets. Taking a live member for dead can roll back the cluster, so that needs a long silence.

A member whose entry has no interval for check-ins is judged by gossip alone. So is everyone while
the store cannot record check-ins. No verdict removes a member, or lets the version rise (R5, R19).
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from enum import Enum, auto
from functools import cached_property
from math import inf

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.snapshot import Snapshot, once_for_each

ANSWER_MS = 2000  # how long a busy member may take to check in, once that is due
_MISSED_MAX = 3  # a member that has missed so many check-ins does not reach the store


class Verdict(Enum):
    """What is known about whether a member's node runs."""

    ALIVE = auto()
    SUSPECTED = auto()  # the next seconds will tell
    CUT_OFF = auto()  # it serves, but cannot be given work
    DOWN = auto()
    STOPPED = auto()  # it fell silent after it had reported that it does not serve


class Evidence(Struct, frozen=True):
    """What one node knows about the members, beyond the store. Times are on the store's clock.

    Attributes:
        answering: The nodes that answer gossip.
        lost_at_ms: Since when gossip has had no answer from each node that it misses.
        failed: Those of them that gossip has declared dead.
        store_works: Whether the store is recording check-ins.
        store_since_ms: Since when that is known. The store itself may have caused earlier silence.
    """

    answering: Container[str] = ()
    lost_at_ms: Mapping[str, int] = msgspec.field(default_factory=dict)
    failed: Container[str] = ()
    store_works: bool = True
    store_since_ms: int = 0


class Liveness(Struct, frozen=True, dict=True):
    """The verdict on each member that is not simply alive."""

    verdicts: Mapping[str, Verdict] = msgspec.field(default_factory=dict)

    def of(self, name: str) -> Verdict:
        """Return the verdict on one member."""
        return self.verdicts.get(name, Verdict.ALIVE)

    def is_alive(self, name: str) -> bool:
        """True if a member can be expected to carry out an order that is written to the store."""
        return name not in self.verdicts

    def names(self, *wanted: Verdict) -> frozenset[str]:
        """Return the members with any of these verdicts."""
        return frozenset(name for name, verdict in self.verdicts.items() if verdict in wanted)

    @cached_property
    def unreachable(self) -> frozenset[str]:
        """The members that count against budgets and slots, because they are or may be down."""
        return self.names(Verdict.SUSPECTED, Verdict.DOWN)


NO_EVIDENCE = Evidence()
ALL_ALIVE = Liveness()


def judge(snapshot: Snapshot, evidence: Evidence = NO_EVIDENCE, called_ms: int = 0) -> Liveness:
    """Decide which members are alive.

    Silence is measured up to the moment when the snapshot was read. Check-ins are not broadcast, so
    an old snapshot would otherwise accuse everyone. `called_ms` is the time of the caller's last
    roll call, or 0; a member that has not checked in since then is suspected.
    """
    # Once a verification has begun, members check in by sending their saved state again.
    is_verifying = snapshot.record is not None and not snapshot.record.identity
    asks_store = evidence.store_works and (snapshot.verified or is_verifying)  # mutant: R55 verify
    if snapshot.unverified_since_ms > evidence.store_since_ms:
        evidence = replace(evidence, store_since_ms=snapshot.unverified_since_ms)
    late = groups.names_where(snapshot, _is_late, snapshot.now_ms, called_ms)
    verdicts = {}
    for name in sorted(late.union(evidence.lost_at_ms)):
        member = snapshot.members.get(name)
        if member is None:
            continue
        # With gossip alone, a closed port would make a healthy member look dead (R55).
        if asks_store and member.check_in_ms:  # mutant: R55 store
            verdict = _by_both(member, snapshot.now_ms, evidence, is_late=name in late)
        else:
            verdict = _by_gossip(name, evidence)
        if verdict is not Verdict.ALIVE:
            verdicts[name] = verdict
    return Liveness(verdicts)


def failed_names(snapshot: Snapshot, liveness: Liveness) -> frozenset[str]:
    """Return the members that have been down for long enough to pause or roll back a rollout.

    A short break in a member's network silences both witnesses at once, and must not do that.
    """
    down = map(snapshot.members.__getitem__, liveness.names(Verdict.DOWN))
    return frozenset(  # mutant: R55 patience
        member.id
        for member in down
        if not member.check_in_ms or _is_long_silent(member, snapshot.now_ms)
    )


@once_for_each
def stopped_names(snapshot: Snapshot) -> frozenset[str]:
    """Return the members that have said that they do not serve, and have long been silent since.

    A node that is only restarted is usually back sooner.
    """
    away = groups.by_membership(snapshot).get(MembershipState.AWAY, ())
    return frozenset(
        member.id
        for member in map(snapshot.members.__getitem__, away)
        if member.check_in_ms and _is_long_silent(member, snapshot.now_ms)
    )


def may_be_down_at_ms(member: Member, evidence: Evidence) -> float:
    """Return the earliest time at which a member that stays silent can be judged to be down."""
    if not member.check_in_ms:
        return 0 if member.id in evidence.failed else inf
    is_lost = evidence.lost_at_ms.get(member.id, 0) > member.seen_at_ms
    silence_ms = member.check_in_ms + ANSWER_MS if is_lost else _MISSED_MAX * member.check_in_ms
    return member.seen_at_ms + silence_ms + 1


def _is_long_silent(member: Member, now_ms: int) -> bool:
    return now_ms - member.seen_at_ms > _MISSED_MAX * member.check_in_ms


def _is_late(now_ms: int, called_ms: int, member: Member) -> bool:
    """True if a member has missed its regular check-in, or has not answered the roll call."""
    if not member.check_in_ms:
        return False
    return member.seen_at_ms < called_ms or _is_overdue(member, member.seen_at_ms, now_ms)


def _is_overdue(member: Member, since_ms: int, now_ms: int) -> bool:
    return now_ms - since_ms > member.check_in_ms + ANSWER_MS


def _by_gossip(name: str, evidence: Evidence) -> Verdict:
    if name in evidence.failed:
        return Verdict.DOWN
    return Verdict.SUSPECTED if name in evidence.lost_at_ms else Verdict.ALIVE


def _by_both(member: Member, now_ms: int, evidence: Evidence, *, is_late: bool) -> Verdict:
    seen_ms, serves = member.seen_at_ms, member.membership is MembershipState.SERVING
    # If the member has checked in since gossip lost it, the fault is with gossip.
    is_lost = evidence.lost_at_ms.get(member.id, 0) > seen_ms  # mutant: R55 gossip
    # No member can check in during an outage of the store, so silence counts only from its end.
    if _is_overdue(member, max(seen_ms, evidence.store_since_ms), now_ms):  # mutant: R55 outage
        if is_lost:  # two witnesses agree, so there is no need to wait for more missed check-ins
            return _by_gossip(member.id, evidence)
        if _is_long_silent(member, now_ms):
            if member.id in evidence.answering and not member.has_lease_ended(now_ms):
                return Verdict.CUT_OFF
            return Verdict.DOWN if serves else Verdict.STOPPED
    return Verdict.SUSPECTED if is_lost or (is_late and serves) else Verdict.ALIVE
