"""Faults of Redis servers: they restart, lose writes, refuse them, or split in two."""

from __future__ import annotations

from peerupgrade.core.store import LockState
from peerupgrade.sim.faults.hand import Hand
from peerupgrade.sim.faults.network import reconnect
from peerupgrade.sim.machines.observed import PartitionRestarted, WritesLost


def restart(hand: Hand, *, loses_writes: bool) -> bool:
    """Kill the store, and restart it; it loses writes as in a failover to its lagging replica."""
    world, store = hand.world, hand.world.store
    if not store.up:
        return False
    store.up = False

    def back() -> None:
        if loses_writes:
            store.lose()
            world.observe(world, WritesLost())
        else:
            store.restart()
        world.network.resubscribe(*world.machines.values())

    hand.later(0.1, 3.0 if loses_writes else 6.0, back)
    return True


def split(hand: Hand) -> bool:
    """Promote the replica while some machines still reach only the old primary."""
    world = hand.world
    machines = list(world.machines.values())
    if not (world.store.with_replica and world.store.up and machines):
        return False
    old = world.store.abandon(world.agenda.now_s)
    world.observe(world, WritesLost())
    left_behind = hand.rng.sample(machines, hand.rng.randint(1, len(machines)))
    for machine in left_behind:
        machine.link.abandoned = old

    def heal() -> None:
        old.up = False
        for machine in left_behind:
            machine.link.abandoned = None
            reconnect(hand, machine)

    hand.later(0.3, 8.0, heal)
    world.network.resubscribe(*machines)
    return True


def rename(hand: Hand) -> bool:
    """Change the replication id, as when a server is promoted; no connection breaks."""
    hand.world.store.rename()
    return True


def wipe(hand: Hand) -> bool:
    """Empty the store (FLUSHALL)."""
    hand.world.store.wipe()
    hand.world.observe(hand.world, WritesLost())
    return True


def restart_partition(hand: Hand, *, loses_writes: bool) -> bool:
    """Kill the server of a partition, and restart it; see `restart`."""
    running = [store for store in hand.world.partitions if store.up]
    if not running:
        return False
    store = hand.rng.choice(running)
    store.up = False

    def back() -> None:
        if not store.up:
            (store.lose if loses_writes else store.restart)()
            hand.world.observe(hand.world, PartitionRestarted(store))

    hand.later(0.1, 3.0, back)
    return True


def lose_replica_of_partition(hand: Hand) -> bool:
    """Cut off the replica of a partition: none of its writes is durable for a while."""
    if not (hand.world.partitions and hand.world.config.with_replica):
        return False
    hand.unset_for_a_while(hand.rng.choice(hand.world.partitions), "replica_up", 0.5, 5.0)
    return True


def fill_partition(hand: Hand) -> bool:
    """Fill the memory of a partition's server: it refuses writes for a while."""
    if not hand.world.partitions:
        return False
    hand.set_for_a_while(hand.rng.choice(hand.world.partitions), "full", True, 0.5, 5.0)
    return True


def fill(hand: Hand) -> bool:
    """Fill the store's memory: it refuses writes for a while."""
    hand.set_for_a_while(hand.world.store, "full", True, 0.5, 5.0)
    return True


def lose_replica(hand: Hand) -> bool:
    """Cut off the replica: no write is durable for a while."""
    if hand.world.store.with_replica:
        hand.unset_for_a_while(hand.world.store, "replica_up", 0.5, 5.0)
    return hand.world.store.with_replica


def jump_clock(hand: Hand) -> bool:
    """Make the store's clock jump forward, so that keys expire early.

    Not with leases: they trust that clock.
    """
    if hand.world.config.lease_s:
        return False
    hand.world.store.skew_ms += hand.rng.choice((200, 5000))
    return True


def lose_lock_server(hand: Hand, *, amnesia: bool) -> bool:
    """Make a lock server hang for a while, or restart it empty after a whole ttl (R30)."""
    if not hand.world.locks:
        return False
    server = hand.rng.choice(hand.world.locks)
    if amnesia:
        server.state = LockState()
    down_s = hand.world.config.ttl_s if amnesia else 0.5
    hand.unset_for_a_while(server, "up", down_s, down_s + 5.0)
    return True
