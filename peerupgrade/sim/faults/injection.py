"""What every fault gets: the world, a random generator of its own, and helpers for both."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Concatenate, ParamSpec, TypeAlias

from peerupgrade.sim.machines.machine import Machine
from peerupgrade.sim.world import World

_Options = ParamSpec("_Options")


@dataclass(slots=True)
class Injection:
    """One occurrence of a fault."""

    world: World
    rng: Random

    def pick_machine(self, *, alive: bool = True) -> Machine | None:
        """Draw a machine whose process runs, or does not; None if there is none."""
        found = [m for m in self.world.machines.values() if (m.node is not None) is alive]
        return self.rng.choice(found) if found else None

    def strike(self, happens: Callable[[Machine], None]) -> bool:
        """Make something happen to a running machine; False if there is none."""
        machine = self.pick_machine()
        if machine is None:
            return False
        happens(machine)
        return True

    def set_for_a_while(
        self, thing: object, name: str, value: object, low_s: float, high_s: float
    ) -> None:
        """Set an attribute, and reset it to its empty value after a while."""
        setattr(thing, name, value)
        self.later(low_s, high_s, lambda: setattr(thing, name, type(value)()))

    def unset_for_a_while(self, thing: object, name: str, low_s: float, high_s: float) -> None:
        """Clear a flag, and set it again after a while."""
        setattr(thing, name, False)
        self.later(low_s, high_s, lambda: setattr(thing, name, True))

    def later(self, low_s: float, high_s: float, action: Callable[[], object]) -> None:
        """Act after a while."""
        self.world.agenda.after(self.rng.uniform(low_s, high_s), action)

    def restart(self, machine: Machine, low_s: float, high_s: float) -> None:
        """Kill a machine's process, and start it again after a while."""
        self.world.kill(machine)
        self.revive_later(low_s, high_s, machine)

    def revive_later(self, low_s: float, high_s: float, machine: Machine) -> None:
        """Start a machine's process again, after a while."""
        self.later(low_s, high_s, lambda: self.world.revive(machine))


Fault: TypeAlias = Callable[[Injection], bool]  # False if the fault could not happen


def on_a_machine(
    happen: Callable[Concatenate[Injection, Machine, _Options], bool | None],
) -> Callable[Concatenate[Injection, _Options], bool]:
    """Make a fault of a function that strikes a running machine, or returns False if it cannot."""

    def strike(fault: Injection, /, *args: _Options.args, **kwargs: _Options.kwargs) -> bool:
        machine = fault.pick_machine()
        return machine is not None and happen(fault, machine, *args, **kwargs) is not False

    return strike
