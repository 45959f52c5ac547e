"""The simulator's checker: what it remembers of a store that has lost writes."""

from contextlib import nullcontext
from random import Random
from types import SimpleNamespace

import pytest

from peerupgrade.core.messages.effects import TurnStepOrder
from peerupgrade.core.messages.replies import Admitted, Attached, Claimed, Refused, View
from peerupgrade.core.messages.requests import Admit, Attach, Claim, Init
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import MembershipState, Tombstone
from peerupgrade.core.model.rollout import Rollout, Turn, TurnStep
from tests.core.builders import V, member, record
from tests.core.rollouts import at
from tests.sim.checks.checker import Checker
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import ViolationError
from tests.sim.checks.registrations import Registrations
from tests.sim.checks.rollout_check import RolloutCheck
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.observed import NodeStarted, StepBegins, StepRan, StoreServed
from tests.sim.world import World
from tests.support.values import replace


@pytest.fixture
def checker():
    return Checker(registrations=Registrations(members={"a": 1, "b": 2}))


@pytest.fixture
def world(checker):
    made = World(WorldConfig(), Random(1), checker.observe)
    made.store.state.record = record()
    for name in "ab":
        made.start(made.add(name, 0))
    return made


@pytest.fixture
def registrations(checker):
    return checker.registrations


def view(world):
    return View(world.store.state.record, world.store.identity)


def serve(registrations, world, request, reply):
    served = StoreServed(world.store, request, reply, world.store.state.record)
    registrations.observe(served, world.store)


def attach(registrations, world, node):
    serve(registrations, world, Attach(node, record(), 0), Attached(1, view(world)))


def test_a_cluster_that_begins_again_has_forgotten_its_members(registrations, world):
    serve(registrations, world, Init("g", 1, 0), view(world))
    assert set(registrations.forgotten) == {("a", 1), ("b", 2)}


def test_a_node_that_restores_a_wiped_store_makes_it_forget_the_others(registrations, world):
    node = member("a", membership=MembershipState.SERVING)
    world.store.state.members = {"a": node}
    attach(registrations, world, node)
    assert set(registrations.forgotten) == {("b", 2)}


def test_a_node_that_attached_without_a_registration_stays_forgotten(registrations, world):
    registrations.forgotten = {("a", 1): 0}
    attach(registrations, world, member("a"))
    assert ("a", 1) in registrations.forgotten


@pytest.mark.parametrize(
    ("how", "is_lost", "stays_out"),
    [
        ("admitted", True, False),
        ("attached as a new start", True, False),
        ("attached as the excluded start", True, True),
        ("admitted", False, True),
        ("attached as a new start", False, True),
    ],
)
def test_only_a_new_start_may_get_a_registration_whose_exclusion_was_lost(
    registrations, world, how, is_lost, stays_out
):
    node = member("a", incarnation=1 if "excluded" in how else 0)
    registrations.excluded = {(node.token, 1)}
    if not is_lost:
        world.store.state.excluded["a"] = Tombstone("a", 1, node.token, "ann", "gone", 0)
    registrations.writes_lost(world.store)
    if how == "admitted":
        request = Admit("a", node.token, (), 0, "g", 1, V("1.0"), V("1.0"))
        serve(registrations, world, request, Admitted(1, node.membership, "", 1, view(world)))
    else:
        attach(registrations, world, node)
    assert bool(registrations.excluded) is stays_out


@pytest.mark.parametrize(("operating", "forgotten"), [("1.0", True), ("1.1", False)])
def test_a_node_below_the_data_version_stays_forgotten(registrations, world, operating, forgotten):
    registrations.forgotten = {("a", 1): 0}
    node = member("a", membership=MembershipState.SERVING, operating=operating)
    world.store.state.members = {"a": node}
    world.store.state.record = record(acting="1.1", data="1.1")
    attach(registrations, world, node)
    assert (("a", 1) in registrations.forgotten) is forgotten


@pytest.mark.parametrize(("losses", "is_late"), [(1, False), (2, True)])
def test_a_node_that_returns_after_a_later_loss_is_late(registrations, world, losses, is_late):
    registrations.forgotten, registrations.losses = {("a", 1): 1}, losses
    node = member("a", membership=MembershipState.SERVING, operating=V("1.0"))
    world.store.state.members = {"a": node}
    attach(registrations, world, node)
    assert registrations.forgotten == {("b", 2): losses}
    assert (("a", 1) in registrations.late) is is_late
    registrations.store_verified(0.0)
    assert all(until_s < 10 for until_s in registrations.late.values())


def test_a_refused_admission_that_removed_a_member_ends_its_membership(registrations, world):
    request = Admit("a", "a1", (), 1, "g", 1, V("1.0"), V("1.0"))
    serve(registrations, world, request, Refused("installed_below_acting", view(world)))
    assert registrations.members == {"b": 2}


def test_an_epoch_from_an_abandoned_primary_is_not_the_newest(checker, world):
    claim, old = Claim("a", "token", 0), world.store.clone()
    for store, epoch in ((world.store, 9), (old, 7)):
        reply = Claimed(epoch, view(world))
        checker.observe(world, StoreServed(store, claim, reply, store.state.record))
    assert checker.hooks.newest_epoch == 9


@pytest.mark.parametrize(("paused", "kept"), [(False, True), (True, False)])
def test_a_lost_hold_counts_while_a_reachable_node_has_it(checker, world, paused, kept):
    hold = checker.holds.hold = Hold("ann", "look", 1)
    world.machines["a"].disk = replace(world.machines["a"].disk, record=record(hold=hold))
    if paused:
        world.pause(world.machines["a"], 10.0)
    checker.holds.store_verified(world)
    assert (checker.holds.hold == hold) is kept


def rollouts_with(ready):
    """The checks of rollouts, after these nodes have prepared."""
    checks = Checker().rollouts
    checks.ready.update(ready)
    return checks


def test_every_turn_that_is_given_with_others_is_checked():
    """Of two nodes, the first one has not prepared."""
    two = tuple(Turn(f"1.5{more}", name, V("2.0"), 1) for more, name in (("", "a"), (".1", "b")))
    rollout = Rollout("1.2", V("2.0"), "ann", "", 1, turns=two)
    committed = replace(record(rollout=rollout), epoch=1, revision=5)
    able = {"prepares": True, "operating": V("1.0"), "check_in_ms": 0}
    members = {name: member(name, **able) for name in "ab"}
    store = SimpleNamespace(state=SimpleNamespace(members=members))
    world = SimpleNamespace(config=SimpleNamespace(gossip_s=0.0), store=store)
    with pytest.raises(ViolationError, match="S25: a is taken down, and a has not prepared"):
        rollouts_with({"b": "1.3"}).turns_given(world, store, committed)
    checks = rollouts_with({"a": "1.3", "b": "1.3"})
    checks.turns_given(world, store, committed)
    assert checks.upgraded == {"1.2": {"1.5", "1.5.1"}}


@pytest.mark.parametrize("token", ["kept", ""], ids=["same disk", "new disk"])
def test_a_step_may_run_again_after_a_restart_only_if_the_disk_was_lost(world, token):
    check, machine = RolloutCheck(Coverage()), world.machines["a"]
    order = TurnStepOrder(at(TurnStep.DRAIN))
    check.observe(world, StepRan(machine, order))
    machine.disk = replace(machine.disk, token=token)
    check.observe(world, NodeStarted(machine))
    with pytest.raises(ViolationError, match="S19") if token else nullcontext():
        check.observe(world, StepBegins(machine, order))
