"""Which members the cluster has, and which of them the store has forgotten.

A store that loses writes may forget that a node is a member. The cluster cannot wait for a node
that it does not know, so the checks of the invariants leave such a node out until it has registered
again.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from math import inf

from peerupgrade.core.messages.replies import Admitted, Attached, Done, Failed, Refused
from peerupgrade.core.messages.requests import Admit, Attach, Exclude, Init, Leave
from peerupgrade.core.model.member import Member
from tests.sim.invariants import OperatingNode
from tests.sim.machines.kernel import Kernel
from tests.sim.machines.machine import Machine
from tests.sim.machines.observed import StoreServed
from tests.sim.redis_servers import REPLICA_LAG_S, SimStore

_INFORMED_S = (
    3.0  # a node that was cut off learns within this time what it missed, time-outs included
)


@dataclass(slots=True)
class Registrations:
    """Tracks the true members of a simulated cluster, even those that the store forgot.

    A registration is a node's name with an incarnation: a number that tells the node's admissions
    to the cluster apart.

    Attributes:
        members: The incarnation of each member, by name.
        excluded: The token and the incarnation of every excluded process.
        lost_exclusions: The excluded processes whose exclusion the store has lost.
        renewed: The excluded processes whose lease had in fact been renewed, each with the time by
            which that lease has ended.
        losses: How often the store has lost writes.
        forgotten: The registrations that the store has lost or replaced, each with the value of
            `losses` when that happened.
        replaced: The forgotten registrations that another process has taken over, perhaps on a
            copied machine.
        left: The name and incarnation of every process that left by itself.
        late: The registrations that were restored only after the store had lost writes a second
            time. Such a node may have missed a rise of the acting version, so it is exempt from
            checks until the time given here.
    """

    members: dict[str, int] = field(default_factory=dict)
    excluded: set[tuple[str, int]] = field(default_factory=set)
    lost_exclusions: set[tuple[str, int]] = field(default_factory=set)
    renewed: dict[tuple[str, int], float] = field(default_factory=dict)
    left: set[tuple[str, int]] = field(default_factory=set)
    losses: int = 0
    forgotten: dict[tuple[str, int], int] = field(default_factory=dict)
    replaced: set[tuple[str, int]] = field(default_factory=set)
    late: dict[tuple[str, int], float] = field(default_factory=dict)

    def writes_lost(self, store: SimStore) -> None:
        """Count a loss of writes, and mark the members that the store has lost as forgotten."""
        self.losses += 1
        kept = {(note.token, note.incarnation) for note in store.state.excluded.values()}
        self.lost_exclusions = self.excluded - kept
        self._forget_missing(store)

    def _forget_missing(self, store: SimStore) -> None:
        registered = store.state.members
        for name, incarnation in self.members.items():
            if name not in registered or registered[name].incarnation != incarnation:
                self.forgotten.setdefault((name, incarnation), self.losses)

    def observe(self, served: StoreServed, current: SimStore) -> None:
        """Update the true list of members after a store has executed a request.

        Any store but the `current` one is an old primary, so a node that registers there is
        forgotten.
        """
        store = served.store
        match served.request, served.reply:
            case (Admit(id=name), Admitted(incarnation=incarnation)) | (
                Attach(member=Member(id=name)),
                Attached(incarnation=incarnation),
            ) if store is not current:
                self.members[name] = incarnation
                self.forgotten.setdefault((name, incarnation), self.losses)
            case Admit(id=name, token=token), Admitted(incarnation=incarnation):
                self._accept_new_start(token, incarnation)
                if name in self.members:  # a copy of a running node takes its place
                    self.forgotten.setdefault((name, self.members[name]), self.losses)
                    self.replaced.add((name, self.members[name]))
                self._registered(name, incarnation)
            case Attach(member=member), Attached(incarnation=incarnation):
                if member.incarnation != incarnation:
                    self._accept_new_start(member.token, incarnation)
                self._attached(store, member, incarnation)
            case Admit(id=name), Refused() if name not in store.state.members:
                # The node was on standby until a verified store refused and removed it.
                self.members.pop(name, None)
            case Leave(id=name, incarnation=incarnation), Done():
                self.members.pop(name, None)
                self.left.add((name, incarnation))
            case Init(), _:
                self._forget_missing(store)  # a cluster that had not formed yet starts over
            case Exclude(id=name), Done() | Failed() if name not in store.state.members:
                self.members.pop(name, None)
                tombstone = store.state.excluded.get(name)
                # A failed exclusion has not reached the replicas, so a failover may undo it.
                if tombstone is not None and isinstance(served.reply, Done):
                    self.excluded.add((tombstone.token, tombstone.incarnation))
            case _:
                pass

    def excuse_lost_renewal(self, world: Kernel, served: StoreServed) -> None:
        """Let an excluded member serve until its lease ends, if the store has lost its renewal.

        An anonymous store notices such a loss only when a node that has seen a lost write reaches
        it. Until then, the store believes that the lease has ended. An old primary may also go on
        renewing the lease for a moment.
        """
        store, request = served.store, served.request
        if not (store.is_anonymous and isinstance(request, Exclude)) or request.confirm_stopped:
            return
        tombstone = store.state.excluded.get(request.id)
        machines = [machine for machine in world.machines.values() if machine.name == request.id]
        witnessed = [receipt for machine in machines for receipt in machine.witnessed]
        if tombstone is not None and any(map(store.ledger.has_lost, witnessed)):
            until_s = world.agenda.now_s + REPLICA_LAG_S + world.config.lease_s
            self.renewed.setdefault((tombstone.token, tombstone.incarnation), until_s)

    def must_not_operate(self, now_s: float) -> set[tuple[str, int]]:
        """Return the excluded processes, without those that may still trust a renewed lease."""
        return {start for start in self.excluded if now_s >= self.renewed.get(start, 0.0)}

    def _accept_new_start(self, token: str, incarnation: int) -> None:
        """Accept a new process that has got the token and incarnation of an excluded one.

        A node that dies before it learns of its admission uses the same token at its next start. If
        the store has lost the exclusion in between, it gives the new process the same incarnation,
        too. That is safe, because the new process is admitted by the usual rules, and the excluded
        one has never operated.
        """
        if (token, incarnation) in self.lost_exclusions:
            self.excluded.discard((token, incarnation))

    def _registered(self, name: str, incarnation: int) -> None:
        self.members[name] = incarnation
        self.forgotten.pop((name, incarnation), None)

    def _attached(self, store: SimStore, member: Member, incarnation: int) -> None:
        self._forget_missing(store)  # a wiped store takes the node's record in place of its own
        registered = store.state.members.get(member.id)
        if registered is None or registered.incarnation != incarnation:
            return
        # The node stays forgotten: the reply tells it that it is outdated, and it suspends itself.
        if _has_settled_without(store, member):
            return
        if self.forgotten.get((member.id, incarnation), self.losses) < self.losses:
            # The store has lost writes again since it forgot this node, perhaps including a raise
            # without the node. The node can learn of that raise only once the store is verified.
            self.late[member.id, incarnation] = inf
        self._registered(member.id, incarnation)

    def store_verified(self, now_s: float) -> None:
        """Set a deadline for the members that are exempt from checks because they returned late.

        These members were missing from the store while it lost writes a second time, so they may
        have missed a rise of the acting version. At `now_s`, the members have finished checking the
        store's contents, and the late ones can learn the current state. Their exemption ends a few
        seconds later.
        """
        self.late = {
            registered: min(until_s, now_s + _INFORMED_S)
            for registered, until_s in self.late.items()
        }

    def known_machines(self, world: Kernel) -> Iterator[Machine]:
        """Yield the machine of each member whose registration the store has not lost.

        Checks that use this list thus ignore the members that the store has forgotten. A separate
        check (S1) notices if one of those behaves as a version below the acting one.
        """
        for name, machine in world.machines.items():
            if name in self.members and (name, self.members[name]) not in self.forgotten:
                yield machine

    def is_cut_off(self, world: Kernel, node: OperatingNode) -> bool:
        """True for a node that the store has forgotten, and that cannot have noticed this yet.

        Such a node is exempt from checks, and stops serving as soon as it notices. A node with a
        lease normally gets no exemption, because a store that has lost writes waits until all
        leases have ended. There are two exceptions, for which the store does not wait: a node in a
        container, and a node whose membership was taken over by a copy of its machine.
        """
        registered = (node.id, node.start[1])
        if world.config.lease_s and not world.config.bake_s and registered not in self.replaced:
            return False
        if registered not in self.forgotten:
            return world.agenda.now_s < self.late.get(registered, 0.0)
        (machine,) = (
            machine
            for machine in world.machines.values()
            if machine.node
            and machine.node.membership.persisted_state.token == node.start[0]
            and machine.node.membership.operating is not None  # not a copy that has just started
        )
        cut_until_s = max(machine.paused_until_s, machine.link.cut_until_s)
        # Only the reply to a report would tell the node, and a full store refuses all reports.
        if world.store.full:
            return True
        return machine.link.times_out or world.agenda.now_s < cut_until_s + _INFORMED_S


def _has_settled_without(store: SimStore, member: Member) -> bool:
    """True if all shared data was converted to a newer version than the member last behaved as."""
    record = store.state.record
    data = record.data if record is not None else None
    return data is not None and member.operating is not None and member.operating < data
