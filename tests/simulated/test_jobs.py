"""Where a master job runs beside a dead host, and when it fails (R72, R78)."""

import pytest

from peerupgrade.core.messages.broadcasts import LockReleased
from peerupgrade.core.messages.inputs import BroadcastReceived, ProcessSeen, Resign
from peerupgrade.core.model.member import JobState, ProcessReport
from peerupgrade.core.model.record import EPOCHS_BEGIN_MS
from tests.sim.job_runner import JOB
from tests.simulated.test_outages import Cluster
from tests.support.values import replace


class Jobs(Cluster):
    """Nodes a, b and c with the job, unless it is given to only some of them."""

    def __init__(self, names="abc", quarantine_s=5.0):
        self.quarantine_s = quarantine_s
        super().__init__()
        for name in names:
            self.feed(self.machines[name], ProcessSeen(ProcessReport(jobs=(JOB,))))
        self.run(5.0)
        (self.first,) = self.jobs.running
        self.others = [machine for machine in self.machines.values() if machine is not self.first]
        self.jobs.starts = 0

    @property
    def state(self):
        """The state of the job on the master, as the store has it."""
        return self.seen.members[self.seen.record.master].process.runs[0].state

    def fail(self, *machines, within_s=0.01, for_s):
        self.jobs.broken = dict.fromkeys(machines, within_s)
        self.run(for_s)


@pytest.mark.parametrize("is_master", [False, True])
@pytest.mark.parametrize("quarantine_s", [5.0, 1.0])
def test_the_job_begins_again_beside_a_dead_member(is_master, quarantine_s):
    cluster = Jobs(quarantine_s=quarantine_s)
    cluster.kill(cluster.first if is_master else cluster.others[0])
    cluster.restart_store()
    cluster.run(max(quarantine_s, 3.0) + 1.5)
    assert cluster.store.verified_record is None
    assert (len(cluster.jobs.running), cluster.jobs.starts) == (1, 1)
    assert cluster.state is JobState.RUNNING


@pytest.mark.parametrize("quarantine_s", [5.0, 0.5])
def test_the_job_waits_for_a_master_whose_lock_the_store_has_lost(quarantine_s):
    cluster = Jobs(quarantine_s=quarantine_s)
    cluster.first.link.requests_cut = cluster.first.link.answers_cut = True
    cluster.store.state.lock.until_ms = 0
    cluster.restart_store()
    cluster.run(0.2)
    cluster.feed(cluster.others[0], BroadcastReceived(LockReleased()))  # it tries at once
    cluster.run(10.0)  # the world fails the test if two nodes run the job
    assert cluster.jobs.running[0] in cluster.others


def test_the_role_finds_the_only_node_with_the_job_in_an_unverified_store():
    cluster = Jobs("a")
    cluster.crash("c")
    cluster.restart_store()
    cluster.run(10.0)
    cluster.feed(cluster.first, Resign("b"))
    cluster.run(10.0)
    assert cluster.jobs.running == [cluster.first]


def test_a_node_that_joins_an_unverified_store_gets_the_job_at_once():
    cluster = Jobs("a")
    cluster.crash("c")
    cluster.restart_store()
    cluster.run(10.0)
    cluster.stop("a")
    cluster.run(5.0)
    cluster.boot("a")
    cluster.feed(cluster.first, ProcessSeen(ProcessReport(jobs=(JOB,))))
    while "a" not in cluster.serving:
        cluster.run(0.1)
    cluster.run(0.5)
    assert cluster.seen.record.master == "a"
    cluster.run(5.0)  # it measures the quarantine on its own clock
    assert cluster.jobs.running == [cluster.first]


@pytest.mark.parametrize("within_s", [0.01, 60.0])
@pytest.mark.parametrize("is_verified", [True, False])
def test_a_failing_job_moves_to_a_node_on_which_it_works(within_s, is_verified):
    cluster = Jobs()
    if not is_verified:
        cluster.kill(cluster.others[0])
        cluster.restart_store()
        cluster.run(20.0)
    (first,) = cluster.jobs.running
    cluster.fail(first, within_s=within_s, for_s=4 * within_s + 5.0)
    assert cluster.jobs.running not in ([], [first])


@pytest.mark.parametrize("within_s", [0.01, 60.0])
def test_a_job_that_fails_everywhere_visits_each_node_once_in_each_incident(within_s):
    cluster = Jobs()
    for _ in range(2):
        cluster.jobs.starts = 0
        cluster.fail(*cluster.machines.values(), within_s=within_s, for_s=40.0 + 9 * within_s)
        assert (cluster.jobs.starts, cluster.state) == (2, JobState.FAILING)
        cluster.fail(for_s=240.0)
        assert cluster.state is JobState.RUNNING


def test_a_job_that_fails_for_good_is_tried_elsewhere_less_and_less_often():
    cluster = Jobs()
    for rounds, for_s in enumerate((200.0, 600.0, 1200.0), start=1):
        cluster.fail(*cluster.machines.values(), for_s=for_s)
        assert cluster.jobs.starts == 2 * rounds


@pytest.mark.parametrize("healed", range(2))
def test_a_job_leaves_the_last_node_on_which_it_fails(healed):
    cluster = Jobs()
    cluster.fail(*cluster.machines.values(), for_s=30.0)
    machines = set(cluster.machines.values())
    works = sorted(machines - set(cluster.jobs.running), key=lambda one: one.name)[healed]
    cluster.fail(*machines - {works}, for_s=320.0)
    assert cluster.jobs.running == [works]


def test_only_a_master_with_a_job_lifts_the_epoch_and_then_the_clock_counts():
    cluster = Cluster()
    created = replace(cluster.store.state.record, created_at_ms=EPOCHS_BEGIN_MS + 10**6)
    cluster.store.state.record, cluster.store.skew_ms = created, EPOCHS_BEGIN_MS
    cluster.restart_store()
    cluster.run(60.0)
    assert cluster.seen.record.epoch < 10**6
    master = cluster.machines[cluster.seen.record.master]
    cluster.feed(master, ProcessSeen(ProcessReport(jobs=(JOB,))))
    cluster.run(5.0)
    assert cluster.jobs.running == [master]
    assert master.node.jobs.running[JOB] > 10**6
    cluster.restart_store()
    cluster.run(10.0)
    assert cluster.seen.record.epoch > 10**6 + 60_000


def test_a_lift_that_the_store_has_lost_is_exceeded_by_the_next():
    cluster = Cluster()
    created = replace(cluster.store.state.record, created_at_ms=EPOCHS_BEGIN_MS + 10**6)
    cluster.store.state.record, cluster.store.skew_ms = created, EPOCHS_BEGIN_MS
    cluster.run(60.0)  # as if an earlier master with a job had run meanwhile
    master = cluster.machines[cluster.seen.record.master]
    cluster.feed(master, ProcessSeen(ProcessReport(jobs=(JOB,))))
    cluster.run(5.0)
    assert master.node.jobs.running[JOB] > 10**6 + 60_000
