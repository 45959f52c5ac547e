"""Runs a node inside the workers of an arq job queue.

jobs = NodeJobs(node, Backlog(node))

@jobs.worker
class WorkerSettings:
    functions = [send_mail]

await jobs.enqueue(redis, "send_mail", "ann")
"""

from __future__ import annotations

import asyncio
import functools
import pickle
import sys
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from pkgutil import resolve_name
from typing import Any, TypeVar
from uuid import uuid4

from arq import ArqRedis, Retry, func
from arq.cron import CronJob
from arq.jobs import Job
from msgspec.structs import replace as replace_fields
from redis.exceptions import RedisError

from peerupgrade.errors import PeerUpgradeError, RefusedError, SuspendedError
from peerupgrade.integrations.attempts import Attempt
from peerupgrade.integrations.backlog import Backlog, guard_job, records_of, wait_to_begin_job
from peerupgrade.integrations.job_records import KEY, VERSION, new_key
from peerupgrade.integrations.misfits import DELAY_S, Misfits, can_take, release_header
from peerupgrade.integrations.offspring import (
    RunningJob,
    running_job,
    version_of_offspring,
    version_to_keep,
)
from peerupgrade.integrations.redis_queues import discard_advice, is_discarded
from peerupgrade.integrations.tested_versions import parameters, require
from peerupgrade.integrations.workers import announce_sender, announce_worker
from peerupgrade.runtime.life.reachable import start_reachable
from peerupgrade.runtime.node import Node, internals_of

_FORGET_S = 2.0
_HEADERS = "peerupgrade_headers"  # argument of every job, and key in its context
_WORKER_STOPS = "peerupgrade_worker_stops"
_JOB_PREFIX = "arq.constants:job_key_prefix"  # of the key that exists as long as arq keeps a job
_TRIES_PREFIX = "arq.constants:retry_key_prefix"  # of the key that counts the tries of a job
_MISFIT = (
    "peerupgrade_put_back"  # the function that gets the jobs which only another release can run
)
_HOOKS = {"on_startup", "on_job_start", "after_job_end", "on_shutdown"}

_Context = dict[Any, Any]
_Hook = Callable[[_Context], Awaitable[object]]
_Settings = TypeVar("_Settings", bound=type)


class NodeJobs:
    """Runs a node in each arq worker, and keeps each job at one version while it runs.

    A job finds the version of its sender in its context, as `ctx["peerupgrade-version"]`. Outside
    of workers, the application itself runs the node.

    Args:
        node: A node that is not running.
        backlog: Records the unfinished jobs, so that an upgrade can wait for the old ones. By
            default they are not recorded.

    Raises:
        ConfigError: This release of arq has changed something that is used here.
    """

    def __init__(self, node: Node, backlog: Backlog | None = None) -> None:
        _require_known_arq()
        self._node = node
        self._backlog = backlog
        self._misfits = Misfits(node)
        announce_sender(node, backlog)
        self._forgetting: asyncio.Task[None] | None = None

    async def enqueue(
        self, redis: ArqRedis, function: str, *args: Any, **options: Any
    ) -> Job | None:
        """Enqueue a job in arq, labelled with the version that this node behaves as.

        The arguments are passed to `redis.enqueue_job`, and its result is returned. Only workers
        that were set up with the decorator `worker` accept the job.

        Raises:
            SuspendedError: The node may not serve now.
            StaleVersionError, UnavailableError: The job cannot be recorded in the store as
                unfinished.
        """
        job_id = options["_job_id"] = options.get("_job_id") or uuid4().hex
        # The guard lasts until arq has the job. Otherwise the upgrade could settle in between, and
        # `Backlog.forget` would take the job for a dropped one.
        async with self._node.guard() as version:
            kwargs = {name: value for name, value in options.items() if name[0] != "_"}  # not arq's
            sent_under = version_to_keep(function, (args, kwargs))
            if sent_under is None:
                sent_under = version_of_offspring(self._node, version)
            headers = options[_HEADERS] = {VERSION: sent_under}
            headers.update(release_header(self._node, headers))
            if self._backlog is not None:
                records, key = records_of(self._backlog), new_key(job_id)
                due_in_s = _due_in_s(options)
                kept_s = (
                    _seconds(options.get("_expires")) or due_in_s + redis.expires_extra_ms / 1000
                )
                # The record lasts as long as arq keeps the job, which includes its retries.
                lasting = records.opening(key, headers[VERSION], kept_s)
                await records.add(replace_fields(lasting, due_in_ms=round(due_in_s * 1000)))
                headers[KEY] = key
            job = None
            try:
                job = await redis.enqueue_job(function, *args, **options)
            finally:
                # A job with this id is already queued.
                if job is None and self._backlog is not None:
                    await self._backlog.remove(headers)
        return job

    def worker(self, settings: _Settings) -> _Settings:
        """Decorator: make an arq settings class run the node, and keep each job at one version.

        The class's own hooks, such as `on_startup`, are still called. The worker puts back a job
        that only another release can run, unless the class has `retry_jobs = False`.
        """
        own = vars(settings)
        for name in ("functions", "cron_jobs"):
            setattr(settings, name, self.guarded(own.get(name) or ()))
        if own.get("retry_jobs", True):  # otherwise arq ends a job that raises `Retry`
            self._divert_misfits(settings)
        for name, hooks in {
            "on_startup": [self._start, own.get("on_startup"), self._report_startup],
            "on_job_start": [self._wait, own.get("on_job_start")],
            "after_job_end": [self._end, own.get("after_job_end")],
            "on_shutdown": [own.get("on_shutdown"), self._stop],
        }.items():
            setattr(settings, name, _one_after_the_other(hooks))
        return settings

    def guarded(self, functions: Iterable[Any]) -> list[Any]:
        """Wrap job functions or cron jobs so that each run keeps one version from start to end.

        Use this for functions that you pass to a worker directly, and not through a settings class.
        """
        jobs: list[Any] = [job if isinstance(job, CronJob) else func(job) for job in functions]
        return [replace(job, coroutine=self._guard(job.name, job.coroutine)) for job in jobs]

    def _divert_misfits(self, settings: Any) -> None:
        """Give the misfits (`misfits.py`) to a function that puts them back.

        arq calls no hook for a job with an unknown name. So the name is replaced while the worker
        reads the job, which stays as it is in Redis.
        """
        read = vars(settings).get("job_deserializer") or pickle.loads
        known = {job.name: job.coroutine for job in (*settings.functions, *settings.cron_jobs)}

        def read_and_divert(stored: bytes) -> Any:
            job = read(stored)
            if "r" in job or not (headers := job.get("k", {}).get(_HEADERS)):  # "r" is a result
                return job
            name, kwargs = job["f"], {k: v for k, v in job["k"].items() if k != _HEADERS}
            version = self._misfits.version_of(
                headers, lambda: name in known and can_take(known[name], [{}, *job["a"]], kwargs)
            )
            diverted = {"f": _MISFIT, "a": (name, version, headers), "k": {}}
            return job if version is None else job | diverted

        settings.job_deserializer = read_and_divert
        put_back: Any = self._put_back
        settings.functions.append(func(put_back, name=_MISFIT, max_tries=sys.maxsize))

    async def _put_back(
        self, context: _Context, name: str, version: str, headers: dict[str, str]
    ) -> None:
        redis = context["redis"]
        await _return_try(context)
        try:
            is_unwanted = await is_discarded(redis, name, version)
        except RedisError:  # arq would end the job for any error but `Retry`
            is_unwanted = False
        if is_unwanted:
            self._misfits.forget(context["job_id"])
            context[_HEADERS] = headers  # so that `_record_end` deletes its record
            raise RefusedError(f"the job {name} was discarded by an operator")
        advice = discard_advice(redis.connection_pool, name, version)
        self._misfits.note(context["job_id"], name, version, advice)
        raise Retry(defer=DELAY_S)  # the job waits in Redis, so it holds back no other

    async def _start(self, context: _Context) -> None:
        announce_worker(self._node, self._backlog)
        internals_of(self._node).expect_reported_startup()
        await start_reachable(self._node)
        if self._backlog is not None:
            forget = self._forget_dropped(self._backlog, context["redis"])
            self._forgetting = asyncio.create_task(forget)

    async def _report_startup(self, _context: _Context) -> None:
        self._node.startup_done()

    async def _stop(self, _context: _Context) -> None:
        if self._forgetting is not None:
            self._forgetting.cancel()
        await self._node.stop()

    async def _forget_dropped(self, backlog: Backlog, redis: ArqRedis) -> None:
        """Regularly stop tracking jobs that arq has dropped, so that no upgrade waits for them.

        arq does not call `after_job_end` for jobs that have no tries left, were aborted, have
        expired or are unknown.
        """
        while True:
            await asyncio.sleep(_FORGET_S)
            with suppress(PeerUpgradeError, RedisError):  # the next round tries again
                await backlog.forget(functools.partial(_is_kept, redis))

    async def _wait(self, context: _Context) -> None:
        """Wait until the node may serve. This runs before arq begins to time the job."""
        try:
            await wait_to_begin_job(self._node)
        except (SuspendedError, asyncio.CancelledError):
            # Raising here would end the worker without stopping its node, so `_guard` raises later.
            context[_WORKER_STOPS] = True

    def _guard(
        self, name: str, function: Callable[..., Awaitable[Any]]
    ) -> Callable[..., Awaitable[Any]]:
        @functools.wraps(function)
        async def run(context: _Context, *args: Any, **options: Any) -> Any:
            announce_worker(self._node, self._backlog)  # `create_worker` does not call `_start`
            headers = context[_HEADERS] = options.pop(_HEADERS, {})
            # A job that failed here would be lost, although another worker can run it.
            if _WORKER_STOPS in context:  # mutant: arq stop
                await _return_try(context)
                raise asyncio.CancelledError  # arq gives the job to another worker
            async with guard_job(
                self._node, None, headers, name=f"job {name}", judge=_judge
            ) as version:
                context[VERSION] = headers.get(VERSION, version)
                call = functools.partial(function, context)
                running_job.set(RunningJob(name, call, (args, options), context[VERSION]))
                return await function(context, *args, **options)

        return run

    async def _end(self, context: _Context) -> None:
        """Record the end of a job, even if the worker stops in the meantime.

        If this were interrupted, an upgrade would wait for the finished job until it counts as
        lost, and arq would skip the shutdown hook that stops the node.
        """
        ending = asyncio.ensure_future(self._record_end(context))
        while not ending.done():
            with suppress(asyncio.CancelledError):
                await asyncio.wait([ending])
        await ending

    async def _record_end(self, context: _Context) -> None:
        """Stop tracking a job that has ended, unless arq will run it again."""
        headers = context.get(_HEADERS)
        if self._backlog is None or not headers:
            return
        # A job that arq will repeat still has its old arguments, so the upgrade must wait for it.
        if not await _is_kept(context["redis"], context["job_id"]):  # mutant: arq retry
            await self._backlog.remove(headers)


def _require_known_arq() -> None:
    require(
        "arq",
        {
            "job_key_prefix": lambda: resolve_name(_JOB_PREFIX),
            "retry_key_prefix": lambda: resolve_name(_TRIES_PREFIX),
            "expires_extra_ms": lambda: "expires_extra_ms" in parameters("arq:ArqRedis"),
            # arq ignores the settings that its worker does not know.
            "the hooks of Worker": lambda: _HOOKS.issubset(parameters("arq:Worker")),
            "Function.coroutine": lambda: "coroutine" in parameters("arq.worker:Function"),
            "CronJob.coroutine": lambda: "coroutine" in parameters("arq.cron:CronJob"),
        },
    )


async def _return_try(context: _Context) -> None:
    """Do not count this try of a job that has not begun. arq drops a job that has no tries left."""
    with suppress(RedisError):
        await context["redis"].decr(resolve_name(_TRIES_PREFIX) + context["job_id"])


async def _is_kept(redis: ArqRedis, job_id: str) -> bool:
    """Return True while arq may still run a job.

    This checks the job's key, because `Job.status` would need the name of its queue.
    """
    return bool(await redis.exists(resolve_name(_JOB_PREFIX) + job_id))


def _judge(error: BaseException | None) -> Attempt:
    return Attempt.of_retry(error) if isinstance(error, Retry) else Attempt.of(error)


def _seconds(duration: float | timedelta | None) -> float:
    return duration.total_seconds() if isinstance(duration, timedelta) else duration or 0.0


def _due_in_s(options: Mapping[str, Any]) -> float:
    if until := options.get("_defer_until"):
        return max(0.0, float(until.timestamp()) - time.time())
    return max(0.0, _seconds(options.get("_defer_by")))


def _one_after_the_other(hooks: list[_Hook | None]) -> _Hook:
    async def run(context: _Context) -> None:
        for hook in hooks:
            if hook is not None:
                await hook(context)

    return run
