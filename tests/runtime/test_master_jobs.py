"""A master job runs on one node at a time, and ends before that node gives up its work."""

import asyncio
import threading
from contextlib import suppress

import pytest

from peerupgrade import ConfigError, Node, Settings
from peerupgrade.api.metrics import metrics_text
from peerupgrade.api.responses import cluster_response, upgrade_response, why_response
from peerupgrade.core.assessment.assess import assess
from peerupgrade.core.rollout.commands import StartTask
from peerupgrade.testing import rolling
from tests.support.guide import load
from tests.support.waiting import until

USUAL = {"lock_ttl_s": 3}
WORKS = "peerupgrade_master_job_works"


class Sweeper:
    """A release whose job notes when it begins, and needs its node in order to end."""

    def __init__(self, ending_s=0.3):
        self.log, self.epochs, self.ending_s = [], [], ending_s

    def __call__(self, node):
        node.on_turn("drain")(lambda context: self.log.append(f"drain {node.settings.name}"))

        @node.while_master
        async def sweep(epoch):
            self.log.append(f"begin {node.settings.name}")
            self.epochs.append(epoch)
            try:
                await asyncio.Event().wait()
            finally:
                await asyncio.sleep(self.ending_s)
                async with node.guard():
                    self.log.append(f"end {node.settings.name}")


def with_jobs(running, *names, failing=""):
    def release(node):
        for name in names:

            async def job(epoch, name=name):
                if name in failing:
                    raise OSError("no route to postgres://app:hunter2@db/shop\n  try later")
                running.add(entry := (node.settings.name, name))
                try:
                    await asyncio.Event().wait()
                finally:
                    running.remove(entry)

            job.__qualname__ = name
            node.while_master(job)

    return release


ENDINGS = {
    "stop": lambda node: node.stop(),
    "leave": lambda node: node.stop(leave=True),
    "shutdown": lambda node: node.announce_shutdown(),
    "away": lambda node: node.operations.set_away(True),
    "resign": lambda node: node.operations.resign(),
}


@pytest.mark.parametrize("how", ENDINGS)
async def test_a_slow_job_ends_before_the_next_master_begins_it(cluster, how):
    sweeper = Sweeper(ending_s=8)
    a, _ = [await cluster.start(name, "1.0", sweeper, **USUAL) for name in "ab"]
    await cluster.advance(seconds=1)
    await ENDINGS[how](a)
    assert how == "resign" or "end a" in sweeper.log
    await cluster.advance(seconds=9)
    assert sweeper.log == ["begin a", "end a", "begin b"]
    assert sweeper.epochs[0] < sweeper.epochs[1]


@pytest.mark.parametrize("settings", [USUAL, {"lock_ttl_s": 30, "lease_s": 6}])
async def test_the_job_ends_before_the_lock_or_the_lease_expires(cluster, settings):
    sweeper = Sweeper()
    for name in "ab":
        await cluster.start(name, "1.0", sweeper, **settings)
    await cluster.advance(seconds=1)
    cluster.cut_off("a")
    await cluster.advance(seconds=40)
    assert sweeper.log == ["begin a", "end a", "begin b"]


async def test_the_only_node_ends_its_job_before_a_rollout_drains_it(cluster):
    sweeper = Sweeper(ending_s=5)
    node = await cluster.start("a", "1.0", sweeper, **USUAL)
    node.on_turn("restart")(lambda context: None)
    await cluster.advance(seconds=1)
    await node.operations.run_command(StartTask("restart", "operator"))
    await cluster.advance(seconds=30)
    assert sweeper.log == ["begin a", "end a", "drain a", "begin a"]


async def test_the_one_node_with_the_job_becomes_master_in_one_election(cluster):
    for number in range(15):
        await cluster.start(f"old{number}", "1.0", **USUAL)
    epoch, sweeper = cluster.store.state.record.epoch, Sweeper()
    await cluster.start("canary", "2.0", sweeper, **USUAL)
    await cluster.advance(seconds=1)
    assert sweeper.epochs == [epoch + 1]


@pytest.mark.parametrize(
    ("old", "new", "winner"),
    [("x", "xy", "new"), ("xy", "x", "old"), ("x", "y", "new"), ("x", "x", "old")],
)
async def test_releases_with_different_jobs_agree_on_a_master(cluster, old, new, winner):
    running = set()
    await cluster.start("old", "1.0", with_jobs(running, *old), **USUAL)
    await cluster.start("new", "2.0", with_jobs(running, *new), **USUAL)
    await cluster.advance(seconds=60)
    assert running == {(winner, job) for job in {"old": old, "new": new}[winner]}
    assert cluster.store.state.record.epoch <= 2


async def test_a_new_master_begins_no_job_that_it_gives_up_at_once(cluster, caplog):
    caplog.set_level("INFO")
    await cluster.start("few", "1.0", with_jobs(set(), "x"), **USUAL)
    many = await cluster.start("many", "1.0", with_jobs(set(), "y", "z"), **USUAL)
    await cluster.start("dead", "1.0", **USUAL)
    await cluster.advance(seconds=10)
    caplog.clear()
    cluster.store.restart()
    await many.operations.resign()
    await cluster.advance(seconds=20)
    starts = [caplog.text.count(f"Starting the master job {name!r}") for name in "xy"]
    assert starts == [1, 1]


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        ({"b": ("1.0", "xy")}, {("b", "x"), ("b", "y")}),
        ({"b": ("1.0", "x")}, {("a", "y")}),
        ({"b": ("1.0", "xy"), "c": ("1.5", "pq")}, {("a", "y")}),
    ],
)
async def test_a_failing_job_moves_only_if_the_other_jobs_go_on(cluster, others, expected):
    running = set()
    for name, (version, jobs) in others.items():
        await cluster.start(name, version, with_jobs(running, *jobs), **USUAL)
    await cluster.start("a", "2.0", with_jobs(running, "x", "y", failing="x"), **USUAL)
    await cluster.advance(seconds=20)
    await cluster.start("late", "1.0", **USUAL)
    epoch = cluster.store.state.record.epoch
    await cluster.advance(minutes=5)
    assert (running, cluster.store.state.record.epoch) == (expected, epoch)


async def operators_view(node):
    report, status = await node.operations.report(), node.status()
    cluster, upgrade = cluster_response(report, status, None), upgrade_response(report, None)
    assert not upgrade.blockers
    metrics = metrics_text(node.operations).splitlines()
    return (
        [(job.name, job.state, job.node) for job in cluster.jobs],
        [warning.text for warning in why_response(report).warnings],
        assess(report).verdict.text,
        [line.removeprefix(WORKS) for line in metrics if line.startswith(WORKS)],
    )


async def test_an_operator_sees_where_a_job_runs_and_since_when(cluster):
    a, b = [await cluster.start(name, "1.0", with_jobs(set(), "x"), **USUAL) for name in "ab"]
    await cluster.advance(seconds=100)
    well = [("x", "running", "a")], [], "All is well"
    assert await operators_view(a) == (*well, ['{name="x"} 1.0'])
    assert await operators_view(b) == (*well, ['{name="x"} 0.0'])
    report = await b.operations.report()
    assert 99 < (report.now_ms - report.jobs[0].since_ms) / 1000 < 110
    assert 'age_seconds{name="x",state="running"} 10' in metrics_text(a.operations)


async def test_an_operator_sees_a_failing_job_without_its_secrets(cluster):
    node = await cluster.start("a", "1.0", with_jobs(set(), "x", failing="x"), **USUAL)
    await cluster.advance(seconds=10)
    problem = "the master job 'x' keeps failing on a"
    assert await operators_view(node) == (
        [("x", "failing", "a")],
        [f"{problem}: OSError: no route to postgres://***@db/shop try later"],
        f"Action needed: {problem}",
        ['{name="x"} 0.0'],
    )


@pytest.mark.parametrize(
    ("failing", "headline"),
    [("y", "Action needed: the master job 'y' keeps failing on new"), ("", "Waiting for old")],
)
async def test_an_upgrade_hides_no_failing_job_but_may_remove_one(cluster, failing, headline):
    await cluster.start("old", "1.0", with_jobs(set(), "x"), **USUAL)
    node = await cluster.start("new", "2.0", with_jobs(set(), "y", failing=failing), **USUAL)
    await cluster.advance(seconds=10)
    report = await node.operations.report()
    assert report.blockers
    assert assess(report).verdict.brief.startswith(headline)


async def test_an_operator_sees_the_job_of_a_second_program(cluster):
    await cluster.start("mail", "1.0", with_jobs(set(), "x"), **USUAL)
    node = await cluster.start("shop", "1.0", with_jobs(set(), "y"), **USUAL)
    await cluster.advance(seconds=10)
    assert await operators_view(node) == (
        [("x", "running", "mail"), ("y", "running", "shop")],
        [],
        "All is well",
        ['{name="x"} 0.0', '{name="y"} 1.0'],
    )


async def test_an_operator_sees_why_a_job_that_may_be_renamed_waits(cluster):
    await cluster.start("old", "1.0", with_jobs(set(), "x"), **USUAL)
    node = await cluster.start("new", "2.0", with_jobs(set(), "y"), **USUAL)
    await cluster.advance(seconds=10)
    waiting, running = (await node.operations.report()).jobs
    assert (waiting.state, running.state) == ("waiting", "running")
    assert "this job under another name" in waiting.note


@pytest.mark.parametrize("how", sorted(ENDINGS.keys() - {"resign"}))
async def test_a_job_of_a_second_program_ends_before_its_next_node_begins_it(cluster, how):
    await cluster.start("shop", "1.0", with_jobs(set(), "x", "y"), **USUAL)
    sweeper = Sweeper(ending_s=5)
    first = await cluster.start("a", "1.0", sweeper, **USUAL)
    await cluster.advance(seconds=5)
    await cluster.start("b", "1.0", sweeper, **USUAL)
    await ENDINGS[how](first)
    await cluster.advance(seconds=0.5)
    assert sweeper.log == ["begin a", "end a", "begin b"]
    assert sweeper.epochs[0] < sweeper.epochs[1]


@pytest.mark.parametrize(
    ("how", "state"),
    [
        (lambda cluster, node: cluster.crash("a"), "stopped"),
        (lambda cluster, node: node.operations.set_away(True), "stopped"),
        (lambda cluster, node: node.announce_shutdown(), "waiting"),
    ],
)
async def test_an_operator_sees_that_the_only_node_with_a_job_is_missing(cluster, how, state):
    node = await cluster.start("a", "1.0", with_jobs(set(), "x"), **USUAL)
    other = await cluster.start("b", "1.0", **USUAL)
    await cluster.advance(seconds=1)
    await how(cluster, node)
    await cluster.advance(seconds=30)
    report = await other.operations.report()
    assert [(job.name, job.state) for job in report.jobs] == [("x", state)]
    assert "no node runs the master job 'x'" in why_response(report).warnings[-1].text
    master = other if other.status().epoch else node
    assert f'{WORKS}{{name="x"}} 0.0' in metrics_text(master.operations)


async def test_a_job_that_does_not_end_hides_no_other_that_has(cluster):
    node = await cluster.start("a", "1.0", Sweeper(ending_s=9), **USUAL)
    with_jobs(set(), "x")(node)
    await cluster.advance(seconds=1)
    await node.operations.resign()
    await cluster.advance(seconds=5)
    assert (await operators_view(node))[0][-1] == ("x", "waiting", "")


@pytest.mark.parametrize("how", ["stop", "away"])
async def test_a_job_has_the_whole_stop_timeout_for_its_end(cluster, how):
    sweeper = Sweeper(ending_s=35)
    node = await cluster.start("a", "1.0", sweeper, stop_timeout_s=40, **USUAL)
    await cluster.advance(seconds=1)
    await ENDINGS[how](node)
    assert sweeper.log == ["begin a", "end a"]


@pytest.mark.asyncio
async def test_the_guides_recipe_ends_a_job_only_after_its_thread():
    in_thread, log, go_on = load("in_thread").in_thread, [], threading.Event()

    def work():
        log.append("began")
        go_on.wait(60)
        log.append("ended")

    node = Node(Settings(standalone=True, installed="1.0"))

    @node.while_master
    async def sweep(epoch):
        assert await in_thread(lambda: 7) == 7
        await in_thread(work)
        log.append("went on")

    async with node:
        await until(lambda: log)
        asyncio.get_running_loop().call_later(0.5, go_on.set)
    assert log == ["began", "ended"]


async def test_a_node_without_the_job_gets_the_role_for_its_migration(cluster):
    async def fill(context):
        await asyncio.sleep(20)

    running = set()
    a = await cluster.start("a", "1.0", with_jobs(running, "x"), **USUAL)
    await cluster.start("b", "2.0", lambda node: node.migration("2.0")(fill), **USUAL)
    a.installed_changed("2.0")
    await a.wait_migrated("2.0", timeout_s=25)
    await cluster.advance(seconds=1)
    assert running == {("a", "x")}


async def test_the_job_waits_for_the_startup(cluster):
    running = set()
    node = await cluster.start("a", "1.0", Node.expect_startup)
    with_jobs(running, "x")(node)
    await cluster.advance(seconds=60)
    assert not running
    node.startup_done()
    await cluster.advance(seconds=0.1)
    assert running


@pytest.mark.parametrize("error", [ValueError("broken"), SystemExit(1), asyncio.CancelledError()])
async def test_a_failed_job_is_logged_and_repeated_until_it_returns(cluster, caplog, error):
    node, began = await cluster.start("a", "1.0"), []

    @node.while_master
    async def sweep(epoch):
        began.append(asyncio.get_running_loop().time())
        if len(began) < 4:
            raise error

    await cluster.advance(minutes=5)
    assert [round(at - began[0]) for at in began] == [0, 1, 3, 7]
    assert caplog.text.count("The master job 'sweep' has failed") == 3


async def test_a_job_that_swallows_its_cancellation_is_named_and_cancelled_again(cluster, caplog):
    node = await cluster.start("a", "1.0")

    @node.while_master
    async def sweep(epoch):
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        await asyncio.Event().wait()

    await cluster.advance(seconds=1)
    await node.operations.set_away(True)
    assert "'sweep' still runs" in caplog.text


async def test_a_killed_node_and_an_observer_run_no_job(cluster):
    running = set()
    await cluster.start("a", "1.0", with_jobs(running, "x"), **USUAL)
    await cluster.start("cron", "1.0", with_jobs(running, "x", "y"), observer=True, **USUAL)
    await cluster.advance(seconds=10)
    assert running == {("a", "x")}
    await cluster.crash("a")
    await cluster.advance(seconds=10)
    assert not running


@pytest.mark.asyncio
async def test_a_standalone_node_runs_the_job_in_each_start():
    node, running = Node(Settings(standalone=True, installed="1.0")), set()
    with_jobs(running, "x")(node)
    for _ in range(2):
        async with node:
            await until(lambda: running)
        assert not running


@pytest.mark.parametrize(("name", "runs"), [("", 2), ("sweep", 1)])
async def test_a_renamed_job_that_keeps_its_former_name_runs_once(cluster, name, runs):
    running = set()

    def renamed(node):
        @node.while_master(name=name)
        async def tidy(epoch):
            running.add("tidy")
            await asyncio.Event().wait()

    old = await cluster.start("a", "1.0", with_jobs(running, "sweep"), **USUAL)
    await cluster.start("b", "1.0", renamed, **USUAL)
    await cluster.advance(seconds=30)
    assert len(running) == runs
    await old.stop()
    await cluster.advance(seconds=30)
    assert running == {"tidy"}


def test_a_job_that_cannot_run_is_refused():
    async def without_epoch():
        pass

    node = Node(Settings(name="a", installed="1.0"))
    for job in (without_epoch, print):
        with pytest.raises(ConfigError, match="take the epoch"):
            node.while_master(job)
    with pytest.raises(ConfigError, match="already has a master job named 'x'"):
        with_jobs(set(), "x", "x")(node)
    with pytest.raises(ConfigError, match="is not text"):
        node.while_master(name=2)(without_epoch)


def test_a_job_that_fails_is_found_by_rolling():
    def new(node, shared):
        @node.while_master
        async def sweep(epoch):
            raise KeyError("a column")

    @rolling(old=lambda node, shared: None, new=new, seeds=1)
    async def test(program, shared, rng):
        pass

    with pytest.raises(KeyError, match="a column"):
        test()
