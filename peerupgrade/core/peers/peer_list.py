"""Keeps the list of peers current, so that the program can read it without a round trip.

Theory of operation: a node has no such list until its program first asks for it. Then the node
subscribes to the changes of members, as the master does, and reads the store once. It reads all
members again only if it may have missed a change.

Check-ins are not broadcast. But a member that answers gossip is alive whatever the store says, so
only the check-ins of the other members are read, and only when one of those could be down by now.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from math import inf

from msgspec.structs import replace

from peerupgrade.core.gossip.roster import is_present
from peerupgrade.core.liveness.verdicts import Evidence, may_be_down_at_ms
from peerupgrade.core.liveness.witness import Witness
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.messages.broadcasts import (
    MasterHeartbeat,
    MemberChanged,
    MemberMessage,
    Subscribed,
)
from peerupgrade.core.messages.effects import CallStore, Effect, Requester, Timer
from peerupgrade.core.messages.inputs import (
    BroadcastReceived,
    Input,
    MemberMessagesReceived,
    PacketReceived,
    StoreReplied,
    TimerFired,
)
from peerupgrade.core.messages.packets import Table
from peerupgrade.core.messages.replies import CheckInsRead, Reply, SnapshotRead
from peerupgrade.core.messages.requests import ReadCheckIns, ReadSnapshot
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.peers.known_members import KnownMembers
from peerupgrade.core.peers.peer import Peer, peer_by_gossip, peer_of

_PAUSE_S = 1.0  # after a failed read, and between two reads of check-ins
_CHECK_INS_PER_S = 20_000  # the most that all nodes together read


@dataclass(slots=True)
class PeerList:
    """One node's list of its peers.

    Attributes:
        peers: The list, which is replaced only if it has changed. It is None while neither the
            store nor gossip has told this node of any peer.
        has_read: Whether the first read of the store has ended, even by failing.
    """

    membership: Membership
    witness: Witness
    peers: tuple[Peer, ...] | None = None
    has_read: bool = False
    _known: KnownMembers = field(init=False)
    _places: dict[str, int] = field(default_factory=dict)  # of each name in `peers`
    _snapshot: Snapshot | None = None  # as it was last read
    _revision: int = 0  # of the last change of members that was applied
    _is_stale: bool = True  # whether all members must be read again
    _pending: ReadSnapshot | ReadCheckIns | None = None
    _received: list[MemberChanged] = field(default_factory=list)  # while all members are read
    _has_failed: bool = False
    _replied_s: float = -inf
    _offset_ms: int = 0  # of the store's clock from this node's
    _store_mark: tuple[object, ...] = ()
    _gossip_mark: tuple[object, ...] = ()
    _digest: int = 0  # of the heartbeats
    _changed: list[str] = field(default_factory=list)  # members with a new entry to describe

    def __post_init__(self) -> None:
        self._known = KnownMembers(self.membership.config.id)

    def follow(self, now: float, event: Input) -> list[Effect]:
        """Update the list after the rest of the node has handled an input."""
        has_news = self._receive(now, event)
        view, roster = self.membership.view, self.witness.roster
        store_mark = (view.identity, view.verified, view.verification) if view else ()
        if store_mark != self._store_mark:
            self._store_mark, self._is_stale, has_news = store_mark, True, True
        gossip_mark = (roster.present, roster.not_alive, self._store_works)
        if not has_news and gossip_mark == self._gossip_mark and self._amend(event):
            return []
        self._gossip_mark, self._digest, self._changed = gossip_mark, roster.digest, []
        evidence = self._evidence(now)
        for name in [name for name in self._known.down_ms if name in evidence.answering]:
            del self._known.down_ms[name]
        self._describe()
        return self._read_when_due(now, evidence) if self._pending is None else []

    def _receive(self, now: float, event: Input) -> bool:
        """Apply an input, and return True if it may concern all peers, or the next read."""
        match event:
            case MemberMessagesReceived(messages):
                return self._apply(messages)
            case BroadcastReceived(MemberChanged() as change):
                return self._apply([change])
            case BroadcastReceived(Subscribed(), on_members_channel=True):
                self._is_stale, self._replied_s = True, -inf
            case BroadcastReceived(MasterHeartbeat(members_revision=revision)):
                has_missed = revision != self._revision and self._pending is None
                self._is_stale |= has_missed
                return has_missed
            case StoreReplied(Requester.PEERS, reply=reply):
                self._replied(now, reply)
            case _:
                return isinstance(event, TimerFired) and event.timer is Timer.PEERS
        return True

    def _apply(self, messages: Sequence[MemberMessage]) -> bool:
        changes = [message for message in messages if isinstance(message, MemberChanged)]
        if isinstance(self._pending, ReadSnapshot):
            self._received += changes
        is_sweeping = False
        for change in changes:
            if change.members_revision <= self._revision:
                continue
            self._is_stale |= change.members_revision > self._revision + 1
            self._revision = change.members_revision
            old, new = self._known.members.get(change.id), change.member
            is_sweeping |= self._is_stale or change.id in self._known.down_ms
            is_sweeping |= old is None or new is None or old.membership is not new.membership
            self._changed.append(change.id)
            if change.member is None:
                self._known.remove(change.id)
            else:
                self._known.put(change.member, self.membership.newest_record)
        return is_sweeping

    # --- reading the store ------------------------------------------------------------------------

    def _read_when_due(self, now: float, evidence: Evidence) -> list[Effect]:
        request: ReadSnapshot | ReadCheckIns
        if self._is_stale:
            request, due_s = ReadSnapshot(), self._replied_s + _PAUSE_S * self._has_failed
        else:
            request = ReadCheckIns(self._silent(evidence))
            pause_s = max(_PAUSE_S, len(request.ids) * len(self._known.members) / _CHECK_INS_PER_S)
            due_s = min((self._due_s(name, evidence) for name in request.ids), default=inf)
            due_s = max(due_s, self._replied_s + pause_s)
        if now < due_s:
            return [self.membership.timers.set(Timer.PEERS, due_s)] if due_s < inf else []
        self._pending, self._is_stale = request, False
        return [CallStore(Requester.PEERS, request, 0)]

    def _silent(self, evidence: Evidence) -> tuple[str, ...]:
        """Return the members of which only the store can tell whether they are alive."""
        return tuple(
            name
            for name, member in self._known.members.items()
            if name not in evidence.answering
            and (member.membership is not MembershipState.AWAY or name in self._known.forgotten)
        )

    def _due_s(self, name: str, evidence: Evidence) -> float:
        """Return when a read of a member's check-in could change the list."""
        member = self._known.members[name]
        if name in self._known.down_ms:
            return self._replied_s + (member.check_in_ms / 1000 or inf)
        return (may_be_down_at_ms(member, evidence) - self._offset_ms) / 1000

    def _replied(self, now: float, reply: Reply) -> None:
        request, self._pending = self._pending, None
        self.has_read, self._replied_s = True, now
        self._has_failed = not isinstance(reply, SnapshotRead | CheckInsRead)
        is_first = self._snapshot is None
        if isinstance(reply, SnapshotRead):
            snapshot = reply.snapshot
            self._offset_ms = snapshot.now_ms - round(now * 1000)
            self._known.put_all(snapshot, self._snapshot)
            self._snapshot, self._revision = snapshot, snapshot.members_revision
            self._apply(self._received)
        elif isinstance(reply, CheckInsRead):
            self._offset_ms = reply.now_ms - round(now * 1000)
            self._known.put_check_ins(reply.checked_in_ms, reply.now_ms)
        else:
            self._is_stale = True
        self._received = []
        if self._snapshot is None:
            return
        has_changed = isinstance(reply, CheckInsRead) and not reply.view.takes_check_ins
        evidence = replace(self._evidence(now), store_works=not (self._has_failed or has_changed))
        # A member that has long been silent gets no benefit of the doubt, although this node's
        # store connection and its gossip may both be too young to have given it up.
        if is_first:
            lost = {name: ms for name, ms in evidence.lost_at_ms.items() if name in evidence.failed}
            evidence = replace(evidence, store_since_ms=0, lost_at_ms=lost)
        names = request.ids if isinstance(request, ReadCheckIns) else self._silent(evidence)
        self._known.judge(names, replace(self._snapshot, now_ms=self._store_ms(now)), evidence)

    def _store_ms(self, now: float) -> int:
        return round(now * 1000) + self._offset_ms

    def _evidence(self, now: float) -> Evidence:
        return self.witness.evidence(now, self._store_ms(now))

    @property
    def _store_works(self) -> bool:
        return not self._has_failed and self.membership.store_failed_s is None

    # --- the list ---------------------------------------------------------------------------------

    def _amend(self, event: Input) -> bool:
        """Update only the peers that an input is about; return False if that is not enough.

        Every node hears every change, so a pass over all peers for each would be too slow.
        """
        names, digest = self._changed, self.witness.roster.digest
        if digest != self._digest and isinstance(event, PacketReceived):
            packet = event.packet
            news = packet.heartbeats if isinstance(packet, Table) else packet.news
            names = [heartbeat.id for heartbeat in news if heartbeat.id != self._known.own_name]
        self._changed, self._digest = [], digest
        for name in names:
            if not self.peers or name not in self._known.members or name in self._known.down_ms:
                return False
            at, peer = self._places[name], self._peer(name)
            if peer != self.peers[at]:
                self.peers = (*self.peers[:at], peer, *self.peers[at + 1 :])
        return True

    def _peer(self, name: str) -> Peer:
        known, heartbeat = self._known, self.witness.roster.heartbeats.get(name)
        is_current = self._store_works and name not in known.forgotten
        return peer_of(known.members[name], heartbeat, name in known.down_ms, is_current)

    def _describe(self) -> None:
        known, heard, store_works = self._known, self.witness.roster.heartbeats, self._store_works
        peers = {name: self._peer(name) for name in known.members}
        if not store_works or (self._snapshot is not None and not self._snapshot.verified):
            for name in heard.keys() - peers.keys() - known.observers - {known.own_name}:
                if self._snapshot is None or is_present(heard[name]):
                    peers[name] = peer_by_gossip(heard[name])
        self._places = {name: at for at, name in enumerate(sort_naturally(peers))}
        listed = tuple(peers[name] for name in self._places)
        if listed != self.peers and (listed or self._snapshot is not None):
            self.peers = listed
