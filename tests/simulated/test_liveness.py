"""Rollouts beside dead and cut-off members, without gossip, with it, and with broken gossip."""

from itertools import pairwise
from random import Random

import pytest

from peerupgrade.core.messages.requests import Commit
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.rollout.commands import AbortRollout, StartRollout
from tests.sim.checks.checker import Checker
from tests.sim.checks.judging import ViolationError
from tests.sim.checks.liveness_check import LivenessCheck
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.observed import StoreServed
from tests.sim.world import World

GOSSIP = {
    "no gossip": {},
    "gossip": {"gossip_s": 0.5},
    "blocked gossip": {"gossip_s": 0.5, "gossip_blocked": frozenset("abc")},
    "one deaf node": {"gossip_s": 0.5, "gossip_blocked": frozenset("b")},
}
BAKING = {"bake_ms": 600_000, "on_unhealthy": OnUnhealthy.ALL}


class Cluster:
    """Three nodes at 1.0, of which "a" is master. The simulator's checks watch them."""

    def __init__(self, **config):
        self.checker, self.requests = Checker(), []
        config = WorldConfig(nodes=3, writes=False, before=(), migrations=(), **config)
        self.world = World(config, Random(1), self._observe)
        for name in "abc":
            machine = self.world.add(name, 0)
            machine.installs, machine.is_embedded, machine.drift = True, False, 1.0
            self.world.start(machine)
            self.run(4.0)
        self.run(10.0)
        assert self.record.master == "a"

    def _observe(self, world, what):
        self.checker.observe(world, what)
        if isinstance(what, StoreServed):
            self.requests.append((world.agenda.now_s, what.request))

    @property
    def record(self):
        return self.world.store.state.record

    @property
    def upgraded(self):
        return "".join(name for name, one in self.world.machines.items() if one.version)

    @property
    def commits(self):
        return {request.kind for _, request in self.requests if isinstance(request, Commit)}

    def run(self, seconds, until=lambda: False):
        end_s = self.world.agenda.now_s + seconds
        while not until() and self.world.agenda.run_next(end_s):
            pass

    def roll_out(self, **strategy):
        newer = self.world.versions[1]
        assert self.world.command(StartRollout(newer, "ann", strategy=Strategy(**strategy)))

    def bake(self, **strategy):
        self.roll_out(**BAKING | strategy)
        self.run(60.0, until=lambda: self.upgraded == "abc" and not self.record.rollout.turns)

    def kill(self, name):
        self.world.kill(self.world.machines[name])

    def cut(self, names, *, is_cut=True):
        for machine in map(self.world.machines.get, names):
            machine.link.requests_cut = machine.link.answers_cut = is_cut
            self.world.network.resubscribe(machine)


@pytest.fixture(params=GOSSIP)
def cluster(request):
    return Cluster(**GOSSIP[request.param])


def test_a_rollout_needs_no_gossip(cluster):
    cluster.roll_out(soak_ms=10_000, bake_ms=60_000, on_unhealthy=OnUnhealthy.ALL)
    cluster.run(150.0)
    assert str(cluster.record.acting) == "1.1"


@pytest.mark.parametrize("dead_s", [0.0, 30.0])
@pytest.mark.parametrize("name", "ac")
def test_a_dead_member_spends_the_budget_until_it_returns(cluster, name, dead_s):
    cluster.kill(name)
    cluster.run(dead_s)
    cluster.roll_out()
    cluster.run(90.0)
    assert "turn given" not in cluster.commits
    cluster.world.revive(cluster.world.machines[name])
    cluster.run(60.0)
    assert str(cluster.record.acting) == "1.1"


def test_a_larger_budget_goes_past_a_dead_member_that_has_not_prepared():
    cluster = Cluster(prepares=frozenset("abc"))
    cluster.kill("b")
    cluster.roll_out(budget=2)
    cluster.run(60.0)
    assert cluster.upgraded == "ac"


def test_a_rollout_that_waits_for_a_dead_member_can_be_aborted(cluster):
    cluster.kill("c")
    cluster.roll_out()
    cluster.run(1.0)
    assert cluster.world.command(AbortRollout("ann"))
    cluster.run(5.0)
    assert (cluster.record.rollout, cluster.world.store.state.slots) == (None, {})


def test_the_simulator_judges_the_blame_of_an_unreachable_member(monkeypatch):
    """The check finds the blamed member in the master's words, so a rewording could silence it."""
    monkeypatch.setattr(LivenessCheck, "has_been_silent", lambda *_: False)
    cluster = Cluster()
    cluster.bake()
    cluster.kill("a")
    with pytest.raises(ViolationError, match="S44: a is blamed"):
        cluster.run(20.0)


@pytest.mark.parametrize("bake_ms", [600_000, 10_000])
def test_an_upgraded_member_that_dies_causes_the_rollback(cluster, bake_ms):
    cluster.bake(bake_ms=bake_ms)
    cluster.kill("a")
    cluster.run(20.0)
    assert cluster.record.rollout.cause.endswith("became unreachable")
    cluster.world.revive(cluster.world.machines["a"])
    cluster.run(60.0)
    assert (cluster.upgraded, str(cluster.record.acting)) == ("", "1.0")


@pytest.mark.parametrize("trouble", ["outage", "full store", "frozen machines", "short cut"])
def test_trouble_with_the_store_rolls_nothing_back(cluster, trouble):
    cluster.bake()
    world = cluster.world
    match trouble:
        case "outage":
            cluster.cut("abc")
            cluster.run(60.0)
            cluster.cut("b", is_cut=False)
            cluster.run(5.0)
            cluster.cut("ac", is_cut=False)
        case "full store":
            world.store.full = True
            cluster.run(60.0)
            world.store.full = False
        case "frozen machines":
            for name, seconds in (("b", 60.0), ("a", 65.0), ("c", 65.0)):
                world.pause(world.machines[name], seconds)
        case "short cut":
            cluster.cut("a")
            cluster.run(8.0)
            cluster.cut("a", is_cut=False)
    cluster.run(100.0)
    assert (cluster.upgraded, cluster.record.rollout.pause) == ("abc", None)


def test_a_cut_off_member_keeps_serving_and_is_upgraded_when_it_returns():
    cluster = Cluster(gossip_s=0.5)
    cluster.cut("b")
    cluster.roll_out()
    cluster.run(60.0)
    assert (cluster.upgraded, len(cluster.world.operating())) == ("ac", 3)
    assert cluster.record.rollout.turns == ()
    cluster.cut("b", is_cut=False)
    cluster.run(30.0)
    assert str(cluster.record.acting) == "1.1"


def test_a_turn_that_only_gossip_has_brought_does_not_begin():
    cluster = Cluster(gossip_s=0.5)
    cluster.roll_out()
    cluster.run(10.0, until=lambda: cluster.world.store.state.slots)
    cluster.cut("b")
    cluster.run(30.0)
    assert cluster.world.machines["b"].disk.record.rollout.turn_of("b")
    assert len(cluster.world.operating()) == 3
    cluster.cut("b", is_cut=False)
    cluster.run(30.0)
    assert str(cluster.record.acting) == "1.1"


def test_members_without_check_ins_are_not_missed_for_their_silence():
    cluster = Cluster(without_check_ins=frozenset("c"))
    cluster.bake(bake_ms=60_000)
    cluster.run(90.0)
    assert str(cluster.record.acting) == "1.1"


@pytest.mark.parametrize("config", [*GOSSIP.values(), {"lease_s": 18.0}], ids=[*GOSSIP, "lease"])
def test_at_rest_a_node_sends_one_request_in_five_seconds(config):
    cluster = Cluster(**config)
    cluster.requests.clear()
    cluster.run(120.0)
    times_s = [at_s for at_s, request in cluster.requests if getattr(request, "id", "") == "b"]
    pauses_s = [later - earlier for earlier, later in pairwise(times_s)]
    assert 5.0 <= min(pauses_s) <= max(pauses_s) < 5.1
