"""Tracks queued jobs and messages, so that an upgrade can wait for those of older versions.

Theory of operation: a job is written for the version that its sender behaves as, and may wait in a
queue while the cluster is upgraded. So each one is recorded in a collection, with that version. The
store refuses to record a job for a sender that has missed a rise of the acting version. Once every
member has confirmed a new version, no job of an older one can appear any more, and a migration
waits for the remaining ones. The data version, which promises that no older data is left, rises
after that migration, and only then is a release admitted that does not support the older version.

A job that is sent again, such as a retry, keeps its version and its record. A record expires, so
that a lost job does not hold the upgrade for ever. Only its queue can tell a lost job from a late
one, so the migration also reads every queue that can be read.

The store keeps an index of the records, so a count is one atomic step. A downgrade reads the same
index for the newer jobs; see `core/data/open_jobs.py`. `job_records.py` writes the records.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import cache
from typing import Any, TypeAlias

from msgspec.structs import replace

from peerupgrade.core.data.open_jobs import (
    FORMAT,
    SCHEDULE,
    is_newer_job,
    is_older_job,
    schedule_key,
)
from peerupgrade.core.model.hooks import BACKLOG_WAIT
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.errors import DataError
from peerupgrade.integrations.attempts import Attempt, count_attempt
from peerupgrade.integrations.job_records import KEY, VERSION, JobRecords, new_key
from peerupgrade.integrations.offspring import parent_versions, version_of_offspring
from peerupgrade.runtime.node import Node, internals_of
from peerupgrade.runtime.program.hook_callbacks import StepContext

_DAY_S = 86_400.0
_COUNT_S = 1.0

QueuedJobs: TypeAlias = AsyncIterator[tuple[str, Mapping[str, Any]]]  # each job's queue and headers


class Backlog:
    """Tracks the unfinished jobs of one queue, so that an upgrade can wait for older ones.

    A job counts as older if it was sent while its sender behaved as an earlier version.

    Args:
        node: A node that has not started.
        name: The name of the collection of shared data in which the jobs are recorded.
        ttl_s: Seconds after which a job counts as lost, so that upgrades stop waiting for it. The
            time is counted from when the job is due, or has failed. An upgrade still waits for a
            job that is in a queue given to `watch`, but a downgrade neither counts nor awaits it.
            With 0 there is no limit, and both wait for a lost job until `give_up` is called.
    """

    def __init__(self, node: Node, name: str = "jobs", *, ttl_s: float = _DAY_S) -> None:
        self._node = node
        self._name = name
        self._jobs = node.collection(name)
        internals_of(node).application.backlogs.add(name)
        self._jobs.format(FORMAT)
        self._records = JobRecords(node, name, ttl_s)
        self._downgrades_cleared = 0  # how many downgrades are known to have left no newer job
        self._queues: list[Callable[[], QueuedJobs]] = []

    @property
    def name(self) -> str:
        """The name of the collection in which the jobs are recorded."""
        return self._name

    def drain_before(self, version: str) -> None:
        """Keep the upgrade to `version` from completing until all older jobs are done.

        Those are the jobs whose sender behaved as an earlier version. The data version, which
        promises that no older data is left, stays below `version` until then.

        Call this for each version that has changed the format of jobs, before the node starts. The
        wait changes nothing, so it forbids no rollback.
        """
        internals_of(self._node).repeatable_migration(version, BACKLOG_WAIT + self._name)(
            self._wait_for_older_jobs
        )

    def watch(self, read_queues: Callable[[], QueuedJobs]) -> None:
        """Make upgrades also wait for older jobs that are still in a queue, however long it takes.

        Older jobs are those whose sender behaved as an earlier version. `read_queues` yields the
        name of the queue and the headers of each waiting job.
        """
        self._queues.append(read_queues)

    async def give_up(self, *, before: str | None = None, after: str | None = None) -> int:
        """Stop waiting for the jobs and schedules of some versions, and return their number.

        The backlog forgets them, so call this only when you know that they are lost. An upgrade
        still waits for jobs that are in a queue given to `watch`.

        Args:
            before: Forget those of older versions than this one, for which an upgrade waits.
            after: Forget those of newer versions than this one, of which a downgrade warns.

        Raises:
            TypeError: Both arguments are given, or neither.
        """
        if before is not None and after is None:
            keys = await self._older(before)
        elif after is not None and before is None:
            keys = await self._newer(after)
        else:
            raise TypeError("give_up takes either before or after")
        await self._records.end_all(keys)
        return len(keys)

    async def add(self, version: str, *, due_in_s: float = 0.0, job: str = "") -> dict[str, str]:
        """Record a job that is about to be sent, so that upgrades can wait until it is done.

        Args:
            version: The version that the sender behaves as, which `node.guard()` yields.
            due_in_s: Seconds until the job may begin.
            job: The name of the job in its queue, by which a dropped job can be recognised.

        Returns:
            The headers to send with the job, by which its record is found when it ends.

        Raises:
            StaleVersionError: The node has had to stop serving.
            UnavailableError: The store does not answer.
        """
        key = new_key(job)
        # Without this record, the upgrade could end, and the next release could not read the job.
        await self._records.add(self._records.opening(key, version, due_in_s))  # mutant: job record
        return {KEY: key}

    async def add_schedule(self, task: str, version: str) -> None:
        """Record a repeating schedule, whose jobs will have arguments in the format of `version`.

        `task` is the name of the task that it runs. An upgrade that must wait for the jobs of
        `version` cannot complete while this schedule exists.

        Raises:
            StaleVersionError: The node may not serve now.
            UnavailableError: The store does not answer.
        """
        # The record never expires, because the schedule keeps sending jobs in this format.
        key = schedule_key(task, version)
        schedule = replace(self._records.opening(key, version, queue=key), ttl_ms=0)
        await self._records.add(schedule)  # mutant: job schedule

    async def remove(self, headers: Mapping[str, str]) -> bool:
        """Stop tracking the job with these headers, because it is done or could not be sent.

        Returns:
            False if the store has not confirmed that yet. The node keeps trying while it runs.
        """
        return await self._records.end(headers)

    async def fail(self, headers: Mapping[str, str], *, due_in_s: float = 0.0) -> None:
        """Record that a job has failed, and may be delivered again after `due_in_s` or later.

        Upgrades keep waiting for the job, and the time after which it counts as lost starts again.
        """
        if KEY in headers:
            job = self._records.opening(headers[KEY], headers[VERSION], due_in_s)
            await self._records.renew(job)

    async def forget(self, is_waiting: Callable[[str], Awaitable[bool]]) -> None:
        """Stop tracking the jobs that delay an upgrade or downgrade, if the queue has dropped them.

        Args:
            is_waiting: Tells whether the queue still has a job with the given name.
        """
        for key in await self._awaited():
            _, _, job = key.partition(":")
            # A job that is still in its queue will run, so the upgrade must keep waiting for it.
            # mutant: job waiting
            if job and not key.startswith(SCHEDULE) and not await is_waiting(job):
                await self.remove({KEY: key})

    async def forget_schedules(
        self, read_schedules: Callable[[], AsyncIterator[tuple[str, str]]]
    ) -> None:
        """Stop tracking the schedules that delay an upgrade or a downgrade, if they were deleted.

        Args:
            read_schedules: Yields the task and the version of every repeated schedule.
        """
        if recorded := {key for key in await self._awaited() if key.startswith(SCHEDULE)}:
            for key in recorded - {schedule_key(*pair) async for pair in read_schedules()}:
                await self.remove({KEY: key})

    async def _awaited(self) -> list[str]:
        """Return the keys of the tracked jobs and schedules that an upgrade or downgrade awaits."""
        record = self._node.status().record
        if record is None or not record.is_settled:
            return []  # a job that was just recorded may not have been sent yet
        if record.data != record.acting:
            return await self._older(str(record.acting))
        if record.downgrades == self._downgrades_cleared:
            return []
        keys = await self._newer(str(record.acting))
        now = self._node.status().record
        if now is None or now.acting != record.acting:
            return []  # the version has risen during the scan, so these may be new jobs
        if not keys:
            self._downgrades_cleared = record.downgrades
        return keys

    async def _wait_for_older_jobs(self, context: StepContext) -> None:
        """Wait until no job sent by a version older than `context.version` is left.

        Raises:
            DataError: A repeating schedule would keep sending jobs of an older version.
        """
        total = 0
        while True:
            left, note = await self._count_recorded(context.version)
            if not left:
                # A job may still be in its queue although its record has expired.
                left, note = await self._count_queued(context.version)  # mutant: job queued
            if not left:  # a late job may have left its queue meanwhile, and have a record again
                left, note = await self._count_recorded(context.version)  # mutant: job recount
            if not left:
                return
            total = max(total, left)
            await context.save({"note": note}, done=total - left, total=total)
            await asyncio.sleep(_COUNT_S)

    async def _count_recorded(self, version: str) -> tuple[int, str]:
        """Return the number of older jobs that are recorded, and a note for operators."""
        count, is_older = await self._records.count(), self._is_older_than(version)
        older = [group for group in count.groups if is_older(group.version)]
        left, due = sum(group.open for group in older), sum(group.due for group in older)
        if schedules := [schedule_key(*one) for one in count.schedules if is_older(one[1])]:
            others = f" (and {len(schedules) - 1} more)" if len(schedules) > 1 else ""
            raise DataError(
                f"a {schedules[0]}{others} keeps sending jobs with its old arguments",
                hint="create it again and delete the old one, while the scheduler runs",
            )
        queues = names_in_prose(sorted({repr(group.queue) for group in older if group.queue}))
        found = f"older jobs{queues and f' in {queues}'}: {left} open, {due} of them due"
        if not self._records.ttl_s:
            return left, f"{found}; if they are lost, await backlog.give_up(before={version!r})"
        unless = "unless its queue still has it" if self._queues else "even if it still waits"
        lost = f"a job counts as lost {self._records.ttl_s:g} s after it was due or has failed"
        skip = f"peerupgrade data skip-migration {version} {BACKLOG_WAIT}{self._name}"
        return left, f"{found}; {lost}, {unless}; if you know that they are lost, run: {skip}"

    async def _count_queued(self, version: str) -> tuple[int, str]:
        """Return the number of older jobs in the watched queues, and a note for operators."""
        is_older, per_queue = self._is_older_than(version), Counter[str]()
        for read_queues in self._queues:
            async for queue, headers in read_queues():
                if VERSION in headers and is_older(headers[VERSION]):
                    per_queue[queue] += 1
        remedy = "if no worker takes them, start one or delete them there"
        return (
            per_queue.total(),
            f"older jobs still wait in {', '.join(sorted(per_queue))}: {remedy}",
        )

    async def _older(self, version: str) -> list[str]:
        """Return the keys of the tracked jobs and schedules that are older than `version`."""
        return await self._keys(self._is_older_than(version))

    async def _newer(self, version: str) -> list[str]:
        """Return the keys of the tracked jobs and schedules that are newer than `version`."""
        scheme, parsed = self._scheme(), self._node.scheme.parse(version)
        return await self._keys(cache(lambda sent_under: is_newer_job(scheme, sent_under, parsed)))

    async def _keys(self, is_wanted: Callable[[str], bool]) -> list[str]:
        count = await self._records.count()
        versions = [group.version for group in count.groups] + [one for _, one in count.schedules]
        if not any(map(is_wanted, versions)):
            return []
        return [job.key async for job in self._jobs.scan(1000) if is_wanted(job.value)]

    def _is_older_than(self, version: str) -> Callable[[str], bool]:
        scheme, parsed = self._scheme(), self._node.scheme.parse(version)
        return cache(lambda sent_under: is_older_job(scheme, sent_under, parsed))

    def _scheme(self) -> str:
        """Return the cluster's order of versions, which may know more of them than this node."""
        record = None if self._node.settings.standalone else self._node.status().record
        return record.scheme if record else self._node.scheme.text


def records_of(backlog: Backlog) -> JobRecords:
    """Return the object that writes a backlog's records, for the integrations of this package."""
    return backlog._records  # noqa: SLF001


async def headers_of_new_job(
    node: Node, backlog: Backlog | None, *, due_in_s: float = 0.0, version: str | None = None
) -> dict[str, str]:
    """Return the headers to send with a new job, and track the job in `backlog` if one is given.

    The headers name `version`, or by default the node's current one. The job may begin after
    `due_in_s` seconds. Upgrades wait for tracked jobs of older versions.

    Raises:
        SuspendedError: The node may not serve now.
        StaleVersionError, UnavailableError: The job could not be recorded in the store.
    """
    async with node.guard() as current:
        version = version_of_offspring(node, current) if version is None else version
        recorded = await backlog.add(version, due_in_s=due_in_s) if backlog is not None else {}
        return {VERSION: version, **recorded}


async def wait_to_begin_job(node: Node) -> None:
    """Wait until the node may serve, and can answer every gate that has a migration.

    Raises:
        SuspendedError: The node stops, so another worker must do the job.
    """
    internals = internals_of(node)
    await node.wait_operating(patient=True)
    while internals.lacks_answers:  # mutant: job unanswered
        connected = internals.connected
        await connected.inside(connected.conditions.wait_for(lambda: not internals.lacks_answers))
        await node.wait_operating(patient=True)


@asynccontextmanager
async def guard_job(
    node: Node,
    backlog: Backlog | None,
    headers: Mapping[str, str] | Sequence[Mapping[str, str]],
    *,
    name: str = "a job",
    is_done: Callable[[Exception | None], bool] = lambda error: error is None,
    judge: Callable[[BaseException | None], Attempt] = Attempt.of,
) -> AsyncIterator[str]:
    """Run a received job at one version, once the node may serve, and record the job's end.

    Use it with `async with` around the job's code. It yields the version that the job behaves as.

    Args:
        node: The worker's node.
        backlog: The tracker of unfinished jobs in which this job is recorded, if any.
        headers: The headers of the job, or of each job of a batch.
        name: The name of the job that operators see. The bake time counts failures by this name, so
            it should name the kind of job, and have no id.
        is_done: Tells whether a job that ended with this error (None on success) will not be
            delivered again.
        judge: Tells how a job that ended with this error counts for the bake time.

    Raises:
        SuspendedError: The node stops, so another worker must do the job.
    """
    await wait_to_begin_job(node)
    batch, outer = [headers] if isinstance(headers, Mapping) else headers, parent_versions.get()
    async with node.guard(name) as version:
        parent_versions.set([str(one[VERSION]) for one in batch if VERSION in one])

        async def end(error: Exception | None) -> None:
            for job_headers in batch:
                if backlog is not None:
                    # A failed job may be delivered again with its old arguments, so it keeps its
                    # record.
                    # mutant: job failed
                    await (backlog.remove if is_done(error) else backlog.fail)(job_headers)

        try:
            yield version
        except GeneratorExit:  # the job was abandoned, which says nothing about it
            raise
        except BaseException as error:
            count_attempt(node, name, judge(error))
            if isinstance(error, Exception):
                await end(error)
            raise
        finally:
            parent_versions.set(outer)
        count_attempt(node, name, judge(None))
        await end(None)
