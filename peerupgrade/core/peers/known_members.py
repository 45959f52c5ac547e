"""What a node remembers of the other members, even if the store fails or loses them (R71).

Theory of operation: `core/liveness` decides who is down, and this module remembers its verdicts. A
member that is only suspected stays as it was. One that is down stays down until it checks in or
answers gossip, so an outage of the store revives nobody.

A store that has lost writes lacks members that are alive. Such a *forgotten* member is kept until
it has registered again, or is down like any other silent member.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from msgspec.structs import replace

from peerupgrade.core.liveness.verdicts import Evidence, Verdict, judge
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import Snapshot, is_below_acting


@dataclass(slots=True)
class KnownMembers:
    """The members apart from this node and from observers.

    Attributes:
        down_ms: The members that are down, with the store's time at that verdict.
        forgotten: The members that a store which has lost writes does not list.
        observers: The names of observers, which gossip does not tell from peers.
    """

    own_name: str
    members: dict[str, Member] = field(default_factory=dict)
    down_ms: dict[str, int] = field(default_factory=dict)
    forgotten: set[str] = field(default_factory=set)
    observers: set[str] = field(default_factory=set)
    _lost_writes_ms: int = 0

    def put(self, member: Member, record: ClusterRecord | None) -> None:
        """Take a member's entry from the store."""
        name, known = member.id, self.members.get(member.id)
        if name == self.own_name or member.observes:
            self.remove(name)
            self.observers.update([name] if member.observes else [])
            return
        # An ephemeral node keeps serving while it registers again, as after an outage (R53).
        is_rejected = record is not None and is_below_acting(record, member)
        if known is not None and member.ephemeral and not is_rejected:
            member = replace(member, operating=member.operating or known.operating)
        elif member.membership is MembershipState.STANDBY:
            member = replace(member, operating=None)
        self.members[name] = member
        self.forgotten.discard(name)
        if member.seen_at_ms > self.down_ms.get(name, 0):
            self.down_ms.pop(name, None)

    def remove(self, name: str) -> None:
        """Drop a member that has left or was excluded."""
        self.members.pop(name, None)
        self.down_ms.pop(name, None)
        self.forgotten.discard(name)
        self.observers.discard(name)

    def put_all(self, snapshot: Snapshot, before: Snapshot | None) -> None:
        """Take all members from a snapshot. `before` is the snapshot that was read last."""
        may_lack = before is not None and _may_have_lost_writes(before, snapshot)
        if may_lack:
            self._lost_writes_ms = snapshot.now_ms
        for name in self.members.keys() - snapshot.members.keys() - self.forgotten:
            is_kept = may_lack and name not in self.down_ms
            if is_kept and name not in snapshot.excluded:
                self.forgotten.add(name)
            else:
                self.remove(name)
        for name, member in snapshot.members.items():
            known = self.members.get(name)
            if may_lack and not snapshot.verified:
                if known is None:  # it may have left in one of the lost writes
                    self.down_ms[name] = snapshot.now_ms
                elif member.changed_at_ms < known.changed_at_ms:
                    continue
            self.put(member, snapshot.record)

    def put_check_ins(self, checked_in_ms: Mapping[str, int], now_ms: int) -> None:
        """Take the latest check-ins of some members. `now_ms` is the time of the read."""
        # A time in the future, from before the clock was set back, would keep a dead peer (R95).
        self._lost_writes_ms = min(self._lost_writes_ms, now_ms)
        for name, at_ms in checked_in_ms.items():
            if known := self.members.get(name):
                changed_ms = min(known.changed_at_ms, now_ms)
                self.members[name] = replace(
                    known, checked_in_at_ms=at_ms, changed_at_ms=changed_ms
                )
            if name in self.down_ms:  # after a failover, the store's clock may be behind
                self.down_ms[name] = min(self.down_ms[name], now_ms)
                if at_ms > self.down_ms[name]:
                    del self.down_ms[name]

    def judge(self, names: Collection[str], snapshot: Snapshot, evidence: Evidence) -> None:
        """Note which of these members are down, as of the snapshot's time."""
        members = {name: self.members[name] for name in names if name in self.members}
        since_ms = max(evidence.store_since_ms, self._lost_writes_ms)
        liveness = judge(
            replace(snapshot, members=members), replace(evidence, store_since_ms=since_ms)
        )
        for name in liveness.names(Verdict.DOWN, Verdict.STOPPED):
            if name in self.forgotten:
                self.remove(name)
            else:
                self.down_ms.setdefault(name, snapshot.now_ms)


def _may_have_lost_writes(before: Snapshot, after: Snapshot) -> bool:
    if before.record is None or after.record is None or not after.verified:
        return True
    return (before.record.generation, before.record.verification) != (
        after.record.generation,
        after.record.verification,
    )
