"""Checks the invariants of clusters whose nodes run in containers.

The acting version rises only after all nodes have run the new release for the configured (bake)
time (S40). A node does not serve with a release that it knows to be too old (S41). An observer,
which only follows the acting version, never raises it (S42). A release that keeps crashing is not
activated (S45).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import combinations
from math import inf

from peerupgrade.core.membership.serving import UNKNOWN, serving_behaviour
from peerupgrade.core.messages import requests
from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.messages.replies import Done
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.versions import Version
from peerupgrade.core.node import NodeCore
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import ViolationError
from tests.sim.invariants import ActingOrder
from tests.sim.machines import observed
from tests.sim.machines.kernel import Kernel
from tests.sim.machines.machine import Machine

# A master only estimates the store's clock, so a bake time may end this much too early.
_ROUNDING_S = 0.1


@dataclass(slots=True)
class PlatformCheck:
    """Checks the safety rules for simulated ephemeral nodes.

    The cluster closes to an old release only after that release has been gone for the configured
    time. A gate that has opened stays open, unless the acting version is lowered. A node that is
    configured only to follow the acting version never raises it.

    Attributes:
        operated: The last version that each node has behaved as.
        member_s: When the store last had a member with each installed version.
        served: The newest `acting_order` at which each container has served.
        members: The members as the store had them before the latest request.
        crashed: The serving members of one release that the master has excluded in a row.
    """

    coverage: Coverage
    operated: dict[str, ActingOrder]
    member_s: dict[Version, float] = field(default_factory=dict)
    served: dict[str, tuple[Version, int]] = field(default_factory=dict)
    members: dict[str, Member] = field(default_factory=dict)
    crashed: list[Member] = field(default_factory=list)

    def observe(self, world: Kernel, event: observed.Observed) -> None:
        """Raise `ViolationError` if an event breaks an invariant of simulated containers."""
        # Only worlds with a bake time run their nodes in containers.
        if not world.config.bake_s:
            return
        match event:
            case observed.StoreServed(store=store) if store is world.store:
                if isinstance(event.request, requests.Commit) and isinstance(event.reply, Done):
                    self._committed(world, event)
                self._follow_crashes(event)
                for member in store.state.members.values():
                    self.member_s[member.installed] = world.agenda.now_s
            case observed.EffectEmitted(machine, Emit(EventName.FELL)):
                # The node announces that it follows a lower version, which is allowed (R53).
                self.served.pop(machine.name, None)
                self.operated.pop(machine.name, None)
            case observed.InputHandled(Machine(node=NodeCore()) as machine):
                self._check_program(world, machine)
            case _:
                pass

    def _follow_crashes(self, served: observed.StoreServed) -> None:
        """Note each container that the master excludes, which counts as a crash (R58)."""
        before, self.members = self.members, dict(served.store.state.members)
        # A container that is a member again was only frozen or cut off.
        self.crashed = [member for member in self.crashed if member.id not in self.members]
        if served.store.verified_record is None:
            self.crashed = []  # the store may have lost them
        request = served.request
        # Only the master's requests have a token. An operator's exclusion is no sign of a crash.
        if not (isinstance(request, requests.Exclude) and request.token):
            return
        gone = before.get(request.id) if request.id not in self.members else None
        # The end of an observer says nothing about its release. Nor does the end of a container
        # that has lost its lease before and come back, because it may only be frozen again.
        counts_as_crash = gone is not None and not (gone.has_woken or gone.observes)
        if gone and counts_as_crash and gone.membership is MembershipState.SERVING:
            self.crashed = [*(old for old in self.crashed if old.installed == gone.installed), gone]

    def _check_crashes(self, before: ClusterRecord, record: ClusterRecord) -> None:
        """Check that a commit does not activate a release within a bake time of its crash loop."""
        for first, second in combinations(self.crashed, 2):
            # A crash loop needs a second container that started after the first one's crash, and
            # that did not last for a bake time (R58).
            is_short_lived = second.seen_at_ms - second.joined_at_ms < second.bake_ms
            is_new = before.acting is not None and second.installed > before.acting
            if not (is_new and is_short_lived and second.joined_at_ms > first.seen_at_ms):
                continue
            self.coverage.note("S45")
            is_recent = record.raised_at_ms < second.lease_until_ms + second.bake_ms
            if record.acting == second.installed and is_recent:
                raise ViolationError(
                    f"S45: raised to {record.acting}, although {first.id} and {second.id} crashed"
                )

    def _committed(self, world: Kernel, served: observed.StoreServed) -> None:
        before, record = served.before, served.store.state.record
        assert record is not None
        master = world.machines.get(record.master)
        if before is None or before.floor is None or record.floor is None:
            return
        self._check_crashes(before, record)
        if master is not None and master.observes:
            self.coverage.note("S42")
            has_risen = (record.acting_order, record.floor) > (before.acting_order, before.floor)
            # A downgrade increases `acting_order`, too, and an observer may finish one (R54).
            is_downgrade = record.downgrades != before.downgrades
            if has_risen and not is_downgrade:
                raise ViolationError(f"S42: the observer {master.name} raises to {record.floor}")
        if record.floor > before.floor:
            self.coverage.note("S40")
            older = (at_s for version, at_s in self.member_s.items() if version < record.floor)
            since_s = world.agenda.now_s - max(older, default=-inf)
            if since_s < world.config.bake_s - _ROUNDING_S:
                raise ViolationError(
                    f"S40: the floor rises to {record.floor}, {since_s:.1f} s after an older"
                    " release was a member"
                )

    def _check_program(self, world: Kernel, machine: Machine) -> None:
        """Check that a container does not serve when too old, and closes no gate (S41)."""
        membership = machine.membership
        behaviour = serving_behaviour(membership, world.clock_s(machine))
        known, installed = membership.newest_record, membership.config.installed
        if behaviour is None or known is None or known.acting is None:
            return
        if membership.operating is None:
            self.coverage.note("S41")
            stored = membership.view.record if membership.view is not None else None
            if stored is not None and stored.acting is not None and stored.acting > installed:
                raise ViolationError(
                    f"S41: {machine.name} serves with {installed}, and knows of {stored.acting}"
                )
        if behaviour is UNKNOWN:
            return
        version, downgrades = self.served.get(machine.name, (behaviour.version, known.downgrades))
        if behaviour.version < version and known.downgrades == downgrades:
            raise ViolationError(f"S41: the gate {version} has closed on {machine.name}")
        if behaviour.version != version or machine.name not in self.served:
            self.served[machine.name] = (behaviour.version, known.downgrades)
