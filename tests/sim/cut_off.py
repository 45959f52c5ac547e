"""Cuts containers off while a change with a migration becomes active, and checks their data (S93).

Theory of operation: every container saves prices in a database, which it reaches even without the
store. It writes euros while its gate is closed, and cents once that is open. The migration converts
the rows that exist when it begins. A row in euros that is acknowledged later stays as it is, and
the next release would read it as cents.

The story also checks the other direction, because refusing everything would be safe: a gate keeps
its answer through an outage that is shorter than the bake time, and the migration does end.
"""

from __future__ import annotations

from math import inf
from random import Random

from peerupgrade.core.membership.closed_gates import closed_until_s
from peerupgrade.core.membership.serving import UNKNOWN, serving_behaviour
from peerupgrade.core.messages import inputs
from peerupgrade.core.messages.requests import SaveHook
from peerupgrade.core.rollout.bake_end import EndBake
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import ViolationError
from tests.sim.machines.kernel import Kernel, WorldConfig
from tests.sim.machines.machine import Machine
from tests.sim.machines.observed import Observed, StoreServed
from tests.sim.world import World

_BAKE_S, _LEASE_S, _POLL_S = 20.0, 4.0, 0.5
_CONTAINERS = 3


class CutOff:
    """One generated story of a deploy, in whose bake time containers lose the store."""

    def __init__(self, rng: Random, coverage: Coverage, *, tracing: bool = False) -> None:
        config = WorldConfig(
            bake_s=_BAKE_S, lease_s=_LEASE_S, bootstrap_expect=1, writes=False, before=()
        )
        self.world = World(config, rng, self._observe, tracing=tracing)
        self._rng, self._coverage = rng, coverage
        self._change = self.world.versions[1]
        self._containers: list[Machine] = []
        self._has_migration_begun = False
        self._lost_s: dict[str, float] = {}  # since when a container may have been without a store

    def play(self) -> None:
        """Raise `ViolationError` if a price changes, or something waits that need not."""
        world, rng = self.world, self._rng
        old = self._start(0)
        world.run_for(8.0)
        self._containers = [self._start(1) for _ in range(_CONTAINERS)]
        world.run_for(2.0)
        world.feed(old, inputs.Stop(leave=True))
        # The first container keeps its store, so that the upgrade can go on.
        for machine in self._containers[1:]:
            self._run(rng.uniform(0.0, 0.6) * _BAKE_S)
            rng.choice((self._cut, self._cut, self._freeze, world.kill))(machine)
        self._run(rng.uniform(0.0, 0.8) * _BAKE_S)
        rng.choice((lambda: None, self._end_bake, self._replace_master, self._restart_store))()
        self._run(3.5 * _BAKE_S)
        record = world.store.state.record
        if record is None or record.data != self._change or not self._has_migration_begun:
            raise ViolationError("S93: the migration still waits after several bake times")

    def _observe(self, _world: Kernel, event: Observed) -> None:
        if isinstance(event, StoreServed) and isinstance(event.request, SaveHook):
            self._has_migration_begun = True  # the story has no other hooks

    def _start(self, release: int) -> Machine:
        machine = self.world.add(f"c{len(self.world.machines)}", release)
        machine.observes = False
        self.world.start(machine)
        return machine

    # --- faults -----------------------------------------------------------------------------------

    def _cut(self, machine: Machine) -> None:
        world, link = self.world, machine.link

        def heal() -> None:
            link.requests_cut = link.answers_cut = False
            # Slow callbacks keep the gate closed for a while, although the lease runs again.
            machine.callback_hangs_s = self._rng.choice((0.0, 3.0))
            world.network.resubscribe(machine)

        world.narrate(f"{machine.name} is cut off")
        link.requests_cut = link.answers_cut = True
        self._lost_s.setdefault(machine.name, world.agenda.now_s)
        world.if_alive_after(machine, self._rng.uniform(0.3, 3.5) * _BAKE_S, heal)

    def _freeze(self, machine: Machine) -> None:
        self._lost_s.setdefault(machine.name, self.world.agenda.now_s)
        self.world.pause(machine, self._rng.uniform(0.3, 3.5) * _BAKE_S)

    def _end_bake(self) -> None:
        self.world.command(EndBake("operator"))

    def _replace_master(self) -> None:
        self.world.feed(self._containers[0], inputs.Stop(leave=True))
        self._containers[0] = self._start(1)

    def _restart_store(self) -> None:
        for machine in self._containers:
            self._lost_s.setdefault(machine.name, self.world.agenda.now_s)
        self.world.store.up = False
        self._run(self._rng.uniform(0.1, 0.5) * _BAKE_S)
        self.world.store.restart()

    # --- the program ------------------------------------------------------------------------------

    def _run(self, duration_s: float) -> None:
        agenda = self.world.agenda
        end_s = agenda.now_s + duration_s
        while agenda.now_s < end_s:
            self.world.run_for(_POLL_S)
            for machine in self._containers:
                # A frozen container is asked, too, because a request may wake before its node does.
                if machine.node is not None:
                    self._save_price(machine)

    def _save_price(self, machine: Machine) -> None:
        membership, now_s = machine.membership, self.world.clock_s(machine)
        behaviour = serving_behaviour(membership, now_s)
        if behaviour is None or behaviour == UNKNOWN or behaviour.version >= self._change:
            return
        if now_s < closed_until_s(membership, membership.config.steps)[self._change]:
            if self._has_migration_begun:
                raise ViolationError(f"S93: {machine.name} writes euros after the migration")
            return
        self._coverage.note("S93")
        record = self.world.store.state.record
        lost_for_s = self.world.agenda.now_s - self._lost_s.get(machine.name, inf)
        if lost_for_s < _BAKE_S - _LEASE_S and record and record.acting != self._change:
            raise ViolationError(f"S93: the gate of {machine.name} loses its answer too early")
