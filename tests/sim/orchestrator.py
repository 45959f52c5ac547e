"""Simulates an operator's script that upgrades one node after the other.

For each node, the script first takes a slot, the store's permission to take a node down (R29).
Several scripts may run at a time.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from peerupgrade.core.messages.inputs import Stop
from peerupgrade.core.messages.replies import Done, Refused
from peerupgrade.core.messages.requests import ReturnSlot, SlotOutcome, TakeSlot
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.rollout.script_slots import with_budget_left
from peerupgrade.errors import RefusedError
from tests.sim.machines.kernel import Kernel
from tests.sim.machines.machine import Machine
from tests.sim.machines.observed import TakenDown

BUDGET = 1
_ACTION_S = (0.2, 0.6)
_STOP_S = 1.5
_DEATH_CHANCE = 0.05  # probability that the script dies, at each action
# The probability that the script misses the reply that grants its slot, and asks again.
_LOST_REPLY_CHANCE = 0.2


@dataclass(slots=True, eq=False)
class Orchestrator:
    """A simulated script that upgrades one node after the other.

    It asks the store for a slot before it takes a node down. If the script dies, the next script of
    the same name takes over its slot.
    """

    world: Kernel
    rng: Random
    name: str
    alive: bool = True

    def begin(self) -> None:
        """Start the script, with the node whose slot an earlier script of this name has left."""
        slots = self.world.store.state.slots.values()
        adopted = next((slot.id for slot in slots if slot.by == self.name), None)
        machine = self.world.machines.get(adopted or "")
        self._later(self._pick_node if machine is None else lambda: self._take_slot(machine))

    def _later(self, action: Callable[[], None]) -> None:
        if self.rng.random() < _DEATH_CHANCE:
            self.alive = False
        self.world.agenda.after(
            self.rng.uniform(*_ACTION_S), lambda: action() if self.alive else None
        )

    def _pick_node(self) -> None:
        machines = [m for m in self.world.machines.values() if self._may_upgrade(m)]
        if not machines or not self.world.store.up:
            self._later(self._pick_node)
            return
        self._take_slot(self.rng.choice(machines))

    def _take_slot(self, machine: Machine) -> None:
        given = self._request_slot(machine) and self.rng.random() > _LOST_REPLY_CHANCE
        self._later((lambda: self._take_down(machine)) if given else self.begin)

    def _request_slot(self, machine: Machine) -> bool:
        """Ask the store for a machine's slot, and return whether the script has it."""
        if not self.world.store.up:
            return False
        try:
            request = with_budget_left(
                self.world.snapshot(), TakeSlot(machine.name, self.name, BUDGET)
            )
        except RefusedError:
            return False
        return isinstance(self.world.execute(request, self.name), Done)

    def _may_upgrade(self, machine: Machine) -> bool:
        # Leave out a second machine that uses the same name.
        is_original = self.world.machines.get(machine.name) is machine
        if machine.node is None or not is_original:
            return False
        installed = self.world.versions[machine.version]
        return installed == self.world.acting and machine.version + 1 < len(self.world.versions)

    def _take_down(self, machine: Machine) -> None:
        """Stop a node and upgrade it, if the script still has its slot.

        The store is asked again at the last moment, because the member may have restarted. Without
        the slot, the script starts over. If the node may not be upgraded now, the script gives the
        slot back.
        """
        world = self.world
        if not self._request_slot(machine):
            self._later(self.begin)
        elif not self._may_upgrade(machine):
            # If the node does not operate, an earlier script may have taken it down with this slot.
            # The slot must then be kept until the node serves again.
            operates = any(node.id == machine.name for node in world.operating())
            outcome = SlotOutcome.UNUSED if operates else SlotOutcome.UP
            self._later(lambda: self._return_slot(machine.name, outcome))
        else:
            world.observe(world, TakenDown(machine))
            world.feed(machine, Stop(leave=self.rng.random() < 0.5))
            world.agenda.after(_STOP_S, lambda: _install(world, machine))
            self._later(lambda: self._return_slot(machine.name))

    def _return_slot(self, node_id: str, outcome: SlotOutcome = SlotOutcome.UP) -> None:
        """Give back the slot, and then continue with the next node.

        This is retried until the store accepts it, or no longer knows the slot. With the `outcome`
        UP, the store accepts it once the node has been down and serves again. UNUSED says that the
        node was never taken down, so no restart is awaited.
        """
        if self.world.store.up:
            reply = self.world.execute(ReturnSlot(node_id, self.name, outcome), self.name)
            forgotten = isinstance(reply, Refused) and reply.rule == Rule.NO_SLOT
            if isinstance(reply, Done) or forgotten:
                self._later(self._pick_node)
                return
        self._later(lambda: self._return_slot(node_id, outcome))


def _install(world: Kernel, machine: Machine) -> None:
    """Kill a node if it still runs, install the next release, and start the node again."""
    world.kill(machine)
    machine.version = min(machine.version + 1, len(world.versions) - 1)  # it may have it already
    world.revive(machine)
