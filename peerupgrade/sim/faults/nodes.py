"""Faults of processes and machines: crashes, pauses, lost disks, wrong clocks, failing programs."""

from __future__ import annotations

from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.sim.crashpoints import CRASH_POINTS
from peerupgrade.sim.faults.hand import Hand, on_a_machine
from peerupgrade.sim.machines.kernel import Trap
from peerupgrade.sim.machines.machine import Machine

_PAUSES_S = (0.2, 1.0, 4.0, 12.0, 25.0)
# Weights of the crash points that few runs reach, by a word of their name; the first one counts.
_RARE = {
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
    next((weight for word, weight in _RARE.items() if word in point.split()), 1)
    for point in CRASH_POINTS
]
_FLAPS = 4
_CRASH_LOOPS = 0.6


def kill(hand: Hand) -> bool:
    """Kill a process, and start it again."""
    return hand.strike(lambda machine: hand.restart(machine, 0.05, 8.0))


@on_a_machine
def kill_and_wipe(hand: Hand, machine: Machine) -> None:
    """Kill a process and lose its disk, and start it again."""
    hand.restart(machine, 0.05, 8.0)
    machine.disk, machine.disk_lost = PersistedState(), True


def flap(hand: Hand) -> bool:
    """Kill a process again and again, soon after each start."""

    def die(machine: Machine, again: int = _FLAPS) -> None:
        hand.restart(machine, 0.01, 0.2)
        if again > 1:
            hand.later(0.2, 0.8, lambda: die(machine, again - 1))

    return hand.strike(die)


def pause(hand: Hand) -> bool:
    """Pause a process, for less or for more than every ttl."""
    return hand.strike(lambda machine: hand.world.pause(machine, hand.rng.choice(_PAUSES_S)))


def arm(hand: Hand) -> bool:
    """Set a trap at a random crash point: the next machine there crashes, pauses or fails.

    The world counts the traps that are sprung.
    """
    (point,) = hand.rng.choices(CRASH_POINTS, _WEIGHTS)
    return arm_at(hand, point)


def arm_at(hand: Hand, point: str) -> bool:
    """Set a trap at a crash point."""
    actions = ["crash", "pause"]
    if not point.endswith(" drain"):  # waiting for operations to end cannot fail
        actions.append("fail")
    if " commit " in point:
        actions.append("hold")
    action, pause_s = hand.rng.choice(actions), hand.rng.choice(_PAUSES_S)
    hand.world.traps[point] = Trap(action, pause_s)
    return True


def jump_clock(hand: Hand) -> bool:
    """Make a machine's clock jump forward, as after a suspension."""
    jump_s = hand.rng.choice((0.5, 3.0, 60.0))
    return hand.strike(
        lambda machine: hand.world.set_clock(machine, drift=machine.drift, jump_s=jump_s)
    )


def drift_clock(hand: Hand) -> bool:
    """Make a machine's clock drift as much as clocks may."""
    drift = hand.rng.choice((0.991, 1.009))
    return hand.strike(lambda machine: hand.world.set_clock(machine, drift=drift))


@on_a_machine
def disturb(hand: Hand, machine: Machine, flag: str, for_s: tuple[float, float]) -> None:
    """Set a flag of a `Machine` for a while: its disk is full, its codec or its probes fail."""
    hand.set_for_a_while(machine, flag, True, *for_s)


def fail_callback(hand: Hand) -> bool:
    """Make the application's callback fail a few times."""
    times = hand.rng.randint(1, 3)
    return hand.strike(lambda machine: setattr(machine, "callback_fails", times))


def hang_callback(hand: Hand) -> bool:
    """Make the application's callback take long."""
    hangs_s = hand.rng.choice((1.0, 6.0))
    return hand.strike(
        lambda machine: hand.set_for_a_while(machine, "callback_hangs_s", hangs_s, 1.0, 10.0)
    )


def end_program(hand: Hand) -> bool:
    """Make a supervised program exit, once or after each start for a while."""
    machines = [one for one in hand.world.machines.values() if one.program]
    if not machines:
        return False
    machine = hand.rng.choice(machines)
    if hand.rng.random() < _CRASH_LOOPS:
        hand.set_for_a_while(machine, "unhealthy", True, 1.0, 8.0)
    hand.world.programs.end(machine, 0.0)
    return True


def fail_once_everywhere(hand: Hand, counter: str) -> bool:
    """Make the next hook or step fail on each machine; `counter`: of `Machine`."""
    for machine in hand.world.machines.values():
        setattr(machine, counter, 1)
    return bool(hand.world.machines)


@on_a_machine
def start_copy(hand: Hand, victim: Machine) -> None:
    """Start a copy of a running node's machine, with its state directory."""
    # A start that the store has not admitted yet would be the same start in the copy.
    if victim.disk.admitted_token == victim.disk.token:
        disk, lost = victim.disk, victim.disk_lost
        _start_namesake(hand, Machine(victim.name, victim.version, disk=disk, disk_lost=lost))


@on_a_machine
def start_impostor(hand: Hand, victim: Machine) -> None:
    """Start a node of the same name on another machine, whose disk is like a lost one."""
    _start_namesake(hand, Machine(victim.name, hand.rng.randint(0, victim.version), disk_lost=True))


def _start_namesake(hand: Hand, machine: Machine) -> None:
    machine.place = f"{machine.name}*{len(hand.world.machines)}"
    hand.world.machines[machine.place] = machine
    hand.world.start(machine)
