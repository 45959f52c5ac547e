"""Job queues and consumers of the guide; the brokers are the frameworks' own in-memory ones."""

import asyncio
from datetime import UTC, datetime, timedelta
from unittest.mock import AsyncMock

import pytest
import taskiq
from faststream.redis import TestRedisBroker
from faststream.redis.annotations import RedisMessage
from taskiq import (
    Context,
    InMemoryBroker,
    ScheduleSource,
    SendTaskError,
    TaskiqScheduler,
)
from taskiq.schedule_sources import LabelScheduleSource
from taskiq_dependencies import Depends

from peerupgrade.integrations.backlog import VERSION
from tests.support.packages import offered


@pytest.fixture(autouse=True)
def complete_broker(monkeypatch):
    """In the oldest supported taskiq, the in-memory broker cannot wait and starts no middleware."""

    async def wait_all(broker):
        await asyncio.gather(*broker._running_tasks)

    if not hasattr(InMemoryBroker, "wait_all"):
        monkeypatch.setattr(InMemoryBroker, "wait_all", wait_all, raising=False)
        monkeypatch.setattr(InMemoryBroker, "startup", taskiq.AsyncBroker.startup)
        monkeypatch.setattr(InMemoryBroker, "shutdown", taskiq.AsyncBroker.shutdown)


async def test_a_job_is_made_for_the_version_of_the_workers(cluster, program):
    app = program("taskiq_app")
    async with app.node:
        await app.invite("ann")
        app.node.installed_changed("2.0")
        await app.node.wait_migrated("2.0")
        await app.invite("bob")
        await app.broker.wait_all()
    assert app.sent == ["ann", "bob, archive"]


async def test_a_job_carries_its_version_and_is_guarded(cluster, program):
    app = program("taskiq_app")
    seen, resume = [], asyncio.Event()

    @app.broker.task
    async def wait(context=Depends(Context)):  # noqa: B008 - how taskiq injects it
        seen.append(context.message.labels[VERSION])
        await resume.wait()
        seen.append(app.node.is_active("2.0"))

    async with app.node:
        await wait.kiq()
        await cluster.advance(seconds=1)  # so that the job has begun
        app.node.installed_changed("2.0")
        await cluster.advance(minutes=1)
        assert not (await record(app.node)).is_settled
        resume.set()
        await app.node.wait_migrated("2.0")
    assert seen == ["1.0", False]


async def test_old_jobs_end_before_their_format_goes(cluster, program):
    app = program("taskiq_app")
    async with app.node:
        waiting = await app.backlog.add("1.0")  # no worker has it yet
        app.node.installed_changed("2.0")
        await cluster.advance(minutes=1)
        found = await record(app.node)
        assert (str(found.acting), str(found.data)) == ("2.0", "1.0")
        blockers = (await app.node.operations.report()).blockers
        assert "2.0 drain-jobs" in [blocker.subject for blocker in blockers]
        await app.backlog.remove(waiting)
        await app.node.wait_migrated("2.0")


async def test_a_job_is_forgotten_only_once_its_queue_lacks_it(cluster, program):
    app = program("taskiq_app")
    async with app.node:
        await app.backlog.add("1.0", job="mail")
        app.node.installed_changed("2.0")
        await cluster.advance(seconds=10)
        await app.backlog.forget(AsyncMock(return_value=True))
        assert await jobs(app) == ["1.0"]
        await app.backlog.forget(AsyncMock(return_value=False))
        assert await jobs(app) == []


async def test_a_late_job_that_leaves_its_queue_during_the_count_is_waited_for(cluster, program):
    app = program("taskiq_app")

    async def read_queues():
        await app.backlog.add("1.0")  # a worker has just taken the job, and has failed
        yield "mails", {VERSION: "2.0"}

    app.backlog.watch(read_queues)
    async with app.node:
        app.node.installed_changed("2.0")
        await cluster.advance(seconds=10)
        assert await drain_blocker(app.node)


async def test_a_job_that_could_not_be_sent_is_not_waited_for(cluster, program, monkeypatch):
    monkeypatch.setattr(InMemoryBroker, "kick", refuse)
    app = program("taskiq_app")
    async with app.node:
        with pytest.raises(SendTaskError):
            await app.invite("ann")
        assert await jobs(app) == []


async def test_a_job_that_is_put_back_is_still_waited_for(cluster, program):
    app = program("taskiq_app")
    waiting = asyncio.Event()

    @app.broker.task
    async def put_back(context=Depends(Context)):  # noqa: B008 - how taskiq injects it
        if "X-Taskiq-requeue" not in context.message.labels:
            await context.requeue()
        await waiting.wait()

    async with app.node:
        await put_back.kiq()
        await cluster.advance(seconds=1)
        assert await jobs(app) == ["1.0"]
        waiting.set()
        await app.broker.wait_all()
        assert await jobs(app) == []


@pytest.mark.parametrize("retry", ["SimpleRetryMiddleware", "SmartRetryMiddleware"])
async def test_a_retry_is_still_a_job_of_its_old_version(cluster, program, retry):
    app = program("taskiq_app")
    app.broker.add_middlewares(offered(taskiq, retry)(default_retry_label=True))
    seen = []

    @app.broker.task
    async def fail_twice(context=Depends(Context)):  # noqa: B008 - how taskiq injects it
        app.node.installed_changed("2.0")
        while app.node.operating != "2.0":
            await asyncio.sleep(0.01)
        seen.append((context.message.labels[VERSION], await jobs(app)))
        if len(seen) < 3:
            raise OSError

    async with app.node:
        await fail_twice.kiq()
        await app.node.wait_migrated("2.0")
        assert seen == [("1.0", ["1.0"])] * 3
        assert await jobs(app) == []


@pytest.mark.parametrize("retried", [False, True])
async def test_a_scheduled_job_is_waited_for(cluster, program, retried):
    app = program("taskiq_app")
    app.backlog._records.ttl_s = 60
    source = Schedules()
    if retried:
        retry = offered(taskiq, "SmartRetryMiddleware")
        app.broker.add_middlewares(retry(default_retry_label=True, schedule_source=source))
    sent = []

    @app.broker.task
    async def work(context=Depends(Context)):  # noqa: B008 - how taskiq injects it
        sent.append(context.message.labels[VERSION])
        if retried and len(sent) == 1:
            raise OSError

    async with app.node:
        if retried:
            await work.kiq()
        else:
            await work.schedule_by_time(source, datetime.now(UTC) + timedelta(minutes=10))
        await app.broker.wait_all()
        app.node.installed_changed("2.0")
        await cluster.advance(minutes=0.5 if retried else 5)
        assert str((await record(app.node)).data) == "1.0"
        why = " ".join(one.evidence for one in (await app.node.operations.report()).blockers)
        assert "a job counts as lost 60 s after it was due" in why
        await TaskiqScheduler(app.broker, [source]).on_ready(source, source.added.pop())
        await app.node.wait_migrated("2.0")
    assert sent == ["1.0"] * len(sent)


@pytest.mark.parametrize("when", [{"cron": "0 0 1 * *"}, {"interval": 3600}])
async def test_a_repeated_schedule_is_waited_for_until_it_is_replaced(
    cluster, program, caplog, when
):
    app, source = program("taskiq_app"), Schedules()
    app.backlog._records.ttl_s = 5
    schedule = offered(app.send_mail.kicker(), f"schedule_by_{next(iter(when))}")
    scheduler = TaskiqScheduler(app.broker, [source])
    async with app.node:
        await scheduler.startup()
        first, second = [await schedule(source=source, **when, to=to) for to in ("ann", "bob")]
        app.node.installed_changed("2.0")
        await first.unschedule()
        await cluster.advance(minutes=1)
        blocker = await drain_blocker(app.node)
        assert "a schedule of taskiq_app:send_mail from 1.0 keeps sending" in blocker.evidence
        assert not blocker.in_progress
        assert caplog.text.count("a hook (migration) for 2.0 failed") == 1
        await schedule(source, **when, to="bob")
        assert [one.labels[VERSION] for one in source.added] == ["1.0", "2.0"]
        await source.delete_schedule(second.schedule_id)
        await app.node.wait_migrated("2.0", timeout_s=120)
        await scheduler.shutdown()


@pytest.mark.parametrize(("days", "left"), [(300, []), (-1, ["1.0"])])
async def test_a_job_that_is_unscheduled_in_time_is_not_waited_for(cluster, program, days, left):
    app = program("taskiq_app")
    async with app.node:
        at = datetime.now(UTC) + timedelta(days)
        await (await app.send_mail.schedule_by_time(Schedules(), at, "ann")).unschedule()
        assert await jobs(app) == left


async def test_a_job_that_the_scheduler_could_not_send_still_waits(cluster, program, monkeypatch):
    monkeypatch.setattr(InMemoryBroker, "kick", refuse)
    app, source = program("taskiq_app"), Schedules()
    async with app.node:
        await app.send_mail.schedule_by_time(source, datetime.now(UTC), "ann")
        with pytest.raises(SendTaskError):
            await TaskiqScheduler(app.broker, [source]).on_ready(source, source.added[0])
        assert await jobs(app) == ["1.0"]


async def test_without_a_time_limit_lost_jobs_count_until_they_are_given_up(cluster, program):
    app = program("taskiq_app")
    app.backlog._records.ttl_s = 0
    async with app.node:
        await app.backlog.add("1.0")
        app.node.installed_changed("2.0")
        await cluster.advance(minutes=1)
        await app.backlog.add("2.0")
        blocker = await drain_blocker(app.node)
        assert "backlog.give_up(before='2.0')" in blocker.evidence
        assert await app.backlog.give_up(before="2.0") == 1
        await app.node.wait_migrated("2.0", timeout_s=120)
        assert await jobs(app) == ["2.0"]


async def test_a_job_that_cannot_be_scheduled_is_not_waited_for(cluster, program):
    app = program("taskiq_app")
    async with app.node:
        with pytest.raises(NotImplementedError):
            await app.send_mail.schedule_by_time(LabelScheduleSource(app.broker), datetime.now(UTC))
        assert await jobs(app) == []


class Schedules(ScheduleSource):
    """Keeps schedules in a list."""

    def __init__(self):
        self.added = []

    async def get_schedules(self):
        return self.added

    async def add_schedule(self, schedule):
        self.added.append(schedule)

    async def delete_schedule(self, schedule_id):
        self.added = [one for one in self.added if one.schedule_id != schedule_id]


async def refuse(_broker, _message):
    raise ConnectionError


async def jobs(app):
    return [job.value async for job in app.backlog._jobs.scan()]


async def drain_blocker(node):
    blockers = (await node.operations.report()).blockers
    assert not any("scan is running" in one.evidence for one in blockers)
    (found,) = [one for one in blockers if one.subject == "2.0 drain-jobs"]
    return found


async def record(node):
    return (await node.operations.report()).snapshot.record


@pytest.mark.parametrize(
    ("end", "left"),
    [
        (lambda message: message.ack(), []),
        (lambda message: message.nack(), ["1.0"]),
        (lambda message: message.reject(), ["1.0"]),  # a queue for rejected ones may deliver it
    ],
)
async def test_a_message_that_the_consumer_gives_back_is_waited_for(cluster, program, end, left):
    app = program("faststream_app")

    @app.broker.subscriber("others")
    async def receive(text: str, message: RedisMessage) -> None:
        await end(message)

    async with app.node, TestRedisBroker(app.broker, connect_only=False):
        await app.broker.publish("hello", "others")
        assert await jobs(app) == left


async def test_a_message_is_sent_in_the_format_of_the_oldest_consumer(cluster, program):
    app = program("faststream_app")
    async with app.node, TestRedisBroker(app.broker, connect_only=False):
        await app.sell(2)
        app.node.installed_changed("2.0")
        await app.node.wait_migrated("2.0")
        await app.sell(3)
        assert await jobs(app) == []
    assert app.totals == [200, 300]
