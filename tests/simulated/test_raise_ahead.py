"""The raise that the master sends ahead (R73), crossed with all that may happen while it waits."""

from random import Random

import pytest

from peerupgrade.core.messages.broadcasts import FloorAcknowledged
from peerupgrade.core.messages.requests import SetFreezes, SetHold
from peerupgrade.core.model.holds import Freeze
from tests.sim.checks.checker import Checker
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.network import Network
from tests.sim.world import World
from tests.simulated.scene import Scene, commits
from tests.support.values import replace

BY_THE_MASTER = commits("raised")  # it is held back, so that only the store can raise


def before_the_floor(**config):
    scene = Scene(raises_ahead=True, **config)
    for name in "abc":
        scene.in_place(name, "2.0")
    scene.run(without=commits("floor"))
    return scene


def waiting_for_c(**config):
    """Return a scene in which only `c` has not acknowledged the floor, and what it would send."""
    scene = before_the_floor(**config)
    scene.cluster.pause("c")
    scene.let(commits("floor"))
    record = scene.record
    return scene, FloorAcknowledged(
        "c", scene.members["c"].incarnation, record.epoch, record.floor_revision
    )


def acknowledge(scene, message):
    if due := scene.cluster.store.acknowledge(message, scene.cluster.now_s):
        scene.operate(due)


def test_the_last_acknowledgement_raises_the_version_in_the_name_of_the_master():
    scene, last = waiting_for_c()
    assert scene.acting == "1.0"
    acknowledge(scene, last)
    entry = scene.cluster.store.state.history[-1]
    assert (entry["kind"], entry["by"], entry["after"]) == ("raised", "a", "2.0")


def test_it_is_the_record_that_the_master_would_have_written():
    ahead, as_before = before_the_floor(), before_the_floor(with_replica=True)
    ahead.run(without=BY_THE_MASTER)
    as_before.run()
    assert ahead.record.completion is not None
    assert ahead.record == as_before.record
    assert ahead.cluster.store.state.history == as_before.cluster.store.state.history


@pytest.mark.parametrize("field", ["incarnation", "epoch", "floor_revision"])
def test_an_acknowledgement_of_another_start_or_floor_does_not_count(field):
    scene, last = waiting_for_c()
    acknowledge(scene, replace(last, **{field: getattr(last, field) - 1}))
    assert scene.acting == "1.0"


def put_back(scene):
    scene.in_place("b", "1.0")
    scene.run(without=commits("floor withdrawn"))


def replace_master(scene):
    state = scene.cluster.store.state
    state.record, state.master_token = replace(state.record, epoch=state.record.epoch + 1), "next"


MEANWHILE = {
    "a hold": lambda scene: scene.operate(SetHold("ann", "look")),
    "a pause of the data": lambda scene: scene.operate(SetHold("ann", "look", kind="pause")),
    "a rollback of a node": put_back,
    "another master": replace_master,
    "a restart of the store": lambda scene: scene.cluster.store.restart(),
    "a long wait": lambda scene: scene.cluster.pass_time(1.1),
}


@pytest.mark.parametrize("change", MEANWHILE)
def test_any_change_leaves_the_decision_to_the_master(change):
    scene, last = waiting_for_c()
    MEANWHILE[change](scene)
    acknowledge(scene, last)
    assert scene.acting == "1.0"


def test_the_master_raises_the_version_after_a_late_acknowledgement():
    scene, _ = waiting_for_c()
    scene.run(1.5)
    scene.cluster.resume("c")
    scene.run(1.5)
    assert [scene.operates(name) for name in "abc"] == ["2.0"] * 3


def test_a_store_with_a_replica_waits_for_the_master():
    scene, last = waiting_for_c(with_replica=True)
    acknowledge(scene, last)
    assert scene.acting == "1.0"


def test_a_freeze_that_begins_before_the_last_acknowledgement_stops_the_raise():
    scene = before_the_floor()
    soon_ms = scene.cluster.store_now_ms + 200
    freeze = Freeze("today", soon_ms, soon_ms + 60_000, "ann", "sale")
    scene.operate(SetFreezes(scene.record.revision, (freeze,), "frozen", "ann", "sale"))
    scene.cluster.pause("c")
    scene.run()
    assert scene.record.is_raising
    scene.cluster.pass_time(0.5)
    scene.cluster.resume("c")
    scene.run()
    assert scene.acting == "1.0"


def run_until(world, reached, seconds):
    end_s = world.agenda.now_s + seconds
    while not reached() and world.agenda.run_next(end_s):
        pass
    return reached()


def gossiping_world():
    """Return a world whose last node has just got 1.1, and its nodes."""
    config = WorldConfig(bootstrap_expect=3, writes=False, before=(), migrations=(), gossip_s=0.5)
    world = World(config, Random(1), Checker().observe)
    machines = [world.add(name, 0) for name in "abc"]
    for machine in machines:
        world.start(machine)
    for machine in machines:
        run_until(world, lambda: False, 11.3)  # so that no check-in is due in the raise
        machine.version = 1
        world.reload(machine)
    return world, [machine.node for machine in machines]


def test_the_master_gossips_a_raise_whose_broadcast_is_lost(monkeypatch):
    world, nodes = gossiping_world()
    assert run_until(world, lambda: world.store.state.ahead, 1.0)
    publish = Network.publish

    def lose_records(network, messages, *rest):
        publish(network, [one for one in messages if isinstance(one, FloorAcknowledged)], *rest)

    monkeypatch.setattr(Network, "publish", lose_records)
    assert run_until(world, lambda: {str(n.membership.operating) for n in nodes} == {"1.1"}, 0.3)


@pytest.mark.parametrize("is_slow", [False, True])
def test_gossip_about_a_switch_waits_for_the_confirmations_but_not_for_long(is_slow):
    world, (node, *_) = gossiping_world()
    assert run_until(world, lambda: str(world.store.state.record.acting) == "1.1", 1.0)
    world.machines["c"].link.requests_cut = is_slow
    assert run_until(world, lambda: str(node.membership.operating) == "1.1", 1.0)
    assert node.gossip.relay(0.0) == []
    assert run_until(world, lambda: node.gossip.shown(node.gossip.me).operating == "1.1", 1.5)
    assert node.membership.newest_record.is_settled is not is_slow
