"""Exclusion of members whose lease has ended.

Theory of operation: a member that cannot renew its lease suspends itself (R6), and the store's side
of the lease lasts longer (R7). So a member that is excluded after that does not operate. Renewals
are not broadcast, so the master's copy may be outdated. The store therefore checks the lease again,
and a refusal contains its new end. The store also checks that the lease is still the one the master
knows, because its clock may have jumped.

Members that are away are never excluded automatically. They mean to return, and their software may
be only half installed. Excluding one would also let a rollout take down another member in its place
(R29). A rollout of a release that kills agents could then take down one member after another (S15).
So an operator decides, and is told that the lease has ended.

After an outage of the store, or a jump of its clock, all leases have ended, and each member must
have time to renew its own. So a new master first waits for the length of that member's lease. Only
the first master after the end of a lease does so: where workers are recycled, none may stay in
office for that long.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from peerupgrade.core.messages.requests import Exclude
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.snapshot import Snapshot


def next_exclusion(snapshot: Snapshot, now_ms: int, since_ms: int) -> Exclude | None:
    """Return the request to exclude the next member whose lease has ended, if there is one.

    Both times are on the store's clock. `since_ms` is when this master first read the store, or
    noticed a jump of that clock. No member is excluded until the full length of its lease has
    passed since then, so that it has time to renew.
    """
    record = snapshot.record
    # A store that may have lost writes may also have lost renewals (R16).
    if record is None or not snapshot.verified:  # mutant: R16e
        return None
    for member, due_ms in _due(snapshot, since_ms):
        if due_ms <= now_ms:
            late_s = (now_ms - member.lease_until_ms) / 1000
            reason = f"its lease ended {late_s:.1f} s ago"
            return Exclude(
                id=member.id,
                by=record.master,
                reason=reason,
                confirm_stopped=False,
                incarnation=member.incarnation,
                lease_until_ms=member.lease_until_ms,
            )
    return None


def overdue_members(snapshot: Snapshot, now_ms: int, since_ms: int) -> list[Member]:
    """Return all members that `next_exclusion` would exclude now, one after the other."""
    return [member for member, due_ms in _due(snapshot, since_ms) if due_ms <= now_ms]


def exclusion_times_ms(snapshot: Snapshot, since_ms: int) -> list[int]:
    """Return the times at which members can be excluded unless they renew their leases."""
    return [due_ms for _, due_ms in _due(snapshot, since_ms)] if snapshot.verified else []


def _due(snapshot: Snapshot, since_ms: int) -> Iterator[tuple[Member, int]]:
    master = snapshot.record.master if snapshot.record is not None else ""
    for member in snapshot.members.values():
        # A member that is away means to return. Excluding it would let a rollout take down another
        # member in its place (R29).
        if (  # mutant: R7c
            member.lease_ms
            and member.membership is not MembershipState.AWAY
            and member.id != master
        ):
            # Without this, each new master would give a dead member the time of another lease.
            was_missed = member.missed_at_ms >= member.lease_until_ms  # mutant: R7 masters
            from_ms = min(since_ms, member.missed_at_ms) if was_missed else since_ms
            # After an outage or a change of master, a living member needs time to renew its lease.
            yield member, max(member.lease_until_ms, from_ms + member.lease_ms)  # mutant: R7b


def with_renewed_lease(snapshot: Snapshot, name: str, lease_until_ms: int) -> Snapshot:
    """Return a copy of the snapshot in which a member's lease ends at `lease_until_ms`."""
    members, known = dict(snapshot.members), snapshot.members.get(name)
    if known is not None:
        members[name] = replace(known, lease_until_ms=lease_until_ms)
    return snapshot.updated(members=members)
