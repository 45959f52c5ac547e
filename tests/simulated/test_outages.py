"""A dead host, a store that may have lost writes, and no operator: who serves (R74, S62)."""

from random import Random

import pytest

from peerupgrade.adapters.memory_store import snapshot
from peerupgrade.core.liveness.verdicts import Verdict, judge
from peerupgrade.core.membership.unverified import is_release_in_use
from peerupgrade.core.messages.inputs import SetAway, Stop, WatchPeers
from peerupgrade.core.messages.requests import Exclude, SetHold
from peerupgrade.core.raising.blockers import verify_blockers
from tests.sim.checks.checker import Checker
from tests.sim.checks.coverage import Coverage
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.observed import WritesLost
from tests.sim.outages import Outages
from tests.sim.seed_plan import child
from tests.sim.world import World
from tests.support.values import replace

OLD, NEW, NEXT = range(3)  # each release supports the one before


@pytest.mark.parametrize(
    ("seed", "what"),
    [
        (0, "a program stayed down that would have served without the store"),
        (10, "a host stayed down although another one served with its release"),
        (1, "a host stayed down after an orderly restart"),
    ],
)
def test_a_kept_story(seed, what):
    coverage = Coverage()
    Outages(child(seed, "unattended"), coverage).play()
    assert coverage.exercised["S62 the store keeps no program down"], what


def test_a_container_that_has_left_may_serve_again_before_the_store_answers():
    coverage = Coverage()
    Outages(child(20270450, "unattended"), coverage).play()
    assert coverage.exercised["S31 unconfirmed programs fit"]


def test_a_node_that_joins_an_unverified_store_offers_its_job_before_its_next_check_in():
    coverage = Coverage()
    Outages(child(115300223, "unattended"), coverage).play()
    assert coverage.exercised["S61 a master job runs"]


class Cluster(World):
    """Embedded nodes a, b and c, under the eyes of the simulator's checks."""

    quarantine_s = 5.0

    def __init__(self, release=OLD, **config):
        config = WorldConfig(writes=False, before=(), migrations=(), **config)
        super().__init__(config, Random(1), Checker().observe)
        for name in "abc":
            self.boot(name, release)
        self.run(10.0)

    def configured(self, config):
        return replace(config, quarantine_s=self.quarantine_s)

    def boot(self, name, release=None):
        if name not in self.machines:
            self.add(name, release).is_embedded = True
        self.restart(self.machines[name], release)

    def crash(self, names):
        for name in names:
            self.kill(self.machines[name])

    def stop(self, names, *, is_expected_back=True):
        for name in names:
            self.feed(self.machines[name], SetAway(True))
            self.run(0.1)
            self.feed(self.machines[name], Stop(leave=True, is_expected_back=is_expected_back))
        self.run(1.0)

    def exclude(self, name):
        incarnation = self.store.state.members[name].incarnation
        self.execute(Exclude(name, "ann", "gone", True, incarnation), "ann")

    def run(self, seconds):
        end_s = self.agenda.now_s + seconds
        while self.agenda.run_next(end_s):
            pass

    def restart_store(self, *, loses=False):
        if loses:
            self.store.lose()
            self.observe(self, WritesLost())
        else:
            self.store.restart()
        self.network.resubscribe(*self.machines.values())

    @property
    def seen(self):
        return snapshot(self.store.state, self.store.now_ms(self.agenda.now_s), self.store.identity)

    @property
    def serving(self):
        return {node.id: str(node.version) for node in self.operating()}


def stuck(release=OLD, **config):
    """The store has restarted, and waits for c, which is dead."""
    cluster = Cluster(release, **config)
    cluster.crash("c")
    cluster.restart_store()
    cluster.run(20.0)
    assert cluster.store.verified_record is None
    return cluster


def lost_raise():
    """The store has lost that a was excluded, and that b and c, both dead now, went on to 1.1."""
    cluster = Cluster()
    cluster.crash("a")
    cluster.store.replicate()
    cluster.exclude("a")
    for name in "bc":
        cluster.boot(name, NEW)
    cluster.run(10.0)
    assert cluster.serving == {"b": "1.1", "c": "1.1"}
    cluster.crash("bc")
    cluster.restart_store(loses=True)
    return cluster


@pytest.mark.parametrize("quarantine_s", [5.0, 60.0])
def test_the_survivors_of_a_power_cut_serve_within_seconds(quarantine_s):
    cluster = Cluster()
    cluster.crash("abc")
    cluster.restart_store()
    cluster.quarantine_s = quarantine_s
    for name in "ab":
        cluster.boot(name)
    cluster.run(8.0)
    assert cluster.serving == {"a": "1.0", "b": "1.0"}
    assert cluster.machines["a"].node.membership.origin is not None  # it may write shared data


@pytest.mark.parametrize(
    ("release", "joins"), [(OLD, False), (NEW, True), (NEXT, False)], ids=["older", "same", "newer"]
)
def test_a_new_host_joins_if_it_supports_what_a_living_member_does(release, joins):
    cluster = Cluster(NEW)
    cluster.crash("c")
    cluster.restart_store()
    cluster.run(20.0)
    cluster.boot("d", release)
    cluster.run(2.0)
    assert ("d" in cluster.serving) == joins


def test_a_member_shows_that_its_release_is_in_use_although_the_store_does_not_list_it():
    """A member may be missing from that list, which has a limit."""
    cluster = stuck()
    unlisted = replace(cluster.seen, served=())
    config = replace(cluster.machines["a"].node.membership.config, id="d")
    assert is_release_in_use(unlisted, config)


def test_a_release_that_the_living_members_have_left_stays_out():
    """They may have acknowledged a raise that only the dead member has seen."""
    cluster = Cluster()
    cluster.execute(SetHold("ann", "not yet"), "ann")
    for name in "ab":
        cluster.boot(name, NEW)
    cluster.run(2.0)
    cluster.crash("c")
    cluster.restart_store()
    cluster.boot("d", OLD)
    cluster.run(30.0)
    assert cluster.serving == {"a": "1.0", "b": "1.0"}


def test_the_raise_still_waits_and_follows_the_exclusion():
    cluster = stuck()
    for name in "ab":
        cluster.stop(name)
        cluster.boot(name, NEW)
        cluster.run(10.0)
    assert cluster.serving == {"a": "1.0", "b": "1.0"}
    cluster.exclude("c")
    cluster.run(10.0)
    assert cluster.serving == {"a": "1.1", "b": "1.1"}


def test_a_node_that_was_taken_out_of_service_returns():
    cluster = stuck()
    cluster.feed(cluster.machines["a"], SetAway(True))
    cluster.run(10.0)
    assert cluster.serving == {"b": "1.0"}
    cluster.feed(cluster.machines["a"], SetAway(False))
    cluster.run(3.0)
    assert cluster.serving == {"a": "1.0", "b": "1.0"}


@pytest.mark.parametrize("is_expected_back", [True, False])
@pytest.mark.parametrize("name", ["a", "new"])
def test_the_release_of_the_last_living_nodes_stays_in_use_after_their_stop(name, is_expected_back):
    cluster = stuck()
    cluster.stop("ab", is_expected_back=is_expected_back)
    cluster.run(1000.0)
    cluster.boot(name, OLD)
    cluster.run(3.0)
    assert cluster.serving == {name: "1.0"}


@pytest.mark.parametrize("end", [Cluster.crash, Cluster.stop])
def test_a_node_that_is_restarted_again_while_it_waits_still_joins(end):
    cluster = Cluster()
    cluster.crash("bc")
    end(cluster, "a")
    cluster.restart_store()
    cluster.boot("a")
    cluster.run(1.0)
    cluster.stop("a")
    cluster.boot("a")
    cluster.run(10.0)
    assert cluster.serving == {"a": "1.0"}


def test_no_raise_waits_for_a_node_that_has_left_an_unverified_store_for_good():
    cluster = stuck()
    cluster.stop("b", is_expected_back=False)
    cluster.boot("a", NEW)
    cluster.exclude("c")
    cluster.run(10.0)
    assert cluster.serving == {"a": "1.1"}


def test_a_node_that_has_left_for_good_shows_nothing_after_the_next_restart_of_the_store():
    cluster = stuck()
    cluster.stop("ab", is_expected_back=False)
    cluster.restart_store()
    cluster.boot("d", OLD)
    cluster.run(20.0)
    assert cluster.serving == {}
    evidence = [blocker.evidence for blocker in verify_blockers(cluster.seen, cluster.seen.now_ms)]
    assert evidence[0].endswith("so d cannot serve")


@pytest.mark.parametrize(
    ("down_s", "dead_has", "serves"), [(60, OLD, True), (400, OLD, False), (60, NEW, False)]
)
def test_after_a_reboot_of_everything_nodes_return_unless_a_raise_may_be_lost(
    down_s, dead_has, serves
):
    cluster = Cluster()
    cluster.boot("c", dead_has)
    cluster.run(2.0)
    cluster.crash("c")
    cluster.stop("ab")
    cluster.run(down_s)
    cluster.restart_store()
    cluster.boot("a")
    cluster.run(10.0)
    assert ("a" in cluster.serving) == serves


def test_a_node_that_never_served_gains_nothing_by_a_restart():
    cluster = lost_raise()
    for _ in range(2):
        cluster.boot("d", OLD)
        cluster.run(20.0)
        assert cluster.serving == {}
        cluster.stop("d")


def test_an_outdated_member_waits_for_the_state_of_those_that_return_with_it():
    cluster = lost_raise()
    cluster.boot("a")
    cluster.run(3.0)
    assert cluster.serving == {}
    cluster.boot("b")
    cluster.run(10.0)
    assert cluster.serving == {"b": "1.1"}


def test_an_outdated_member_stops_when_a_later_one_brings_the_lost_raise():
    cluster = lost_raise()
    cluster.boot("a")
    cluster.run(10.0)
    assert cluster.serving == {"a": "1.0"}  # as it would if the store were down
    cluster.boot("b")
    cluster.run(10.0)
    assert cluster.serving == {"b": "1.1"}


def test_a_host_that_dies_with_the_store_is_seen_to_be_down_without_gossip():
    cluster = Cluster()
    cluster.feed(cluster.machines["a"], WatchPeers())
    cluster.run(1.0)
    cluster.crash("c")
    cluster.restart_store()
    cluster.run(25.0)
    assert judge(cluster.seen).verdicts == {"c": Verdict.DOWN}
    peers = cluster.machines["a"].node.peer_list.peers
    assert {peer.name: peer.is_alive for peer in peers} == {"b": True, "c": False}
