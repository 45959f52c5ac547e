"""What nodes tell each other in a raise, and that they are right about each other afterwards."""

from collections import Counter
from random import Random

import pytest

from peerupgrade.core import node
from peerupgrade.core.liveness import own_heartbeat
from peerupgrade.core.messages.packets import Table
from tests.sim.checks.checker import Checker
from tests.sim.checks.judging import ViolationError
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.network import Network
from tests.sim.world import World
from tests.simulated.test_raise_ahead import run_until
from tests.support.values import replace


def cluster(count, **config):
    """Return a world in which every node but the last has 1.1, and gossip is at rest."""
    config = WorldConfig(
        bootstrap_expect=count, writes=False, before=(), migrations=(), gossip_s=0.5, **config
    )
    world = World(config, Random(1), Checker().observe)
    machines = [world.add(f"n{number}", 0) for number in range(count)]
    for machine in machines:
        world.start(machine)
    wait(world, 11.3)
    for machine in machines[:-1]:
        upgrade(world, machine)
    wait(world, 3.0)
    return world, machines


def wait(world, seconds):
    run_until(world, lambda: False, seconds)


def upgrade(world, machine):
    machine.version += 1
    world.reload(machine)


def shown(machines, of):
    gossips = [machine.node.gossip for machine in machines]
    return {gossip.shown(gossip.roster.heartbeats[of.name]).operating for gossip in gossips}


@pytest.fixture
def count_news(monkeypatch):
    """Return a function that begins to count the packets with news, by their receivers."""

    def begin():
        received, send = Counter(), Network.send_packet

        def counted(network, machine, effect):
            packet = effect.packet
            has_news = isinstance(packet, Table) or packet.news or getattr(packet, "record", None)
            received[effect.to] += bool(has_news)
            send(network, machine, effect)

        monkeypatch.setattr(Network, "send_packet", counted)
        return received

    return begin


@pytest.mark.parametrize("count", [10, 30])
def test_a_switch_that_the_settled_record_implies_is_no_news(count, count_news):
    world, machines = cluster(count)
    received = count_news()
    upgrade(world, machines[-1])
    wait(world, 4.0)
    assert all(shown(machines, of) == {"1.1"} for of in machines)
    assert received.total() <= 11 * count  # about the last node's release


def test_an_announcement_that_the_store_has_delivered_is_not_passed_on(count_news):
    world, machines = cluster(10)
    late = next(one for one in machines[:-1] if not one.node.master.epoch)
    late.link.requests_cut = True
    received = count_news()
    upgrade(world, machines[-1])
    wait(world, 0.9)
    assert world.store.state.record.is_raising
    assert received.total() <= 14 * len(machines), received


def test_nodes_tell_each_other_if_the_store_goes_down_before_the_raise_has_settled(monkeypatch):
    monkeypatch.setattr(own_heartbeat, "_CONFIRMED_PER_NODE_S", 0.2)  # wait like 160 nodes
    world, machines = cluster(4)
    upgrade(world, machines[-1])
    assert run_until(world, lambda: str(world.store.state.record.acting) == "1.1", 1.0)
    world.store.up = False
    wait(world, 2.0)
    assert not world.store.state.record.is_settled
    assert all(shown(machines, of) == {"1.1"} for of in machines)


def test_a_node_without_which_the_raise_has_settled_corrects_the_others():
    world, machines = cluster(4, lease_s=3.0)
    lost = next(one for one in machines[:-1] if not one.node.master.epoch)
    lost.link.requests_cut = True
    wait(world, 12.0)
    upgrade(world, machines[-1])
    wait(world, 4.0)
    record = world.store.state.record
    assert (str(record.acting), record.is_settled) == ("1.1", True)
    assert shown(machines, lost) == {"1.0"}


def test_a_node_that_has_died_keeps_the_version_that_it_had_then():
    world, (dead, *others) = cluster(4, lease_s=3.0)
    upgrade(world, others[-1])
    wait(world, 2.0)
    world.kill(dead)
    wait(world, 12.0)
    for machine in others:
        upgrade(world, machine)
    wait(world, 4.0)
    assert shown(others, others[0]) == {"2.0"}
    assert shown(others, dead) == {"1.1"}


@pytest.mark.parametrize("name", ["duties", "gossip"])
def test_the_simulator_notices_a_part_that_depends_on_more_than_it_declares(name, monkeypatch):
    parts = [
        replace(one, depends_on=lambda _: ()) if one.name == name else one for one in node.PARTS
    ]
    monkeypatch.setattr(node, "PARTS", parts)
    with pytest.raises(ViolationError, match=f"the part '{name}' of n. depends on more"):
        cluster(3)
