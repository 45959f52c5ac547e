"""A job that sends itself again keeps its version, unless it writes other arguments."""

# ruff: noqa: F811 - the fixture `store` is imported

import asyncio
from contextlib import asynccontextmanager
from functools import partial

import pytest
from arq import func
from faststream import Context
from faststream.redis import RedisBroker
from taskiq import Context as TaskiqContext
from taskiq import InMemoryBroker, TaskiqDepends

from peerupgrade import Node, Settings
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.raising.downgrade import RequestDowngrade
from peerupgrade.integrations.arq import NodeJobs
from peerupgrade.integrations.backlog import Backlog, records_of
from peerupgrade.integrations.faststream import node_middleware
from peerupgrade.integrations.job_records import VERSION
from peerupgrade.integrations.offspring import are_passed_on
from peerupgrade.integrations.taskiq import NodeMiddleware
from tests.integrations.test_brokers import arq_worker, make_node, store  # noqa: F401 - a fixture
from tests.support.waiting import until

pytestmark = pytest.mark.filterwarnings("ignore:Call to deprecated close")  # by arq


@asynccontextmanager
async def with_arq(url, node, backlog, step):
    jobs = NodeJobs(node, backlog)

    async def work(context, cents):
        await step(cents, context[VERSION])

    @jobs.worker
    class WorkerSettings:
        functions = (func(work, name="work"),)

    async with arq_worker(WorkerSettings, url) as (_, redis):
        await until(lambda: node.operating)
        yield partial(jobs.enqueue, redis, "work")


@asynccontextmanager
async def with_taskiq(_url, node, backlog, step):
    broker = InMemoryBroker().with_middlewares(NodeMiddleware(node, backlog))

    @broker.task
    async def work(cents, context=TaskiqDepends(TaskiqContext)):  # noqa: B008 - how taskiq injects
        await step(cents, context.message.labels[VERSION])

    async with node:
        yield lambda cents: work.kiq(cents=cents)


@asynccontextmanager
async def with_faststream(url, node, backlog, step):
    broker = RedisBroker(url, middlewares=[node_middleware(node, backlog)])

    @broker.subscriber(list="orders")
    async def work(cents: int, message=Context()) -> None:  # noqa: B008 - how FastStream injects
        await step(cents, message.headers[VERSION])

    async with node, broker:
        await broker.start()
        yield partial(broker.publish, list="orders")


@pytest.mark.asyncio
@pytest.mark.parametrize("queue", [with_arq, with_taskiq, with_faststream])
async def test_a_job_keeps_its_version_as_long_as_it_keeps_its_arguments(store, tmp_path, queue):
    (node, backlog), seen, is_over = make_node(store, tmp_path), [], asyncio.Event()

    async def step(cents, version):
        seen.append((cents, version))
        if cents == 1:
            await asyncio.sleep(0.05)
            await send(2 if is_over.is_set() else 1)

    async with queue(store, node, backlog, step) as send:
        await send(1)
        node.installed_changed("2.0")
        await node.wait_settled("2.0")
        rounds = len(seen)
        await until(lambda: len(seen) > rounds + 2)
        is_over.set()
        await node.wait_migrated("2.0", timeout_s=120)
        await until(lambda: seen[-1][0] == 2)
    assert set(seen) == {(1, "1.0"), (2, "2.0")}


@pytest.mark.asyncio
@pytest.mark.parametrize("queue", [with_arq, with_taskiq, with_faststream])
async def test_the_jobs_that_a_newer_job_sends_after_a_rollback_are_newer(store, tmp_path, queue):
    common = {"name": "worker", "store": store, "state_dir": str(tmp_path), "quarantine_s": 0}
    node = Node(Settings(installed="2.0", lowest_supported="1.0", **common))
    seen, is_back = {}, asyncio.Event()

    async def step(cents, version):
        seen[cents] = version
        await asyncio.wait_for(is_back.wait(), 60)
        if 0 < cents < 3:
            await send(cents + 1)

    async with queue(store, node, Backlog(node), step) as send:
        await send(1)
        await until(lambda: seen)
        await node.operations.run_command(RequestDowngrade(parse_version("1.0"), "ann"))
        await until(lambda: not node.is_active("2.0"))
        # The job has begun at 2.0, and keeps that version. The second one behaves as 1.0.
        is_back.set()
        await until(lambda: 3 in seen)
        await send(0)
        await until(lambda: 0 in seen)
    assert seen == {1: "2.0", 2: "2.0", 3: "2.0", 0: "1.0"}


@pytest.mark.asyncio
async def test_an_arq_job_is_due_at_once_although_arq_keeps_it_for_a_day(store, tmp_path):
    node, backlog = make_node(store, tmp_path)
    async with with_arq(store, node, backlog, None) as send:
        await send(1, _queue_name="unread")
        await send(2, _queue_name="unread", _defer_by=3600)
        (group,) = (await records_of(backlog).count()).groups
    assert (group.open, group.due) == (2, 1)


@pytest.mark.parametrize(
    ("own", "sent", "is_same"),
    [
        (([5], {}), ([], {"euros": 5, "cents": None}), True),
        (([5], {}), ([], {"cents": 5}), False),
        (([5], {}), ([], {"unknown": 5}), False),
        (([], {}), ([], {}), False),
    ],
)
def test_arguments_are_compared_as_the_function_gets_them(own, sent, is_same):
    assert are_passed_on(lambda euros=None, cents=None: None, own, sent) == is_same
