"""The advice for a host that has died must free the cluster (S92)."""

from random import Random

import pytest

from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.model.ways import Act
from peerupgrade.core.rollout.commands import AbortRollout, StartRollout
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.sim.advice.following import AdviceFollower
from tests.sim.advice.operator import Operator
from tests.sim.checks.coverage import Coverage
from tests.simulated.test_outages import NEW, OLD, Cluster


class Agents(Cluster):
    def boot(self, name, release=None):
        if name not in self.machines:
            self.add(name, release)
        self.restart(self.machines[name], release)


def died_in_its_turn(then):
    """The second host dies while it is upgraded. The first one serves with the new release."""
    cluster = Agents()
    cluster.steps.unknown = 0.0
    assert cluster.command(StartRollout(cluster.versions[NEW], "ann"))

    def second():
        members = cluster.store.state.members.values()
        begun = [one for one in members if one.turn_progress is not None]
        return [one.id for one in begun if len(begun) == 2 and not one.turn_progress.is_over]

    end_s = cluster.agenda.now_s + 120.0
    while not second():
        assert cluster.agenda.run_next(end_s)
    (name,) = second()
    cluster.crash(name)
    if then == "rollback":
        assert cluster.command(StartDowngrade(cluster.versions[OLD], "ann"))
    elif then == "abort":
        assert cluster.command(AbortRollout("ann"))
    cluster.run(40.0)
    return cluster, name


@pytest.mark.parametrize("then", ["nothing", "abort", "rollback"])
def test_no_remedy_is_advised_again_after_it_was_followed(then):
    for seed in range(8):
        AdviceFollower(died_in_its_turn(then)[0], Random(seed), Coverage()).play()


def test_a_rollback_that_waits_for_the_dead_host_needs_an_operator():
    cluster, name = died_in_its_turn("rollback")
    del cluster.machines[name]
    operator = Operator(cluster)
    report = operator.why()
    assert operator.headline(report).startswith(f"Action needed: {name}")
    way = operator.first_remedy(operator.advice(report)[0])
    assert way.act == Act.EXCLUDE
    operator.follow("why", way)
    cluster.run(60.0)
    assert cluster.rollout is None
    assert {one.version for one in cluster.machines.values()} == {OLD}


@pytest.mark.parametrize("is_replaced", [False, True])
def test_the_advice_for_a_missing_host_says_which_fact_each_remedy_needs(is_replaced):
    cluster = Agents()
    cluster.crash("c")
    if is_replaced:
        cluster.machines["c"].disk, cluster.machines["c"].disk_lost = PersistedState(), True
        cluster.boot("c")
    cluster.run(60.0)
    operator = Operator(cluster)
    again, exclude = operator.why().blockers[0].ways
    assert str(again) == "start c again if its state directory is intact"
    assert "to let a new host use its name" in str(exclude)
    if is_replaced:
        operator.follow("why", exclude)
    operator.follow("why", again)
    cluster.run(10.0)
    assert "c" in cluster.serving
