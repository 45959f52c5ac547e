"""The context in which a simulated fault runs: the world, a random generator, and helpers."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Concatenate, ParamSpec, TypeAlias

from tests.sim.machines.machine import Machine
from tests.sim.world import World

_Options = ParamSpec("_Options")


@dataclass(slots=True)
class Injection:
    """The toolkit of one simulated fault: the cluster, a random generator, and helper methods.

    Each fault is a function that gets this object, does its damage, and schedules its own end. It
    returns False if it could not happen, as when no node runs, the store is down or a command is
    refused.
    """

    world: World
    rng: Random

    def pick_machine(self, *, alive: bool = True) -> Machine | None:
        """Pick a random machine whose node runs, or is down if `alive` is False; or None."""
        candidates = [m for m in self.world.machines.values() if (m.node is not None) is alive]
        return self.rng.choice(candidates) if candidates else None

    def hit_random_machine(self, happens: Callable[[Machine], None]) -> bool:
        """Call `happens` with a random running machine; return False if there is none."""
        machine = self.pick_machine()
        if machine is None:
            return False
        happens(machine)
        return True

    def set_for_a_while(
        self, target: object, name: str, value: object, low_s: float, high_s: float
    ) -> None:
        """Set the attribute `name` of `target` to `value`, and reset it after a random delay.

        The delay is between `low_s` and `high_s`. The attribute is then set to the empty value of
        its type, such as False or 0, rather than to its previous value.
        """
        setattr(target, name, value)
        self.later(low_s, high_s, lambda: setattr(target, name, type(value)()))

    def unset_for_a_while(self, target: object, name: str, low_s: float, high_s: float) -> None:
        """Set a boolean attribute to False, and back to True after a random delay."""
        setattr(target, name, False)
        self.later(low_s, high_s, lambda: setattr(target, name, True))

    def later(self, low_s: float, high_s: float, action: Callable[[], object]) -> None:
        """Schedule an action after a random delay between `low_s` and `high_s`."""
        self.world.agenda.after(self.rng.uniform(low_s, high_s), action)

    def restart(self, machine: Machine, low_s: float, high_s: float) -> None:
        """Kill a machine's node, and start it again after a random delay."""
        self.world.kill(machine)
        self.revive_later(low_s, high_s, machine)

    def revive_later(self, low_s: float, high_s: float, machine: Machine) -> None:
        """Start a machine's node again after a random delay, unless it already runs by then."""
        self.later(low_s, high_s, lambda: self.world.revive(machine))


Fault: TypeAlias = Callable[[Injection], bool | None]  # False if the fault could not happen


def hits_random_machine(
    happen: Callable[Concatenate[Injection, Machine, _Options], bool | None],
) -> Callable[Concatenate[Injection, _Options], bool]:
    """Decorator: turn a function into a simulated fault that strikes a random running machine.

    The function gets that machine as its second argument. The decorated function returns whether
    the fault has happened: False if no machine runs, or if the original function returns False.
    """

    def hit_random_machine(
        fault: Injection, /, *args: _Options.args, **kwargs: _Options.kwargs
    ) -> bool:
        machine = fault.pick_machine()
        return machine is not None and happen(fault, machine, *args, **kwargs) is not False

    return hit_random_machine
