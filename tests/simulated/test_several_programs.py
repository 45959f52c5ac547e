"""Jobs and hooks in a cluster that several programs share (R90, R91)."""

from random import Random

import pytest

from peerupgrade.core.messages.effects import CallLock, CallStore, PersistedState, RunHooks
from peerupgrade.core.messages.requests import HoldJob, OfferJobs
from tests.sim.checks.coverage import Coverage
from tests.sim.formats.programs import VERSIONS
from tests.sim.job_runner import JOB
from tests.sim.machines.kernel import WorldConfig
from tests.sim.seed_plan import child
from tests.sim.several_programs.programs import Program, ProgramWorld
from tests.sim.several_programs.story import ProgramStory, draw_story


@pytest.mark.parametrize("seed", range(8))
def test_programs_are_deployed_and_scaled_independently(seed):
    coverage = Coverage()
    draw_story(child(seed, "programs"), coverage).play()
    assert coverage.exercised["S61 a master job runs"]


def program(name, *jobs, **hooks):
    return Program(name, [jobs] * len(VERSIONS), **hooks)


class Hosts(ProgramWorld):
    """Notes the requests about jobs, and can keep one machine from becoming master."""

    requests, never_master = (), None

    def perform(self, machine, effect):
        if isinstance(effect, CallStore) and isinstance(effect.request, OfferJobs | HoldJob):
            self.requests += (effect.request,)
        if not (machine is self.never_master and isinstance(effect, CallLock)):
            super().perform(machine, effect)


class Cluster(ProgramStory):
    """The world fails a test if a job runs twice, or if its epoch falls."""

    def __init__(self, *programs, **sizes):
        config = WorldConfig(bootstrap_expect=1, versions=VERSIONS, writes=False)
        super().__init__(Hosts(config, Random(1), programs), Coverage())
        for one in programs:
            self.scale(one.name, sizes.get(one.name, 1))
        self.world.run_for(15.0)

    @property
    def master(self):
        return self.world.machines[self.world.store.state.record.master]

    @property
    def placed(self):
        """The program that runs each job."""
        return {run.job: run.machine.name.partition(".")[0] for run in self.world.jobs.runs}

    @property
    def holder(self):
        (machine,) = self.world.jobs.running
        return machine

    def upgrade(self, *programs, to=1):
        self.release = to
        for name in programs:
            self.deploy(name)

    def begin_slow_hook(self, unit_s):
        """Upgrade both programs, and wait until the web server is in the middle of its hook."""
        self.upgrade("web")
        (web,) = self.nodes_of("web")
        web.callback_hangs_s = unit_s
        self.upgrade("worker")
        self.expect(lambda: web.node.master.hooks.is_running, "the hook")
        self.run(2.0)
        return web

    def finished_hooks(self):
        """Return the hooks in the order in which they have finished."""
        hooks = sorted(self.world.store.state.steps.values(), key=lambda hook: hook.saved_at_ms)
        return [f"{hook.phase} {hook.version} {hook.name}" for hook in hooks if hook.finished]


def web_and_workers(workers=2):
    """The web server has more jobs, so it is the master."""
    return Cluster(program("web", "a", "b"), program("worker", JOB), worker=workers)


def test_a_single_program_needs_no_job_locks():
    cluster = Cluster(program("web", "a", JOB), web=3)
    cluster.upgrade("web")
    cluster.settle()
    assert cluster.holder is cluster.master
    assert not cluster.world.requests


def test_the_jobs_of_all_programs_run():
    cluster = web_and_workers()
    starts = cluster.world.jobs.starts
    cluster.run(60.0)
    assert cluster.placed == {"a": "web", "b": "web", JOB: "worker"}
    assert cluster.world.jobs.starts == starts


@pytest.mark.parametrize("phase", ["before", "migrations"])
@pytest.mark.parametrize("trouble", [{"callback_hangs_s": 100.0}, {"hook_fails": 1000}])
def test_a_job_goes_on_beside_the_hook_of_another_program(phase, trouble):
    cluster = Cluster(program("web", **{phase: ("2.0",)}), program("worker", JOB))
    cluster.upgrade("web")
    for name, value in trouble.items():
        setattr(cluster.nodes_of("web")[0], name, value)
    cluster.upgrade("worker")
    cluster.run(150.0)
    assert (cluster.master.name, cluster.placed) == ("web.1", {JOB: "worker"})
    cluster.master.callback_hangs_s, cluster.master.hook_fails = 0.0, 0
    cluster.settle()
    cluster.run(5.0)
    assert cluster.holder is cluster.master


def test_the_jobs_go_on_while_the_only_node_with_the_hook_is_dead():
    cluster = Cluster(program("web", migrations=("2.0",)), program("worker", JOB), worker=3)
    cluster.world.kill(cluster.begin_slow_hook(10.0))
    cluster.run(30.0)
    starts = cluster.world.jobs.starts
    cluster.run(60.0)
    assert (cluster.placed, cluster.world.jobs.starts) == ({JOB: "worker"}, starts)


@pytest.mark.parametrize("ending_s", [0.4, 8.0])
def test_a_job_ends_before_another_node_takes_its_lock(ending_s):
    cluster = web_and_workers()
    cluster.world.jobs.ending_s, first = ending_s, cluster.holder
    cluster.world.listen(first, is_open=False)
    cluster.world.run_for(ending_s + 0.1)
    assert cluster.holder is not first


def test_a_holder_that_is_cut_off_ends_its_job_in_time():
    cluster = web_and_workers()
    first = cluster.holder
    first.link.requests_cut = True
    cluster.world.run_for(4.5)
    assert cluster.holder is not first


@pytest.mark.parametrize("ending_s", [0.4, 8.0])
def test_a_new_master_waits_for_the_holder_of_its_job(ending_s):
    cluster = web_and_workers()
    world, first = cluster.world, cluster.holder
    (other,) = set(cluster.nodes_of("worker")) - {first}
    web, world.jobs.ending_s = cluster.master, ending_s
    world.kill(web)
    world.never_master = first
    world.run_for(5.0 + ending_s)
    assert cluster.holder is cluster.master is other


def test_a_master_that_could_run_an_offered_job_is_elected_anew():
    cluster = Cluster(program("web", JOB, migrations=("2.0",)), program("worker", JOB))
    web = cluster.begin_slow_hook(10.0)
    cluster.world.listen(web, is_open=False)
    cluster.run(3.0)
    epoch = cluster.world.store.state.record.epoch
    cluster.world.listen(web, is_open=True)
    cluster.run(3.0)
    assert (cluster.placed, cluster.world.store.state.record.epoch) == ({JOB: "worker"}, epoch)
    cluster.settle()
    assert cluster.holder is cluster.master is web


def test_a_failing_job_visits_each_node_once_in_a_round():
    cluster = web_and_workers(3)
    jobs, workers = cluster.world.jobs, cluster.nodes_of("worker")
    jobs.broken, jobs.starts, first = dict.fromkeys(workers, 0.01), 0, cluster.holder
    cluster.run(200.0)
    assert jobs.starts == 2
    del jobs.broken[first]
    cluster.run(150.0)
    assert cluster.holder is first


def replace_with_next(cluster, machine, *, keeps_disk):
    if not keeps_disk:
        cluster.stop(machine, leave=True)
        machine.disk = PersistedState()
    cluster.release = 1
    cluster.world.restart(machine, 1)


@pytest.mark.parametrize("keeps_disk", [False, True])
@pytest.mark.parametrize("order", [("web", "worker"), ("worker", "web")])
@pytest.mark.parametrize("web_jobs", [(), ("a",)])
def test_a_renamed_job_never_runs_beside_its_former_self(web_jobs, order, keeps_disk):
    worker = Program("worker", [("send",), ("deliver",)])
    cluster = Cluster(program("web", *web_jobs), worker, worker=3)
    for machine in (machine for name in order for machine in cluster.nodes_of(name)):
        replace_with_next(cluster, machine, keeps_disk=keeps_disk)
        assert not cluster.world.run_for(10.0, lambda: {"send", "deliver"} <= cluster.placed.keys())
        assert {"send", "deliver"} & cluster.placed.keys()
        assert not keeps_disk or {*web_jobs} <= cluster.placed.keys()
    assert cluster.placed.keys() == {"deliver", *web_jobs}


def test_the_first_job_of_a_program_does_not_stop_that_of_another():
    cluster = Cluster(Program("web", [(), ("a",)]), program("worker", JOB))
    cluster.upgrade("web")
    cluster.run(10.0)
    assert cluster.placed == {"a": "web", JOB: "worker"}


def test_jobs_that_have_run_side_by_side_go_on_while_new_containers_are_ahead():
    cluster = web_and_workers()
    replace_with_next(cluster, cluster.master, keeps_disk=False)
    cluster.world.run_for(20.0)
    assert cluster.placed == {"a": "web", "b": "web", JOB: "worker"}


@pytest.mark.parametrize("phase", ["before", "migrations"])
def test_each_program_runs_its_hook_of_the_same_version(phase):
    cluster = Cluster(program("web", **{phase: ("2.0",)}), program("worker", **{phase: ("2.0",)}))
    cluster.upgrade("web", "worker")
    cluster.settle()
    assert sorted(hook.split()[-1] for hook in cluster.finished_hooks()) == ["web", "worker"]


def test_a_slow_hook_is_not_interrupted_because_another_program_has_one_too(monkeypatch):
    hook = {"before": ("2.0",)}
    cluster = Cluster(program("web", "a", **hook), program("worker", **hook))
    perform, started = cluster.world.perform, []

    def watch(machine, effect):
        if isinstance(effect, RunHooks):
            started.extend(effect.job.only)
        perform(machine, effect)

    monkeypatch.setattr(cluster.world, "perform", watch)
    cluster.begin_slow_hook(5.0)
    cluster.settle()
    assert started.count("web") == 1


def with_failing_second_hook():
    """Return a cluster in which the web server's hook has finished, and the worker's has failed."""
    hook = {"before": ("2.0",)}
    cluster = Cluster(program("worker", **hook), program("web", "a", **hook))
    cluster.upgrade("web")
    (worker,) = cluster.nodes_of("worker")
    worker.callback_hangs_s = 5.0
    cluster.upgrade("worker")
    cluster.expect(lambda: len(cluster.world.store.state.steps) == 2, "both hooks")
    worker.hook_fails = 1000
    cluster.run(10.0)
    assert cluster.finished_hooks() == ["before 2.0 web"]
    return cluster


def test_a_hook_that_has_begun_holds_the_raise_while_its_program_is_stopped():
    cluster = with_failing_second_hook()
    cluster.scale("worker", 0)
    cluster.run(30.0)
    assert str(cluster.world.acting) == "1.0"
    cluster.scale("worker", 1)
    cluster.settle()
    assert len(cluster.finished_hooks()) == 2


def test_a_hook_is_not_taken_for_removed_because_the_other_program_restarts():
    cluster = with_failing_second_hook()
    cluster.scale("worker", 0)
    cluster.deploy("web")
    cluster.run(30.0)
    assert str(cluster.world.acting) == "1.0"


@pytest.mark.parametrize("phase", ["before", "migrations"])
def test_programs_take_turns_in_the_order_of_the_versions(phase):
    web, worker = {phase: ("2.0", "4.0")}, {phase: ("3.0",)}
    cluster = Cluster(program("web", **web), program("worker", **worker))
    cluster.upgrade("web", "worker", to=3)
    cluster.settle()
    assert [hook.split()[1] for hook in cluster.finished_hooks()] == ["2.0", "3.0", "4.0"]


@pytest.mark.parametrize("phase", ["before", "migrations"])
def test_a_hook_that_a_later_release_has_renamed_runs_once(phase):
    hooks = {phase: ("2.0",)}
    cluster = Cluster(program("web", **hooks), program("renamed", **hooks))
    cluster.upgrade("renamed", to=2)
    cluster.upgrade("web")
    cluster.run(20.0)
    assert str(cluster.world.store.state.record.data) == "2.0"
    assert len(cluster.finished_hooks()) == 1


def test_a_job_that_goes_on_under_the_masters_lock_gives_up_its_own():
    """Its node was frozen, lost the job lock, and became master while the job was ending."""
    draw_story(child(125000182, "programs"), Coverage()).play()


def test_a_job_may_wait_for_as_long_as_its_only_node_is_frozen():
    draw_story(child(126000394, "programs"), Coverage()).play()
