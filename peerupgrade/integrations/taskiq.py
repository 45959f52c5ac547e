"""Runs a node inside the workers and schedulers of a taskiq job queue.

broker = RedisStreamBroker(url).with_middlewares(NodeMiddleware(node, Backlog(node)))

Theory of operation: taskiq passes each message that it sends to `pre_send`, retries and jobs of a
schedule included. These two kinds already have a version label, and keep it.
"""

from __future__ import annotations

import asyncio
import functools
import logging
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext, suppress
from datetime import datetime
from typing import Any, TypeAlias
from weakref import WeakKeyDictionary

from redis.asyncio import Redis
from taskiq import (
    AsyncBroker,
    BrokerMessage,
    ScheduleSource,
    TaskiqMessage,
    TaskiqMiddleware,
    TaskiqResult,
    TaskiqScheduler,
)
from taskiq.exceptions import NoResultError

from peerupgrade.integrations.attempts import Attempt
from peerupgrade.integrations.backlog import (
    Backlog,
    QueuedJobs,
    guard_job,
    headers_of_new_job,
)
from peerupgrade.integrations.job_records import KEY, VERSION
from peerupgrade.integrations.misfits import release_header
from peerupgrade.integrations.offspring import RunningJob, running_job, version_to_keep
from peerupgrade.integrations.redis_queues import waiting_in_list, waiting_in_stream
from peerupgrade.integrations.taskiq_put_back import PutBack
from peerupgrade.integrations.tested_versions import parameters, require
from peerupgrade.integrations.workers import announce_sender, announce_worker
from peerupgrade.runtime.life.reachable import start_reachable
from peerupgrade.runtime.node import Node
from peerupgrade.tricks.taskiq_hooks import (
    add_schedule_hooks,
    filter_received,
    on_failed_send,
    seconds_until,
)

log = logging.getLogger("peerupgrade")

_FORGET_S = 2.0
_SCHEDULED = "schedule_id"  # label of jobs that the scheduler sends
_REQUEUED = "X-Taskiq-requeue"  # label that counts how often a job was put back
_DELAYS_S = ("delay", "x_delay")  # labels of jobs that the broker delivers later

_Guard: TypeAlias = tuple[AsyncExitStack, dict[str, Any]]  # with the headers of the job


class NodeMiddleware(TaskiqMiddleware):
    """Runs a node in each taskiq worker, and keeps each job at one version while it runs.

    Each job carries its sender's version in the label `peerupgrade-version`. Outside of workers,
    the application itself runs the node. A worker puts back a job that only another release can
    run.

    Args:
        node: A node that is not running.
        backlog: Records the unfinished jobs, so that an upgrade can wait for the old ones. By
            default they are not recorded.
    """

    def __init__(self, node: Node, backlog: Backlog | None = None) -> None:
        super().__init__()
        self._node = node
        self._backlog = backlog
        announce_sender(node, backlog)
        # The guards of the running jobs, by their asyncio task. If taskiq drops a task, its guards
        # end with it.
        self._guards: WeakKeyDictionary[Any, list[_Guard]] = WeakKeyDictionary()
        self._attempts: WeakKeyDictionary[Any, Attempt] = WeakKeyDictionary()  # that have raised
        self.sources: Sequence[ScheduleSource] = ()  # of the broker's scheduler
        self._forgetting: asyncio.Task[None] | None = None

    def set_broker(self, broker: AsyncBroker) -> None:
        """Attach to a taskiq broker, and make upgrades wait for the older jobs in its queues.

        Older jobs are those whose sender behaved as an earlier version. The waiting needs a
        backlog, which tracks unfinished jobs. A job that the broker fails to send is removed from
        the backlog.

        Raises:
            ConfigError: taskiq or taskiq-redis has changed something that the middleware uses.
        """
        _require_known_taskiq()
        add_schedule_hooks(NodeMiddleware)
        super().set_broker(broker)
        redis = functools.partial(_redis_client, broker) if _has_redis_queues(broker) else None
        self._put_back = PutBack(self._node, self._backlog, broker, redis)
        filter_received(broker, self._put_back.filter)
        backlog = self._backlog
        if backlog is None:
            return
        if _has_redis_queues(broker):
            _require_known_queues(broker)
            backlog.watch(functools.partial(_read_redis_queues, broker))

        async def forget(message: BrokerMessage) -> None:
            # The scheduler repeats a job that it could not send, so such a job keeps its record.
            # mutant: job unsent
            if _SCHEDULED not in message.labels:
                await backlog.remove(message.labels)

        on_failed_send(broker, forget)

    async def startup(self) -> None:
        """Start the node of a worker or scheduler."""
        if self.broker.is_worker_process:
            announce_worker(self._node, self._backlog)
        if self._runs_node:
            await start_reachable(self._node)
        if self._backlog and self.sources and not self._forgetting:
            self._forgetting = asyncio.create_task(self._forget_deleted(self._backlog))

    async def shutdown(self) -> None:
        """Stop the node of a worker or scheduler."""
        await self._put_back.finish()
        if self._forgetting is not None:
            self._forgetting.cancel()
            self._forgetting = None
        if self._runs_node:
            await self._node.stop()

    async def _forget_deleted(self, backlog: Backlog) -> None:
        """Regularly stop tracking deleted schedules, so that no upgrade waits for their jobs."""

        async def read_schedules() -> AsyncIterator[tuple[str, str]]:
            for source in self.sources:
                for schedule in await source.get_schedules():
                    if schedule.time is None and VERSION in schedule.labels:
                        yield schedule.task_name, schedule.labels[VERSION]

        while True:
            await asyncio.sleep(_FORGET_S)
            try:
                await backlog.forget_schedules(read_schedules)
            except Exception as error:  # noqa: BLE001 - a source may use any database
                log.warning("cannot check which schedules were deleted: %r", error)

    @property
    def _runs_node(self) -> bool:
        return self.broker.is_worker_process or self.broker.is_scheduler_process

    async def pre_send(self, message: TaskiqMessage) -> TaskiqMessage:
        """Label a job with the version that its sender behaved as when the job was created."""
        delay_s = max(float(message.labels.get(label) or 0) for label in _DELAYS_S)
        if (
            VERSION not in message.labels
            and (kept := version_to_keep(message.task_name, (message.args, message.kwargs)))
            is not None
        ):
            message.labels[VERSION] = kept
        message.labels.update(await self._labels(message.labels, delay_s))
        message.labels.update(release_header(self._node, message.labels))
        return message

    @asynccontextmanager
    async def scheduling(
        self, task: str, labels: dict[str, Any], at: datetime | None
    ) -> AsyncIterator[dict[str, str]]:
        """Track a job that is being scheduled, so that upgrades wait for it; yield its new labels.

        The caller must add the yielded labels to `labels`, which the job already has. `at` is the
        time at which the job is due, or None for a repeating schedule.
        """
        if at is None:
            # The guard lasts until the schedule is stored. Otherwise `_forget_deleted` could take
            # the schedule for a deleted one.
            async with self._node.guard() as operating:
                version = labels.get(VERSION, operating)
                if self._backlog is not None:
                    await self._backlog.add_schedule(task, version)
                yield {VERSION: version} | release_header(self._node, {VERSION: version})
            return
        added = await self._labels(labels, seconds_until(at))
        try:
            yield added | release_header(self._node, labels | added)
        except BaseException:
            await self.unschedule(added)
            raise

    async def unschedule(self, labels: dict[str, str]) -> None:
        """Stop tracking the job with these labels, because it will not be run as scheduled."""
        if self._backlog is not None:
            await self._backlog.remove(labels)

    async def _labels(self, labels: dict[str, Any], due_in_s: float) -> dict[str, str]:
        """Track an outgoing job, so that upgrades wait for it; return the labels to add to it."""
        if VERSION not in labels:
            return await headers_of_new_job(self._node, self._backlog, due_in_s=due_in_s)
        if self._backlog is None:
            return {}
        if KEY not in labels:
            return await self._backlog.add(labels[VERSION], due_in_s=due_in_s)
        for _, running in self._guards.get(asyncio.current_task(), ()):
            if running.get(KEY) == labels[KEY]:
                # The job is sent again, so the end of this attempt must not delete its record.
                # mutant: job retry
                running.clear()
        await self._backlog.fail(labels, due_in_s=due_in_s)
        return {}

    async def pre_execute(self, message: TaskiqMessage) -> TaskiqMessage:
        """Mark the start of a job, so that it behaves as one version until it ends."""
        announce_worker(self._node, self._backlog)  # a program may run a receiver by itself
        stack, headers = AsyncExitStack(), dict(message.labels)
        if VERSION in headers and (task := self.broker.find_task(message.task_name)):
            # These are copies, because taskiq converts the arguments in place.
            own = ([*message.args], {**message.kwargs})
            running_job.set(
                RunningJob(message.task_name, task.original_func, own, headers[VERSION])
            )
        name = f"job {message.task_name}"
        await stack.enter_async_context(
            guard_job(self._node, self._backlog, headers, name=name, judge=self._judge)
        )
        self._guards.setdefault(asyncio.current_task(), []).append((stack, headers))
        return message

    async def on_error(
        self, message: TaskiqMessage, result: TaskiqResult[Any], exception: BaseException
    ) -> None:
        """Note the error of a job, because a middleware that retries it replaces the result."""
        judge = Attempt.of_retry if isinstance(exception, NoResultError) else Attempt.of
        self._attempts[asyncio.current_task()] = judge(exception)

    def _judge(self, _error: BaseException | None) -> Attempt:
        """Tell how a job has ended. taskiq catches its error, so that never reaches the guard."""
        return self._attempts.pop(asyncio.current_task(), Attempt.SUCCEEDED)

    async def post_execute(self, message: TaskiqMessage, result: TaskiqResult[Any]) -> None:
        """End the guard of a job, and stop tracking the job unless it was queued again."""
        stack, headers = self._guards[asyncio.current_task()].pop()
        if message.labels.get(_REQUEUED) != headers.get(_REQUEUED):
            # mutant: job requeued
            headers.clear()  # the job waits in the queue again, so it stays in the backlog
        await stack.aclose()


def _has_redis_queues(broker: AsyncBroker) -> bool:
    """Return True if the broker is a taskiq-redis broker that keeps jobs in lists or streams.

    Classes are matched by name, because that package need not be installed.
    """
    return any(
        kind.__module__.startswith("taskiq_redis.")
        and kind.__name__.startswith(("ListQueue", "RedisStream"))
        for kind in type(broker).__mro__
    )


def _require_known_queues(broker: Any) -> None:
    is_stream = any(kind.__name__.startswith("RedisStream") for kind in type(broker).__mro__)
    clients = ("connection_pool", "sentinel", "redis")
    require(
        "taskiq-redis",
        {
            "queue_name": lambda: hasattr(broker, "queue_name"),
            "consumer_group_name": lambda: hasattr(broker, "consumer_group_name") == is_stream,
            "the client of a broker": lambda: any(hasattr(broker, name) for name in clients),
        },
    )


async def _read_redis_queues(broker: Any) -> QueuedJobs:
    """Yield the queue name and the labels of each job that waits in a taskiq-redis broker."""
    named = (task.labels.get("queue_name") for task in broker.get_all_tasks().values())
    queues = {broker.queue_name, *getattr(broker, "additional_streams", ()), *filter(None, named)}
    async with _redis_client(broker) as client:
        for queue in queues:
            async for message in (
                waiting_in_stream(client, queue, b"data", broker.consumer_group_name)
                if hasattr(broker, "consumer_group_name")
                else waiting_in_list(client, queue, grows_left=True)
            ):
                labels = {}
                with suppress(Exception):  # a message that no worker can read counts as unlabelled
                    labels = broker.formatter.loads(message).labels
                yield queue, labels


def _redis_client(broker: Any) -> Any:
    """Return a context manager with a Redis client for a broker's server, Sentinels or cluster."""
    if hasattr(broker, "connection_pool"):
        return Redis(connection_pool=broker.connection_pool)
    if hasattr(broker, "sentinel"):
        return broker.sentinel.master_for(broker.master_name)
    return nullcontext(broker.redis)


def _require_known_taskiq() -> None:
    kicker = "taskiq.kicker:AsyncKicker"
    created = "taskiq.scheduler.created_schedule:CreatedSchedule"
    require(
        "taskiq",
        {
            "AsyncKicker": lambda: {"task_name", "broker", "labels"} <= {*parameters(kicker)},
            "schedule_by_time": lambda: "time" in parameters(f"{kicker}.schedule_by_time"),
            "schedule_by_cron": lambda: parameters(f"{kicker}.schedule_by_cron"),
            "CreatedSchedule": lambda: {"kicker", "task"} <= {*parameters(created)},
            "unschedule": lambda: parameters(f"{created}.unschedule"),
            "TaskiqScheduler": lambda: "sources" in parameters("taskiq:TaskiqScheduler"),
            "TaskiqScheduler.startup": lambda: TaskiqScheduler.startup,
        },
    )
