"""Faults of the network: lost, late, duplicate and reordered messages, and partitions."""

from __future__ import annotations

from tests.sim.faults.injection import Injection, hits_random_machine
from tests.sim.machines.machine import Machine
from tests.sim.machines.network import NORMAL_DELAY_S

_WHILE_S = (0.5, 4.0)


def lose(fault: Injection) -> None:
    """Drop a random share of all network messages for a few seconds."""
    fault.set_for_a_while(fault.world.network, "loss", fault.rng.choice((0.05, 0.2)), *_WHILE_S)


def duplicate(fault: Injection) -> None:
    """Deliver some requests a second time, much later."""
    fault.set_for_a_while(fault.world.network, "duplication", 0.2, *_WHILE_S)


def delay(fault: Injection) -> None:
    """Delay all network messages for a while, so that some overtake others."""
    network = fault.world.network
    network.delay_s = (0.001, fault.rng.choice((0.05, 0.4)))
    fault.later(*_WHILE_S, lambda: setattr(network, "delay_s", NORMAL_DELAY_S))


@hits_random_machine
def slow_link(fault: Injection, machine: Machine) -> None:
    """Delay the messages to and from a random machine for a few seconds."""
    machine.link.delay_s = fault.rng.choice((0.1, 0.6))
    fault.later(1.0, 8.0, lambda: machine.link.end_delay(fault.world.agenda.now_s))


def cut_locks(fault: Injection) -> bool:
    """Cut a random machine off from all lock servers but the store."""
    return bool(fault.world.locks) and cut(fault, ("locks_cut",))


@hits_random_machine
def cut(
    fault: Injection,
    machine: Machine,
    flags: tuple[str, ...],
    for_s: tuple[float, float] = (0.2, 10.0),
) -> None:
    """Set `flags` of a random machine's `Link`, such as "requests_cut", for a while."""
    for flag in flags:
        setattr(machine.link, flag, True)

    def heal() -> None:
        for flag in flags:
            setattr(machine.link, flag, False)
        reconnect(fault, machine)

    fault.later(*for_s, heal)


def reconnect(fault: Injection, machine: Machine) -> None:
    """Record that a machine's disconnection has ended, and renew its broadcast subscriptions."""
    machine.link.cut_until_s = fault.world.agenda.now_s
    fault.world.network.resubscribe(machine)


def partition_gossip(fault: Injection) -> bool:
    """Keep two halves of the cluster from exchanging gossip packets; both still reach the store."""
    network, places = fault.world.network, sorted(fault.world.machines)
    if not fault.world.config.gossip_s:
        return False
    half = frozenset(fault.rng.sample(places, len(places) // 2))
    fault.set_for_a_while(network, "partitioned", half, 0.5, 10.0)
    return True


def disturb_gossip(fault: Injection, flag: str) -> bool:
    """Drop the gossip packets from ("mute") or to ("deaf") a random node for a while."""
    return fault.world.config.gossip_s > 0 and fault.hit_random_machine(
        lambda machine: fault.set_for_a_while(machine.link, flag, True, 0.5, 10.0)
    )


@hits_random_machine
def disturb_bus(fault: Injection, machine: Machine, flag: str) -> None:
    """Drop ("bus_cut") or reorder ("bus_reorders") a machine's broadcasts for a while."""
    setattr(machine.link, flag, True)

    def heal() -> None:
        setattr(machine.link, flag, False)
        fault.world.network.resubscribe(machine)

    fault.later(0.1, 3.0, heal)
