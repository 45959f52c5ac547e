"""The previous release is installed again by hand, although the cluster has left it behind."""

from random import Random

import pytest

from peerupgrade.core.messages.inputs import SetAway, Stop
from peerupgrade.core.model.good_release import is_rejected_release
from peerupgrade.core.model.ways import Act
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.sim.advice.following import AdviceFollower
from tests.sim.advice.operator import Operator
from tests.sim.checks.coverage import Coverage
from tests.sim.faults.injection import Injection
from tests.sim.faults.operator_faults import put_back
from tests.simulated.test_outages import NEW, OLD, Cluster, lost_raise, stuck

ON_STOP = pytest.mark.parametrize("stays", [True, False], ids=["stay", "default"])


def deploy(cluster, names, release, *, stays=True):
    for name in names:
        if stays:
            cluster.feed(cluster.machines[name], SetAway(True))
            cluster.run(0.1)
            cluster.feed(cluster.machines[name], Stop(leave=False))
            cluster.run(1.0)
        else:
            cluster.stop(name)
        cluster.boot(name, release)
        cluster.run(4.0)


def upgraded(**config):
    cluster = Cluster(**config)
    deploy(cluster, "abc", NEW)
    assert cluster.serving == dict.fromkeys("abc", "1.1")
    return cluster


def first_remedy(cluster):
    operator = Operator(cluster)
    return operator.advice(operator.why())[0].ways[0]


@pytest.mark.parametrize("prepares", ["", "abc"])
def test_the_advised_rollback_lets_every_host_serve_and_holds_no_later_upgrade(prepares):
    cluster = upgraded(prepares=frozenset(prepares))
    deploy(cluster, "abc", OLD)
    cluster.run(600.0)
    assert cluster.serving == {}  # the acting version never falls by itself
    way = first_remedy(cluster)
    assert (way.act, way.arguments, way.condition) == (Act.ROLLBACK, ("1.0",), "")
    Operator(cluster).follow("why", way)
    cluster.run(10.0)
    assert cluster.serving == dict.fromkeys("abc", "1.0")
    assert not Operator(cluster).why().blockers
    cluster.allow_removed()
    deploy(cluster, "abc", NEW)
    assert cluster.serving == dict.fromkeys("abc", "1.1")


def test_the_release_that_was_removed_by_hand_is_given_up():
    cluster = upgraded()
    deploy(cluster, "abc", OLD)
    assert cluster.command(StartDowngrade(cluster.versions[OLD], "ann"))
    cluster.run(10.0)
    assert is_rejected_release(cluster.seen.record, cluster.versions[NEW])


@pytest.mark.parametrize("prepares", ["", "abc"])
def test_a_rollback_goes_on_once_the_last_host_with_the_newer_release_is_excluded(prepares):
    cluster = upgraded(prepares=frozenset(prepares))
    cluster.crash("c")
    deploy(cluster, "ab", OLD)
    assert cluster.command(StartDowngrade(cluster.versions[OLD], "ann"))
    cluster.run(30.0)
    assert cluster.serving == {}  # c may only be cut off, and still behave as 1.1
    cluster.exclude("c")
    cluster.run(10.0)
    assert cluster.serving == dict.fromkeys("ab", "1.0")


def test_a_rollback_survives_a_restart_of_the_store():
    cluster = upgraded()
    deploy(cluster, "abc", OLD)
    assert cluster.command(StartDowngrade(cluster.versions[OLD], "ann"))
    cluster.restart_store()
    cluster.run(30.0)
    assert cluster.serving == dict.fromkeys("abc", "1.0")


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("dead", ["", "c"])
def test_the_advice_leads_to_one_release_on_every_living_host(dead, seed):
    cluster = upgraded()
    cluster.crash(dead)
    deploy(cluster, "abc".removesuffix(dead), OLD)
    AdviceFollower(cluster, Random(seed), Coverage()).play()


def test_a_single_outdated_host_is_no_reason_for_a_rollback():
    cluster = upgraded()
    deploy(cluster, "a", OLD)
    cluster.run(15.0)
    assert first_remedy(cluster).act == Act.INSTALL


@ON_STOP
def test_a_release_that_has_served_since_the_restart_of_the_store_can_return(stays):
    cluster = stuck()
    deploy(cluster, "ab", NEW, stays=stays)
    cluster.run(1000.0)
    deploy(cluster, "ab", OLD, stays=stays)
    cluster.boot("d", OLD)
    cluster.run(4.0)
    assert cluster.serving == dict.fromkeys(("a", "b", "d"), "1.0")
    assert not cluster.seen.verified


def test_a_newer_release_can_replace_all_living_members_at_once():
    cluster = stuck()
    cluster.crash("ab")
    deploy(cluster, "ab", NEW)
    assert cluster.serving == dict.fromkeys("ab", "1.0")


@ON_STOP
def test_a_release_that_has_served_only_before_the_latest_restart_stays_out(stays):
    """The store may have been verified in between, and may have lost that with a raise."""
    cluster = stuck()
    deploy(cluster, "ab", NEW, stays=stays)
    cluster.restart_store()
    cluster.run(20.0)
    deploy(cluster, "ab", OLD, stays=stays)
    assert cluster.serving == {}


def test_a_release_that_has_served_stays_out_once_a_member_brings_a_lost_raise():
    cluster = lost_raise()
    cluster.boot("a")
    cluster.run(10.0)
    cluster.boot("b")
    cluster.run(10.0)
    cluster.boot("d", OLD)
    cluster.run(10.0)
    assert cluster.serving == {"b": "1.1"}


@pytest.mark.parametrize("seed", range(8))
def test_an_embedded_node_gets_an_older_release_only_by_a_restart(seed):
    """Only an agent can read its version again while it runs."""
    cluster = Cluster(NEW)
    assert put_back(Injection(cluster, Random(seed)))
    (machine,) = (one for one in cluster.machines.values() if one.version == OLD)
    assert machine.node is None
