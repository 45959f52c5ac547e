"""Faults of the network: lost, late, duplicate and reordered messages, and partitions."""

from __future__ import annotations

from peerupgrade.sim.faults.hand import Hand, on_a_machine
from peerupgrade.sim.machines.machine import Machine
from peerupgrade.sim.machines.network import CALM_DELAY_S

_WHILE_S = (0.5, 4.0)


def lose(hand: Hand) -> bool:
    """Lose some of all messages."""
    hand.set_for_a_while(hand.world.network, "loss", hand.rng.choice((0.05, 0.2)), *_WHILE_S)
    return True


def duplicate(hand: Hand) -> bool:
    """Deliver some requests a second time, much later."""
    hand.set_for_a_while(hand.world.network, "duplication", 0.2, *_WHILE_S)
    return True


def delay(hand: Hand) -> bool:
    """Delay all messages, so that some overtake others."""
    network = hand.world.network
    network.delay_s = (0.001, hand.rng.choice((0.05, 0.4)))
    hand.later(*_WHILE_S, lambda: setattr(network, "delay_s", CALM_DELAY_S))
    return True


@on_a_machine
def slow_link(hand: Hand, machine: Machine) -> None:
    """Delay the messages of one machine."""
    link = machine.link
    link.delay_s = hand.rng.choice((0.1, 0.6))

    def heal() -> None:
        if link.times_out:
            link.cut_until_s = hand.world.agenda.now_s
        link.delay_s = 0.0

    hand.later(1.0, 8.0, heal)


def cut_locks(hand: Hand) -> bool:
    """Cut one machine off from all lock servers but the store."""
    return bool(hand.world.locks) and cut(hand, ("locks_cut",))


@on_a_machine
def cut(hand: Hand, machine: Machine, flags: tuple[str, ...]) -> None:
    """Cut connections of one machine for a while; `flags`: of its `Link`."""
    for flag in flags:
        setattr(machine.link, flag, True)

    def heal() -> None:
        for flag in flags:
            setattr(machine.link, flag, False)
        reconnect(hand, machine)

    hand.later(0.2, 10.0, heal)


def reconnect(hand: Hand, machine: Machine) -> None:
    """Note that a machine was cut off until now, and renew its subscriptions."""
    machine.link.cut_until_s = hand.world.agenda.now_s
    hand.world.network.resubscribe(machine)


def part(hand: Hand) -> bool:
    """Partition the gossip between two halves of the cluster; both reach the store."""
    network, places = hand.world.network, sorted(hand.world.machines)
    if not hand.world.config.gossip_s:
        return False
    half = frozenset(hand.rng.sample(places, len(places) // 2))
    hand.set_for_a_while(network, "parted", half, 0.5, 10.0)
    return True


def disturb_gossip(hand: Hand, flag: str) -> bool:
    """Lose the gossip from or to one node for a while; `flag`: of its `Link`."""
    return hand.world.config.gossip_s > 0 and hand.strike(
        lambda machine: hand.set_for_a_while(machine.link, flag, True, 0.5, 10.0)
    )


@on_a_machine
def disturb_bus(hand: Hand, machine: Machine, flag: str) -> None:
    """Lose or reorder the pub/sub messages to one machine for a while; `flag`: of its `Link`."""
    setattr(machine.link, flag, True)

    def heal() -> None:
        setattr(machine.link, flag, False)
        hand.world.network.resubscribe(machine)

    hand.later(0.1, 3.0, heal)
