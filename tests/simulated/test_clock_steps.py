"""The store's clock steps, and every wait keeps its length (R95, R96, S80, S81)."""

import pytest

from peerupgrade.core.mastership.store_copy import StoreCopy
from peerupgrade.core.messages.inputs import WatchPeers
from peerupgrade.core.messages.requests import SetHold
from peerupgrade.core.model.member import EXPECTED_BACK_MS
from peerupgrade.core.model.record import EPOCHS_BEGIN_MS
from tests.core.builders import record, snapshot
from tests.sim.checks.coverage import Coverage
from tests.sim.clock_steps import HOUR_MS, ClockSteps
from tests.sim.seed_plan import child
from tests.simulated.test_outages import NEW, Cluster

EITHER_WAY = pytest.mark.parametrize("step_ms", [-HOUR_MS, HOUR_MS])


class Stepping(Cluster):
    """A cluster whose store has a clock that is roughly right."""

    def __post_init__(self):
        super().__post_init__()
        self.store.skew_ms = EPOCHS_BEGIN_MS + 24 * HOUR_MS

    def step(self, step_ms):
        self.store.skew_ms += step_ms

    def seconds_until(self, reached, limit_s=400.0):
        began_s = self.agenda.now_s
        assert self.run_for(limit_s, reached)
        return self.agenda.now_s - began_s

    def has_risen(self):
        return self.acting == self.versions[NEW]

    @property
    def master(self):
        nodes = ((name, machine.node) for name, machine in self.machines.items())
        return next((name for name, node in nodes if node and node.master.epoch), "")

    def count(self, kind):
        return sum(entry["kind"] == kind for entry in self.store.state.history)


@pytest.mark.parametrize("seed", range(16))
def test_a_generated_story(seed):
    coverage = Coverage()
    ClockSteps(child(seed, "clock"), coverage).play()
    assert coverage.exercised["S81 a step of the store's clock shortens no wait"]


def test_a_dead_master_is_replaced_within_two_locks_after_a_step_back():
    cluster = Stepping()
    cluster.crash(cluster.master)
    cluster.step(-HOUR_MS)
    assert cluster.seconds_until(lambda: cluster.master) < 2 * cluster.config.ttl_s + 0.5


def test_a_correction_frees_the_lock_of_an_older_release():
    cluster = Stepping()
    cluster.crash(cluster.master)
    cluster.store.state.lock.token = "without a duration"
    cluster.step(-HOUR_MS)
    cluster.run(10.0)
    cluster.step(HOUR_MS)
    assert cluster.seconds_until(lambda: cluster.master) < cluster.config.ttl_s + 0.5


def test_a_restarted_node_serves_beside_a_dead_one_after_a_boot_with_the_clock_behind():
    cluster = Stepping()
    cluster.crash("c")
    cluster.step(-HOUR_MS)
    cluster.restart_store()
    cluster.run(1.0)
    cluster.boot("d", 0)
    assert cluster.seconds_until(lambda: "d" in cluster.serving) < 8.0


@EITHER_WAY
def test_a_dead_member_is_excluded_after_its_lease_and_the_store_is_not_flooded(step_ms):
    cluster = Stepping(lease_s=6.0)
    dead = next(name for name in "abc" if name != cluster.master)
    cluster.crash(dead)
    cluster.step(step_ms)
    events = cluster.agenda.count
    assert 6.0 < cluster.seconds_until(lambda: dead not in cluster.seen.members) < 16.0
    assert cluster.agenda.count - events < 1500
    assert len(cluster.seen.members) == 2


@EITHER_WAY
@pytest.mark.parametrize("is_before_stop", [True, False])
def test_a_raise_waits_five_minutes_for_a_stopped_node(step_ms, is_before_stop):
    cluster = Stepping()
    stopped = next(name for name in "abc" if name != cluster.master)
    for name in "abc".replace(stopped, ""):
        cluster.boot(name, NEW)
    cluster.run(10.0)
    cluster.step(step_ms if is_before_stop else 0)
    cluster.stop(stopped)
    cluster.step(0 if is_before_stop else step_ms)
    assert abs(cluster.seconds_until(cluster.has_risen) - EXPECTED_BACK_MS / 1000) < 20.0


@EITHER_WAY
def test_a_hold_lasts_as_long_as_it_was_meant_to(step_ms):
    cluster = Stepping()
    cluster.execute(SetHold("ann", "a look", cluster.seen.now_ms + 60_000), "ann")
    cluster.run(1.0)
    cluster.step(step_ms)
    assert 58.0 < cluster.seconds_until(lambda: cluster.seen.record.hold is None) < 76.0


@EITHER_WAY
def test_a_peer_that_dies_after_a_step_is_withdrawn_and_the_others_stay(step_ms):
    cluster = Stepping()
    watcher, dead = "abc".replace(cluster.master, "")
    cluster.feed(cluster.machines[watcher], WatchPeers())
    cluster.run(1.0)
    known = cluster.machines[watcher].node.peer_list._known
    cluster.step(step_ms)
    cluster.crash(dead)
    assert cluster.seconds_until(lambda: known.down_ms) < 40.0
    assert list(known.down_ms) == [dead]


def test_later_masters_do_not_move_the_waits_for_the_same_step_again():
    cluster = Stepping()
    cluster.step(HOUR_MS)
    cluster.run(10.0)
    cluster.crash(cluster.master)
    cluster.run(10.0)
    assert cluster.master
    assert cluster.count("clock stepped") == 1


@pytest.mark.parametrize(("read_ms", "has_jumped"), [(9_999, True), (11_000, False)])
def test_a_step_back_is_noticed_although_no_lease_shows_it(read_ms, has_jumped):
    known = StoreCopy(snapshot(record(), now_ms=10_000))
    assert known.has_clock_jumped(1.0, snapshot(record(), now_ms=read_ms)) is has_jumped


def test_neither_an_outage_nor_a_frozen_cluster_is_taken_for_a_step():
    cluster = Stepping()
    cluster.store.up = False
    cluster.run(60.0)
    cluster.restart_store()
    for _ in range(20):
        cluster.run(0.251)
        for machine in cluster.machines.values():
            cluster.pause(machine, 600.0)
        cluster.run(600.0)
    cluster.run(10.0)
    assert cluster.store.verified_record is not None
    assert cluster.count("clock stepped") == 0


def test_no_living_member_is_excluded_if_the_clock_goes_back_and_returns_between_two_reads():
    coverage = Coverage()
    ClockSteps(child(122000041, "clock"), coverage).play()
    assert any(name.startswith("S80") for name in coverage.exercised)


def test_a_step_is_not_taken_for_an_earlier_one_that_was_undone():
    coverage = Coverage()
    ClockSteps(child(122000186, "clock"), coverage).play()
    assert coverage.exercised["S81 a step of the store's clock shortens no wait"]


def test_a_lease_that_was_missed_under_a_wrong_clock_does_not_count_against_a_later_one():
    coverage = Coverage()
    ClockSteps(child(122000788, "clock"), coverage).play()
    assert any(name.startswith("S80") for name in coverage.exercised)
