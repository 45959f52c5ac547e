"""Checks the invariants of clusters whose nodes run in containers.

The acting version rises only after all nodes have run the new release for the configured (bake)
time (S40). A node does not serve with a release that it knows to be too old (S41). An observer,
which only follows the acting version, never raises it (S42).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf

from peerupgrade.core.membership.serving import UNKNOWN, serving_behaviour
from peerupgrade.core.messages import requests
from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.messages.replies import Done
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.versions import Version
from peerupgrade.core.node import NodeCore
from peerupgrade.reference_model.invariants import ActingOrder
from peerupgrade.sim.checks.coverage import Coverage
from peerupgrade.sim.checks.judging import ViolationError
from peerupgrade.sim.machines import observed
from peerupgrade.sim.machines.kernel import Kernel
from peerupgrade.sim.machines.machine import Machine

_ROUNDING_S = 0.1  # a master estimates the clock of the store


@dataclass(slots=True)
class PlatformCheck:
    """Checks the safety rules for simulated nodes that run in short-lived containers.

    The cluster closes to an old release only after that release has been gone for the configured
    time. A gate that has opened stays open, unless the acting version is lowered. A node that is
    configured only to follow the acting version never raises it.

    Attributes:
        operated: The last version that each node has behaved as.
        member_s: When the store last had a member with each installed version.
        served: The newest version at which each container has served, and the number of cluster
            downgrades that it knew of then.
    """

    coverage: Coverage
    operated: dict[str, ActingOrder]
    member_s: dict[Version, float] = field(default_factory=dict)
    served: dict[str, tuple[Version, int]] = field(default_factory=dict)

    def observe(self, world: Kernel, what: observed.Observed) -> None:
        """Check the invariants for containers after an event; do nothing in other simulations.

        Raises:
            ViolationError: An invariant does not hold.
        """
        if not world.config.bake_s:
            return
        match what:
            case observed.StoreServed(store=store) if store is world.store:
                if isinstance(what.request, requests.Commit) and isinstance(what.reply, Done):
                    self._committed(world, what)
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

    def _committed(self, world: Kernel, served: observed.StoreServed) -> None:
        before, record = served.before, served.store.state.record
        assert record is not None
        master = world.machines.get(record.master)
        if before is None or before.floor is None or record.floor is None:
            return
        if master is not None and master.observes:
            self.coverage.note("S42")
            if (record.acting_order, record.floor) > (before.acting_order, before.floor) and (
                record.downgrades == before.downgrades
            ):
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
        assert machine.node is not None
        membership = machine.node.membership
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
