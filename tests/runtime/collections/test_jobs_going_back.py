"""A downgrade names the newer jobs of a `Backlog`, and a wait for older ones does not forbid it."""

import asyncio
import json
import sys
from uuid import uuid4

import pytest
import pytest_asyncio

from peerupgrade.api.routes import HANDLERS, Handlers
from peerupgrade.api.structs.base import NoParameters
from peerupgrade.api.structs.requests import PlanDowngrade
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.raising.downgrade import RequestDowngrade
from peerupgrade.integrations.backlog import Backlog
from peerupgrade.integrations.workers import announce_sender, announce_worker
from peerupgrade.runtime.operators import job_counts
from tests.runtime.collections.conftest import Cluster

pytestmark = pytest.mark.asyncio

V1 = parse_version("1.0")


class Shop(Cluster):
    """One node, whose releases have a backlog, and call `drain_before` for some versions."""

    async def install(self, version, *drains, also=lambda _node: None, waits=True):
        def register(node):
            self.backlog = Backlog(node, ttl_s=0)
            for drain in drains:
                self.backlog.drain_before(drain)
            also(node)

        if self.nodes:
            await self.stop("a")
        self.node = await self.start("a", version, register, lowest_supported="1.0")
        await self.node.wait_settled(version)
        if waits:
            await self.data_is(version)

    async def ask(self, endpoint, request):
        return await HANDLERS[endpoint](Handlers(self.node.operations), request)

    async def plan(self):
        return await self.ask("plan_downgrade", PlanDowngrade(version="1.0"))

    async def rules(self):
        return [obstacle.rule for obstacle in (await self.plan()).obstacles]

    async def go_back(self):
        await self.node.operations.run_command(RequestDowngrade(V1, "ann"))

        async def is_back():
            record = self.node.status().record
            return record.acting == V1 and record.is_settled

        await self.until(is_back)

    async def waits_for_jobs(self):
        async def has_begun():
            return any(subject == "2.0 drain-jobs" for _, subject in await self.blockers())

        await self.until(has_begun, within_s=30)

    async def begin(self, *words):
        place = "--cluster", self.name, "--store", self.server.url
        command = sys.executable, "-m", "peerupgrade", *words, *place
        pipe = asyncio.subprocess.PIPE
        return await asyncio.create_subprocess_exec(*command, stdout=pipe, stderr=pipe)

    async def run(self, *words):
        process = await self.begin(*words)
        out, err = await process.communicate()
        return process.returncode, out.decode(), " ".join(err.decode().split())


@pytest_asyncio.fixture
async def shop(server, tmp_path):
    shop = Shop(server, tmp_path)
    await shop.install("1.0")
    yield shop
    await shop.aclose()


def migration(version, name):
    async def migrate(_context):
        pass

    return lambda node: node.migration(version, name=name)(migrate)


async def test_the_command_warns_of_newer_jobs_and_waits_only_if_asked(shop):
    await shop.install("2.0", "2.0")
    await shop.backlog.add("1.0")
    jobs = [await shop.backlog.add("2.0") for _ in range(2)]
    code, out, err = await shop.run("downgrade", "start", "1.0", "--json")
    assert (code, "downgrade" in json.loads(out), err.count("has 2 open jobs")) == (0, True, 1)

    waiting = await shop.begin("downgrade", "start", "1.0", "--wait-for-jobs")
    async with asyncio.timeout(60):
        for job, count in zip(jobs, (b"2 open jobs", b"1 open job"), strict=True):
            await waiting.stderr.readuntil(count)
            assert waiting.returncode is None
            await shop.backlog.remove(job)
        assert b"is due any more" in (await waiting.communicate())[1]
    assert waiting.returncode == 0


async def test_a_drain_that_still_waits_forbids_nothing_and_begins_again(shop):
    await shop.backlog.add("1.0")
    await shop.install("2.0", "2.0", waits=False)
    await shop.waits_for_jobs()
    await shop.go_back()
    assert (await shop.plan()).open_jobs == ()


async def test_the_next_upgrade_waits_for_the_jobs_from_after_a_downgrade(shop):
    await shop.install("2.0", "2.0")
    await shop.go_back()
    job = await shop.backlog.add("1.0")
    assert (await shop.run("release", "--by", "ann"))[0] == 0
    await shop.waits_for_jobs()
    await shop.backlog.remove(job)
    await shop.data_is("2.0")


async def test_a_drain_hides_no_migration_that_the_code_has_dropped(shop):
    await shop.install("2.0", also=migration("2.0", "fill"))
    await shop.install("3.0", "3.0")
    await shop.install("4.0")
    assert await shop.rules() == ["step_has_run"]


async def test_a_migration_beside_a_drain_still_forbids_it(shop):
    await shop.install("2.0", "2.0", also=migration("2.0", "fill"))
    assert await shop.rules() == ["step_has_run"]


async def test_a_drain_of_an_older_release_is_known_only_by_its_announcement(shop):
    await shop.install("2.0", also=migration("2.0", "drain-jobs"))  # a wait without its mark
    assert await shop.rules() == ["step_has_run"]
    await shop.install("3.0")
    assert await shop.rules() == ["step_has_run"]
    await shop.install("3.0", "2.0")
    assert await shop.rules() == []


async def test_jobs_are_counted_without_any_member_but_other_records_never(shop):
    def also(node):
        node.collection("pins").format("0")
        node.collection("sessions").format("0")

    await shop.install("2.0", also=also)
    await shop.backlog.add("2.0", job="mail")
    await shop.node.collection("pins").put("ann", "2.0")
    await shop.node.collection("sessions").put(session := uuid4().hex, "42")
    assert [(one.backlog, one.jobs) for one in (await shop.plan()).open_jobs] == [("jobs", 1)]
    await shop.node.collection("sessions").put(session, "ann")
    await shop.nodes.pop("a").stop(leave=True)
    plan = json.loads((await shop.run("downgrade", "plan", "1.0", "--json"))[1])
    assert [(one["backlog"], one["jobs"]) for one in plan["open_jobs"]] == [("jobs", 1)]


async def test_a_backlog_that_was_not_read_to_its_end_does_not_count_as_empty(shop, monkeypatch):
    await shop.install("2.0")
    monkeypatch.setattr(job_counts, "_READING_S", 0)
    assert "could not be read to its end" in (await shop.plan()).warnings[-1]


async def test_the_warning_ends_with_deleted_schedules_and_lost_jobs(shop):
    async def warnings():
        return " ".join(one.text for one in (await shop.ask("why", NoParameters())).warnings)

    async def schedules():
        yield "report", "1.0"

    await shop.install("2.0")
    await shop.backlog.add("2.0")
    await shop.backlog.add_schedule("report", "2.0")
    assert not await warnings()
    await shop.go_back()
    await shop.backlog.add("1.0")
    assert "1 open job and 1 repeated schedule of" in await warnings()
    await shop.backlog.forget_schedules(schedules)
    assert "1 open job of" in await warnings()
    assert await shop.backlog.give_up(after="1.0") == 1
    assert not await warnings()


async def with_invoices(shop):
    """Install a release with a new collection, and return that collection."""
    made = []

    def also(node):
        made.append(node.collection("invoices"))
        made[0].format("2.0")

    await shop.install("2.0", also=also)
    return made[0]


async def test_the_advised_command_lowers_the_version_before_it_waits(shop):
    await (await with_invoices(shop)).put("first", 1)
    job = await shop.backlog.add("2.0")
    advice = (await shop.plan()).warnings[-1].partition("peerupgrade ")[2].partition(". ")[0]
    assert advice == "downgrade start 1.0 --convert-back --wait"
    waiting = await shop.begin(*advice.split())
    async with asyncio.timeout(60):
        await waiting.stderr.readuntil(b"waiting: the backlog 'jobs' has 1 open job")
        assert shop.node.status().record.acting == V1
        await shop.backlog.remove(job)
        assert b"does not know whether a job has succeeded" in (await waiting.communicate())[1]
    assert waiting.returncode == 0


async def test_a_wait_beside_a_job_that_keeps_sending_jobs_says_how_to_go_on(shop):
    await shop.install("2.0")
    job = await shop.backlog.add("2.0")
    waiting = await shop.begin("downgrade", "start", "1.0", "--wait")
    async with asyncio.timeout(60):
        await waiting.stderr.readuntil(b"the number of due jobs")
        await shop.backlog.remove(job)
        assert b"deploy 1.0" in b" ".join((await waiting.communicate())[1].split())
    assert waiting.returncode == 0


async def test_nobody_waits_for_jobs_only_to_be_refused(shop):
    await (await with_invoices(shop)).put("first", 1)
    await shop.backlog.add("2.0")
    code, _, err = await shop.run("downgrade", "start", "1.0", "--wait")
    assert (code, "add --convert-back" in err) == (3, True)


@pytest.mark.parametrize("command", [("downgrade", "start"), ("rollback", "--yes")])
async def test_no_job_is_awaited_or_promised_without_a_newer_worker(shop, command):
    await shop.install("2.0", also=lambda node: announce_sender(node, shop.backlog))
    await shop.backlog.add("2.0")
    assert "--wait" not in (await shop.plan()).warnings[-1]
    if "rollback" in command:  # an operator has put the older release back by hand
        await shop.nodes.pop("a").stop(leave=True)
    async with asyncio.timeout(60):
        code, _, err = await shop.run(*command, "1.0", "--wait")
    assert (code, "the cluster acts at 1.0, but the backlog 'jobs' has 1 open" in err) == (5, True)


async def test_due_jobs_stop_the_bake_time_until_a_worker_is_a_member(shop):
    def register(node):
        shop.backlog = Backlog(node)
        announce_sender(node, shop.backlog)

    async def is_named():
        return any(code == "no_worker" for code, _ in await shop.blockers())

    async def goes_on():
        watch = node.status().record.bake_watch
        return watch is not None and not watch.is_stopped

    await shop.backlog.add("1.0")
    await shop.stop("a")
    node = await shop.start("a", "2.0", register, lowest_supported="1.0", bake_s=600)
    await shop.until(is_named, within_s=30)
    announce_worker(node, shop.backlog)
    await shop.until(goes_on, within_s=30)
