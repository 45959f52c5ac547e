"""Faults of processes and machines: crashes, pauses, lost disks, wrong clocks, failing programs."""

from __future__ import annotations

from peerupgrade.core.messages.effects import PersistedState
from tests.sim.crashpoints import CRASH_POINTS
from tests.sim.faults.injection import Injection, hits_random_machine
from tests.sim.machines.kernel import Trap
from tests.sim.machines.machine import Machine

_PAUSES_S = (0.2, 1.0, 4.0, 12.0, 25.0)
# Crash points that few runs reach are armed more often. A point gets the weight of the first of
# these words that its name contains.
_RARE_WEIGHTS = {
    "adjusted": 40,
    "leave": 4,
    "exclude": 4,
    "completed": 8,
    "rollout": 12,
    "turn": 8,
    "withdrawn": 24,
    "codec": 8,
    "preparation": 8,
    "init": 4,
    "convert": 4,
    "commit": 4,
}
_WEIGHTS = [
    next((weight for word, weight in _RARE_WEIGHTS.items() if word in point.split()), 1)
    for point in CRASH_POINTS
]
_FLAPS = 4
# The probability that a program which exits keeps crashing for a while.
_CRASH_LOOP_CHANCE = 0.6


def kill(fault: Injection, for_s: tuple[float, float] = (0.05, 8.0)) -> bool:
    """Kill a random node, and start it again after a time within `for_s`."""
    return fault.hit_random_machine(lambda machine: fault.restart(machine, *for_s))


@hits_random_machine
def kill_and_wipe(fault: Injection, machine: Machine) -> None:
    """Kill a random node and erase its disk, then start it again."""
    fault.restart(machine, 0.05, 8.0)
    machine.disk, machine.disk_lost = PersistedState(), True


def flap(fault: Injection, machine: Machine, times: int = _FLAPS) -> None:
    """Kill a node several times, each soon after it has started again."""
    fault.restart(machine, 0.01, 0.2)
    if times > 1:
        fault.later(0.2, 0.8, lambda: flap(fault, machine, times - 1))


def pause(fault: Injection) -> bool:
    """Pause a random process, as with SIGSTOP, perhaps until its lock or its lease has expired."""
    return fault.hit_random_machine(
        lambda machine: fault.world.pause(machine, fault.rng.choice(_PAUSES_S))
    )


def arm(fault: Injection) -> None:
    """Choose a random crash point, and make the next node that reaches it crash, pause or fail."""
    (point,) = fault.rng.choices(CRASH_POINTS, _WEIGHTS)
    arm_at(fault, point)


def arm_at(fault: Injection, point: str) -> None:
    """Make the next machine that reaches the named crash point crash, pause or fail there.

    At a decision of the master, an operator may set a hold at just that moment instead.
    """
    actions = ["crash", "pause"]
    if not point.endswith(" drain"):  # waiting for operations to end cannot fail
        actions.append("fail")
    if " commit " in point:
        actions.append("hold")
    action, pause_s = fault.rng.choice(actions), fault.rng.choice(_PAUSES_S)
    fault.world.traps[point] = Trap(action, pause_s)


def jump_clock(fault: Injection) -> bool:
    """Make a machine's clock jump forward, as after the machine has slept."""
    jump_s = fault.rng.choice((0.5, 3.0, 60.0))
    return fault.hit_random_machine(
        lambda machine: fault.world.set_clock(machine, drift=machine.drift, jump_s=jump_s)
    )


def drift_clock(fault: Injection) -> bool:
    """Make a random machine's clock run almost 1% too fast or too slow."""
    drift = fault.rng.choice((0.991, 1.009))
    return fault.hit_random_machine(lambda machine: fault.world.set_clock(machine, drift=drift))


@hits_random_machine
def disturb(fault: Injection, machine: Machine, flag: str, for_s: tuple[float, float]) -> None:
    """Set a failure flag of a random `Machine`, such as `disk_full`, for a random time."""
    fault.set_for_a_while(machine, flag, True, *for_s)


def fail_callback(fault: Injection) -> bool:
    """Make a random program's callback for a new acting version fail a few times."""
    times = fault.rng.randint(1, 3)
    return fault.hit_random_machine(lambda machine: setattr(machine, "callback_fails", times))


def hang_callback(fault: Injection) -> bool:
    """Make a random program's callback for a new acting version take seconds, for a while."""
    hangs_s = fault.rng.choice((1.0, 6.0))
    return fault.hit_random_machine(
        lambda machine: fault.set_for_a_while(machine, "callback_hangs_s", hangs_s, 1.0, 10.0)
    )


def end_program(fault: Injection) -> bool:
    """Make the program of a random agent exit; sometimes it keeps crashing for a while."""
    machines = [machine for machine in fault.world.machines.values() if machine.program]
    if not machines:
        return False
    machine = fault.rng.choice(machines)
    if fault.rng.random() < _CRASH_LOOP_CHANCE:
        fault.set_for_a_while(machine, "unhealthy", True, 1.0, 8.0)
    fault.world.programs.end(machine, 0.0)
    return True


def fail_once_everywhere(fault: Injection, counter: str) -> bool:
    """Make the next hook ("hook_fails") or the next step ("step_fails") fail on each machine."""
    for machine in fault.world.machines.values():
        setattr(machine, counter, 1)
    return bool(fault.world.machines)


@hits_random_machine
def start_copy(fault: Injection, victim: Machine) -> None:
    """Clone the machine `victim` with its disk, so that two nodes have the same identity."""
    # Before its admission, the node and its copy would count as one and the same start.
    if victim.disk.admitted_token == victim.disk.token:
        disk, lost = victim.disk, victim.disk_lost
        _start_duplicate(fault, Machine(victim.name, victim.version, disk=disk, disk_lost=lost))


@hits_random_machine
def start_impostor(fault: Injection, victim: Machine) -> None:
    """Start a second node with a running node's name, on another machine with an empty disk."""
    _start_duplicate(
        fault, Machine(victim.name, fault.rng.randint(0, victim.version), disk_lost=True)
    )


def _start_duplicate(fault: Injection, machine: Machine) -> None:
    """Start a second machine with a name that is taken. The "*" in its place marks it as such."""
    machine.place = f"{machine.name}*{len(fault.world.machines)}"
    fault.world.machines[machine.place] = machine
    fault.world.start(machine)


def crash_in_a_loop(fault: Injection) -> bool:
    """Kill a node with the newest release soon after each of several starts."""
    machine = max(fault.world.machines.values(), key=lambda other: other.version, default=None)
    if machine is None:
        return False
    life_s = fault.rng.uniform(0.6, 2.5)
    for number in range(fault.rng.randint(3, 7)):
        fault.world.agenda.after(number * life_s, lambda: fault.restart(machine, 0.1, 0.3))
    return True
