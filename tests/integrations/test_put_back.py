"""Workers of taskiq and arq with jobs that only a newer release can run."""

import asyncio
import contextlib
import re
import shlex
from typing import Annotated

import pytest
import taskiq_redis
from arq import Worker, create_pool
from arq.connections import RedisSettings
from arq.worker import get_kwargs
from redis.asyncio import Redis
from taskiq import Context, TaskiqDepends
from taskiq.api import run_receiver_task
from taskiq.kicker import AsyncKicker

from peerupgrade import Node
from peerupgrade.integrations import arq as arq_integration
from peerupgrade.integrations import misfits
from peerupgrade.integrations.job_records import VERSION
from peerupgrade.integrations.taskiq import NodeMiddleware
from peerupgrade.runtime.node import internals_of
from tests.integrations import test_brokers
from tests.integrations.test_brokers import make_node
from tests.support.packages import offered
from tests.support.values import replace
from tests.support.waiting import WAIT_S, eventually, until

pytestmark, store = pytest.mark.asyncio, test_brokers.store


@pytest.fixture(autouse=True)
def short_delay(monkeypatch):
    for module in (misfits, arq_integration):
        monkeypatch.setattr(module, "DELAY_S", 0.2)


def reported(node):
    return {one.name: one for one in internals_of(node).membership.process.put_back}


async def follow_advice(store, jobs):
    order = re.fullmatch(r"run: redis-cli -h 127.0.0.1 -p \d+ (.*)", jobs.discard)[1]
    async with Redis.from_url(store) as redis:
        await redis.execute_command(*shlex.split(order))


@contextlib.asynccontextmanager
async def running(work):
    task = asyncio.create_task(work)
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])


@pytest.mark.parametrize("kind", ["ListQueueBroker", "RedisStreamBroker"])
async def test_taskiq(store, tmp_path, kind, caplog):
    def make_broker():
        return offered(taskiq_redis, kind)(store, **({"consumer_id": "0"} if "St" in kind else {}))

    (node, backlog), old, new, done = make_node(store, tmp_path), make_broker(), make_broker(), []
    old.add_middlewares(NodeMiddleware(node, backlog))

    @old.task("charge")
    async def in_euros(key, context: Annotated[Context, TaskiqDepends()]):
        done.append(f"old {key}")

    async def anything(key, cents=None):
        done.append(f"new {key}")

    charge, export, spam = (
        new.register_task(anything, name, **{VERSION: "2.0"})
        for name in ("charge", "export", "spam")
    )
    await new.startup()
    await export.kiq("unknown")
    await spam.kiq("unwanted")
    await charge.kiq("cents", cents=1)
    await charge.kiq("fits")
    async with running(run_receiver_task(old, run_startup=True)):
        await until(lambda: done and len(reported(node)) == 3)
        await follow_advice(store, reported(node)["spam"])
        await until(lambda: "is discarded" in caplog.text and "spam" not in reported(node))
        async with running(run_receiver_task(new)):
            await until(lambda: len(done) >= 3)
            await asyncio.sleep(0.2)  # for their acknowledgements
    await old.shutdown()
    await new.shutdown()
    assert sorted(done) == ["new cents", "new unknown", "old fits"]


def newer_than(node):
    state_dir = f"{node.settings.state_dir}/sender"
    return Node(replace(node.settings, name="sender", installed="2.0", state_dir=state_dir))


@pytest.mark.parametrize("is_scheduled", [False, True])
async def test_taskiq_keeps_a_job_that_a_new_release_sends_without_a_gate(
    store, tmp_path, is_scheduled
):
    node, _ = make_node(store, tmp_path)
    sender, old, new = newer_than(node), *(taskiq_redis.ListQueueBroker(store) for _ in range(2))
    old.add_middlewares(NodeMiddleware(node))
    new.add_middlewares(middleware := NodeMiddleware(sender))
    async with node, sender:
        if is_scheduled:  # a scheduler with the old release sends the stored labels
            async with middleware.scheduling("export", {}, None) as labels:
                await AsyncKicker("export", old, labels).kiq()
        else:
            await AsyncKicker("export", new, {}).kiq()
        async with contextlib.aclosing(old.listen()) as received:
            # The worker either gets the job, and would drop it, or it reports that it is put back.
            taking = asyncio.ensure_future(anext(received))
            await until(lambda: taking.done() or reported(node))
            taking.cancel()
            await asyncio.wait([taking])
        found = node.operating, [jobs.version for jobs in reported(node).values()]
        await old.shutdown()
        await new.shutdown()
    assert found == ("1.0", ["2.0"])


async def test_an_unknown_taskiq_job_of_a_supported_version_leaves_no_record(store, tmp_path):
    (node, backlog), broker = make_node(store, tmp_path), taskiq_redis.ListQueueBroker(store)
    broker.add_middlewares(NodeMiddleware(node, backlog))

    async def has_no_record():
        return not await test_brokers.jobs(backlog)

    async with node:
        await AsyncKicker("misspelt", broker, {}).kiq()
        assert not await has_no_record()
        async with contextlib.aclosing(broker.listen()) as received:
            await anext(received)
        await eventually(has_no_record)
        await broker.shutdown()


async def test_arq(store, tmp_path, caplog):
    (node, backlog), done = make_node(store, tmp_path), []
    jobs = arq_integration.NodeJobs(node, backlog)
    redis = await create_pool(RedisSettings.from_dsn(store))

    async def charge(context, key):
        done.append(f"old {key}")

    async def anything(context, key, **_):
        done.append(f"new {key} {context['job_try']}")

    @jobs.worker
    class Old:
        functions = (arq_integration.func(charge, name="charge"),)
        redis_pool, handle_signals, poll_delay, max_tries = redis, False, 0.05, 1

    newer = {"peerupgrade_headers": {VERSION: "2.0"}}
    await redis.enqueue_job("export", "unknown", **newer)
    await redis.enqueue_job("spam", "unwanted", **newer)
    await redis.enqueue_job("charge", "cents", cents=1, **newer)
    await redis.enqueue_job("charge", "fits", **newer)
    old = Worker(**get_kwargs(Old))
    async with running(old.main()):
        await until(lambda: done)
        async with newer_than(node) as sender:  # it asks no gate
            await arq_integration.NodeJobs(sender).enqueue(redis, "early", "ungated")
        await until(lambda: len(reported(node)) == 4 and old.jobs_retried > 8)
        assert {jobs.version for jobs in reported(node).values()} == {"2.0"}
        await follow_advice(store, reported(node)["spam"])
        await until(lambda: "was discarded" in caplog.text and "spam" not in reported(node))
        # If arq is cancelled while it claims a job, that job stays claimed for minutes.
        old.allow_pick_jobs = False
        await asyncio.sleep(0.2)
    await asyncio.gather(*old.tasks.values())
    await node.stop()
    names = ("charge", "export", "spam", "early")
    functions = [arq_integration.func(anything, name=name) for name in names]
    new = Worker(functions, redis_pool=redis, handle_signals=False, burst=True, poll_delay=0.05)
    await asyncio.wait_for(new.main(), WAIT_S)
    await redis.connection_pool.disconnect()
    assert sorted(done) == ["new cents 1", "new ungated 1", "new unknown 1", "old fits"]
