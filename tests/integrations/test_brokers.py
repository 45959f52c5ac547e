"""Workers with real brokers: queues and streams of a Redis server, which is also the store."""

import asyncio
import contextlib
from datetime import UTC, datetime, timedelta
from unittest.mock import AsyncMock

import pytest
import pytest_asyncio
import taskiq_redis
from arq import Retry, Worker, create_pool, func
from arq.connections import RedisSettings
from arq.worker import get_kwargs
from faststream.redis import ListSub, RedisBroker, StreamSub
from redis.asyncio import Redis
from taskiq.api import run_receiver_task

import peerupgrade
from peerupgrade import Node, Settings
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.integrations.arq import NodeJobs
from peerupgrade.integrations.backlog import VERSION, Backlog
from peerupgrade.integrations.faststream import node_middleware, watch_queues
from peerupgrade.integrations.redis_queues import waiting_in_list, waiting_in_stream
from peerupgrade.integrations.taskiq import NodeMiddleware
from tests.support.guide import load
from tests.support.packages import offered
from tests.support.values import replace
from tests.support.waiting import WAIT_S, until

pytestmark = pytest.mark.asyncio


@pytest_asyncio.fixture
async def store(tmp_path):
    async with EmbeddedServer(tmp_path / "server", tcp=True) as server:
        yield server.url


def make_node(store, directory):
    settings = Settings(
        name="worker", installed="1.0", store=store, state_dir=str(directory), quarantine_s=0
    )
    node = Node(settings)
    backlog = Backlog(node)
    backlog.drain_before("2.0")
    return node, backlog


async def jobs(backlog):
    return [job.value async for job in backlog._jobs.scan()]


async def test_taskiq(store, tmp_path):
    node, backlog = make_node(store, tmp_path)
    # From "0", jobs are also received that were sent while the first worker was still starting.
    broker = offered(taskiq_redis, "RedisStreamBroker")(store, consumer_id="0")
    broker.add_middlewares(NodeMiddleware(node, backlog))
    done = []

    @broker.task
    async def work(number):
        done.append((number, await jobs(backlog)))

    worker = asyncio.create_task(run_receiver_task(broker, run_startup=True))
    try:
        await until(lambda: node.operating == "1.0")  # the node starts with the worker
        await work.kiq(1)
        await until(lambda: done == [(1, ["1.0"])])
        node.installed_changed("2.0")
        await node.wait_migrated("2.0", timeout_s=120)
        assert await jobs(backlog) == []
    finally:
        worker.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await worker
        await broker.shutdown()
    assert node.operating is None


async def until_late_jobs_hold_the_upgrade(node, backlog, queue):
    while await jobs(backlog):
        await asyncio.sleep(0.05)
    node.installed_changed("2.0")
    why = ""
    while f"0 of 1 done; older jobs still wait in {queue}:" not in why:
        await asyncio.sleep(0.05)
        report = await node.operations.report()
        assert str(report.snapshot.record.data) == "1.0"
        why = " ".join(one.evidence for one in report.blockers)


@pytest.mark.parametrize("where", ["list", "list of its task", "stream", "killed worker"])
async def test_a_late_taskiq_job_counts_while_its_queue_has_it(store, tmp_path, where):
    node, backlog = make_node(store, tmp_path)
    backlog._records.ttl_s = 0.1
    broker = offered(taskiq_redis, "ListQueueBroker" if "list" in where else "RedisStreamBroker")(
        store
    )
    broker.add_middlewares(NodeMiddleware(node, backlog))
    queue = "slow" if where == "list of its task" else "taskiq"
    work = broker.register_task(lambda: None, "work", queue_name=queue)
    async with node, Redis.from_url(store) as redis:
        await broker.startup()
        await work.kiq()
        if where == "killed worker":
            await redis.xreadgroup("taskiq", "killed", {queue: ">"})
        await (redis.lpush(queue, "no job") if "list" in where else redis.xadd(queue, {"no": 1}))
        await until_late_jobs_hold_the_upgrade(node, backlog, queue)
        await work.kiq()  # a job of 2.0 holds nothing back
        if "list" in where:
            await redis.rpop(queue)
        else:
            await redis.xreadgroup("taskiq", "next", {queue: ">"})
            await redis.xack(queue, "taskiq", (await redis.xrange(queue))[0][0])
        await node.wait_migrated("2.0", timeout_s=120)
        await broker.shutdown()


@pytest.mark.parametrize(
    "queue",
    [{"list": "orders"}, {"stream": StreamSub("orders", group="g", consumer="c")}],
    ids=["list", "stream"],
)
async def test_a_late_faststream_message_counts_while_its_queue_has_it(store, tmp_path, queue):
    node, backlog = make_node(store, tmp_path)
    backlog._records.ttl_s = 0.1
    broker, done = RedisBroker(store, middlewares=[node_middleware(node, backlog)]), []
    watch_queues(broker, backlog)

    @broker.subscriber("news")
    @broker.subscriber(**queue)
    async def receive(number: int) -> None:
        done.append(number)

    async with node, broker:
        if "stream" in queue:
            await (await broker.connect()).xgroup_create("orders", "g", mkstream=True)
        await broker.publish(1, **dict.fromkeys(queue, "orders"))
        await until_late_jobs_hold_the_upgrade(node, backlog, "orders")
        await broker.start()
        await node.wait_migrated("2.0", timeout_s=120)
        await until(lambda: done == [1])


@pytest.mark.parametrize("grows_left", [True, False])
async def test_no_message_of_a_long_list_is_missed_while_it_changes(store, grows_left):
    async with Redis.from_url(store) as redis:
        push, pop = (redis.lpush, redis.rpop) if grows_left else (redis.rpush, redis.lpop)
        await push("queue", *range(1200))
        found = set()
        async for message in waiting_in_list(redis, "queue", grows_left=grows_left):
            if not found:
                await pop("queue", 10)
                await push("queue", -1)
            found.add(int(message))
    assert found == set(range(10, 1200))


async def test_entries_of_a_stream_wait_until_they_are_acknowledged_or_deleted(store):
    async with Redis.from_url(store) as redis:

        async def waiting(group):
            return sorted([int(one) async for one in waiting_in_stream(redis, "s", b"n", group)])

        assert await waiting("g") == []
        ids = [await redis.xadd("s", {"n": number}) for number in range(1200)]
        await redis.xgroup_create("s", "g", "0")
        await redis.xreadgroup("g", "c", {"s": ">"}, count=600)
        await redis.xdel("s", ids[0])
        await redis.xack("s", "g", ids[1])
        assert await waiting("g") == list(range(2, 1200))
        assert await waiting("not there yet") == list(range(1, 1200))


async def test_a_faststream_request_and_its_reply_leave_no_record(store, tmp_path):
    node, backlog = make_node(store, tmp_path)
    broker = RedisBroker(store, middlewares=[node_middleware(node, backlog)])

    @broker.subscriber(list="double")
    async def double(number: int) -> int:
        return 2 * number

    async with node, broker:
        await broker.start()
        replies = await asyncio.gather(*(broker.request(n, list="double") for n in range(3)))
        assert [await reply.decode() for reply in replies] == [0, 2, 4]
        assert await jobs(backlog) == []


async def test_faststream(store, tmp_path):
    node, backlog = make_node(store, tmp_path)
    broker = RedisBroker(store, middlewares=[node_middleware(node, backlog)])
    done = []

    @broker.subscriber(list="orders")
    async def receive(order: dict[str, int]) -> None:
        done.append((order, await jobs(backlog)))
        if order["cents"] < 0:
            raise ValueError(order)

    async with node, broker:
        await broker.start()
        await broker.publish({"cents": 5}, list="orders")
        await until(lambda: done == [({"cents": 5}, ["1.0"])])
        node.installed_changed("2.0")
        await node.wait_migrated("2.0", timeout_s=120)
        await broker.publish({"cents": -5}, list="orders")
        await until(lambda: len(done) == 2)
        (failed,) = await jobs(backlog)  # it could be delivered again
        assert failed == "2.0"


async def test_each_message_of_a_faststream_batch_is_waited_for(store, tmp_path):
    node, backlog = make_node(store, tmp_path)
    broker = RedisBroker(store, middlewares=[node_middleware(node, backlog)])
    done, resume = [], asyncio.Event()

    @broker.subscriber(list="single")
    async def receive(number: int) -> None:
        done.append(number)
        await resume.wait()

    @broker.subscriber(list=ListSub("together", batch=True))
    async def receive_together(numbers: list[int]) -> None:
        done.append(numbers)

    async with node, broker:
        await broker.publish_batch(1, 1, list="single")
        await broker.publish_batch(2, 3, 4, list="together")
        assert await jobs(backlog) == ["1.0"] * 5
        await broker.start()
        await until(lambda: len(done) == 2)
        assert sorted(done, key=str) == [1, [2, 3, 4]]
        while len(await jobs(backlog)) > 2:
            await asyncio.sleep(0.01)
        resume.set()
        node.installed_changed("2.0")
        await node.wait_migrated("2.0", timeout_s=120)
        assert await jobs(backlog) == []


@pytest.mark.filterwarnings("ignore:Call to deprecated close")  # by arq
async def test_arq(store, tmp_path):
    node, backlog = make_node(store, tmp_path)
    jobs_of_node, seen, hooks = NodeJobs(node, backlog), [], []

    async def work(context, number):
        seen.append((number, context[VERSION], context["job_try"], await jobs(backlog)))
        if number == 2 and context["job_try"] == 1:
            raise Retry(0.5)
        if number == 3:
            await asyncio.sleep(60)  # longer than arq allows

    async def hook(_context):
        hooks.append(node.operating)

    @jobs_of_node.worker
    class WorkerSettings:
        functions = [func(work, name="work", timeout=3)]  # noqa: RUF012 - how arq wants it
        on_startup = on_shutdown = hook

    async with arq_worker(WorkerSettings, store) as (worker, redis):
        await until(lambda: node.operating == "1.0")  # the node starts with the worker
        await jobs_of_node.enqueue(redis, "work", 1, _job_id="one")
        assert await jobs_of_node.enqueue(redis, "work", 1, _job_id="one") is None
        await until(lambda: worker.jobs_complete == 1)
        await jobs_of_node.enqueue(redis, "work", 2)
        await until(lambda: worker.jobs_retried == 1)
        assert await jobs(backlog) == ["1.0"]  # it waits to be run again
        await until(lambda: worker.jobs_complete == 2)
        await jobs_of_node.enqueue(redis, "work", 3)
        await until(lambda: worker.jobs_failed == 1)
        node.installed_changed("2.0")
        await node.wait_migrated("2.0", timeout_s=120)
        assert await jobs(backlog) == []
    assert seen == [(n, "1.0", tried, ["1.0"]) for n, tried in ((1, 1), (2, 1), (2, 2), (3, 1))]
    assert hooks == ["1.0", "2.0"]
    assert node.operating is None


@pytest.mark.filterwarnings("ignore:Call to deprecated close")  # by arq
async def test_arq_jobs_that_end_without_a_hook_are_not_waited_for(store, tmp_path):
    node, backlog = make_node(store, tmp_path)
    jobs_of_node = NodeJobs(node, backlog)

    async def work(_context):
        raise Retry

    @jobs_of_node.worker
    class WorkerSettings:
        allow_abort_jobs = True

    functions = jobs_of_node.guarded([func(work, name="work", max_tries=1)])
    async with arq_worker(WorkerSettings, store, functions=functions) as (worker, redis):
        await until(lambda: node.operating == "1.0")
        await jobs_of_node.enqueue(redis, "work")
        await jobs_of_node.enqueue(redis, "unknown")
        await jobs_of_node.enqueue(redis, "work", _defer_by=0.2, _expires=0.1)
        aborted = await jobs_of_node.enqueue(redis, "work", _defer_by=60)
        await aborted.abort()
        await until(lambda: worker.jobs_failed == 4)
        assert worker.jobs_retried == 1
        assert await jobs(backlog) == ["1.0"] * 4
        node.installed_changed("2.0")
        await node.wait_migrated("2.0", timeout_s=120)
        assert await jobs(backlog) == []


@pytest.mark.filterwarnings("ignore:Call to deprecated close")  # by arq
async def test_arq_jobs_are_waited_for_as_long_as_arq_has_them(store, tmp_path):
    node, backlog = make_node(store, tmp_path)
    backlog._records.ttl_s = 0.5
    redis = await create_pool(RedisSettings.from_dsn(store))
    async with node:
        later = datetime.now(UTC) + timedelta(minutes=1)
        for options in ({}, {"_defer_by": 60}, {"_defer_until": later}, {"_expires": 60}):
            await NodeJobs(node, backlog).enqueue(redis, "work", **options)
        await asyncio.sleep(1)
        assert await jobs(backlog) == ["1.0"] * 4
    await redis.aclose()


@pytest.mark.filterwarnings("ignore:Call to deprecated close")  # by arq
async def test_the_guides_arq_worker_gets_what_the_oldest_member_knows(
    store, tmp_path, monkeypatch
):
    class Stored(Node):
        def __init__(self, settings):
            own = {"installed": "1.0", "store": store, "state_dir": str(tmp_path)}
            super().__init__(replace(settings, **own, quarantine_s=0, listen=""))

    monkeypatch.setattr(peerupgrade, "Node", Stored, raising=False)
    app = load("arq_app")
    async with arq_worker(app.WorkerSettings, store) as (worker, redis):
        await until(lambda: app.node.operating == "1.0")
        await app.invite(redis, "ann")
        await until(lambda: worker.jobs_complete == 1)
        app.node.installed_changed("2.0")
        await app.node.wait_migrated("2.0", timeout_s=120)
        await app.invite(redis, "bob")
        await until(lambda: worker.jobs_complete == 2)
    assert app.sent == ["ann", "bob, archive"]


@contextlib.asynccontextmanager
async def arq_worker(settings, store, **more):
    """Run a worker in this process; yield it with a client for its senders."""
    server = RedisSettings.from_dsn(store)
    options = {**get_kwargs(settings), "redis_settings": server, "poll_delay": 0.05, **more}
    worker = Worker(**options, handle_signals=False)
    running = asyncio.create_task(worker.async_run())
    redis = await create_pool(server)
    try:
        yield worker, redis
    finally:
        # arq fails to close if it cancels a job while it stores the result.
        await until(lambda: all(job.done() for job in worker.tasks.values()))
        await redis.aclose()
        while not running.done():  # arq can swallow a cancellation
            running.cancel()
            await asyncio.wait([running], timeout=1.0)
        await asyncio.gather(running, return_exceptions=True)
        await worker.close()


async def test_an_arq_worker_that_stops_gives_its_job_back(store, tmp_path, monkeypatch):
    node, _ = make_node(store, tmp_path)
    monkeypatch.setattr(type(node), "wait_operating", lambda *_, **__: asyncio.Event().wait())

    async def work(_context):
        pytest.fail("the job has run without a node")

    @NodeJobs(node).worker
    class WorkerSettings:
        functions = (work,)

    context = {"redis": AsyncMock(), "job_id": "one"}
    waiting = asyncio.create_task(WorkerSettings.on_job_start(context))
    await asyncio.sleep(0)
    waiting.cancel()  # as arq does when it stops
    await waiting
    with pytest.raises(asyncio.CancelledError):  # with any other error, arq gives the job up
        await asyncio.wait_for(WorkerSettings.functions[0].coroutine(context), WAIT_S)
    context["redis"].decr.assert_awaited_once_with("arq:retry:one")  # it may have only one try
