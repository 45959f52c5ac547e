"""Writes the records of a backlog, so that none is missing and none outlives its job.

Theory of operation: a job has its key before anything is written, so every write can be repeated.
The danger is a write that arrives after its job has ended, since nobody would delete that record.
A sender that has not seen its write confirmed therefore marks the job with the header `LATE`. The
store remembers the end of such a job, and ignores its record if that still comes. A renewal is
always safe, because it only replaces a record that exists.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from secrets import token_hex

from msgspec import msgpack
from msgspec.structs import replace

from peerupgrade.adapters.threads import let_loop_run, running_loop
from peerupgrade.core.data.open_jobs import SCHEDULE, BacklogCount, backlog_count
from peerupgrade.core.messages.replies import Failed, JobsCounted, Reply, Stale, Written
from peerupgrade.core.messages.requests import CountJobs, EndJob, OpenJob, TrackJobs
from peerupgrade.errors import (
    PeerUpgradeError,
    ServerRefusesError,
    StaleVersionError,
    UnavailableError,
)
from peerupgrade.runtime.life.outbox import PATIENCE_S, Confirm, Outbox
from peerupgrade.runtime.life.states import State
from peerupgrade.runtime.node import Node, internals_of

VERSION = "peerupgrade-version"  # header with the version that a job was made under
RELEASE = "peerupgrade-release"  # header with its sender's release, if that is another version
KEY = "peerupgrade-key"  # header with the key of its record
LATE = "peerupgrade-late"  # header of a job that was sent before the store had its record

_REMEMBERED_MS = 3_600_000  # how long after the end of its job a record may still arrive
_ATTEMPTS, _AGAIN_S = 20, 0.05
_REPAIR_PAUSE_S = 0.01
_PAGE = 500


def new_key(job: str = "") -> str:
    """Return the key for the record of a new job, which its queue may know by the name `job`."""
    return f"{token_hex(16)}:{job}" if job else token_hex(16)


def ending(key: str, *, is_late: bool) -> EndJob:
    """Return the change that ends a job. `is_late` says that its record may still be on its way."""
    return EndJob(key, _REMEMBERED_MS if is_late else 0)


class JobRecords:
    """The records in the collection `name`, which expire `ttl_s` after their jobs are due."""

    def __init__(self, node: Node, name: str, ttl_s: float) -> None:
        self._node, self._internals = node, internals_of(node)
        self._name, self.ttl_s = name, ttl_s

    def opening(self, key: str, version: str, due_in_s: float = 0.0, queue: str = "") -> OpenJob:
        """Return the change that records a job."""
        due_in_ms = max(0, round(due_in_s * 1000))
        # The record of a delayed job must not expire before the job is even due.
        ttl_ms = max(1, round(self.ttl_s * 1000)) + due_in_ms  # mutant: job delay
        payload = msgpack.encode(version)
        return OpenJob(key, payload, queue, due_in_ms, ttl_ms if self.ttl_s else 0)

    def hand_over(self, change: OpenJob | EndJob, confirm: Confirm | None = None) -> None:
        """From any thread, give a change to the node's outbox, which calls `confirm` in its loop.

        Raises:
            PeerUpgradeError: The node does not run in this process.
        """
        connected, lifetime = self._internals.connected, self._internals.process.lifetime

        def put() -> None:
            if self._name not in lifetime.outboxes:
                lifetime.outboxes[self._name] = Outbox(self._name, connected, lifetime.guards)
            lifetime.outboxes[self._name].put(change, confirm)

        if lifetime.state is State.STOPPED or not connected.loop.is_running():
            raise UnavailableError(f"node {self._node.settings.name!r} has stopped")
        if running_loop() is connected.loop:
            put()
        else:
            let_loop_run()
            connected.loop.call_soon_threadsafe(put)

    async def deliver(self, change: OpenJob | EndJob) -> int | None:
        """Make a change, and return its stamp; None if the outbox is still trying to deliver it."""
        if self._node.settings.standalone:  # its store is in memory, and it may have no event loop
            reply = await self._call(TrackJobs(self._name, (change,)))
            return reply.stamps[0] if isinstance(reply, Written) else None
        loop = asyncio.get_running_loop()
        confirmed: asyncio.Future[int | None] = loop.create_future()

        def confirm(stamp: int | None) -> None:
            if running_loop() is not loop:
                with suppress(RuntimeError):  # the caller's event loop has ended
                    loop.call_soon_threadsafe(confirm, stamp)
            elif not confirmed.done():
                confirmed.set_result(stamp)

        with suppress(PeerUpgradeError, TimeoutError):
            self.hand_over(change, confirm)
            async with asyncio.timeout(2 * PATIENCE_S):
                return await confirmed
        return None

    async def add(self, job: OpenJob) -> None:
        """Record a job that is sent only if this succeeds.

        Raises:
            StaleVersionError: The node has had to stop serving.
            UnavailableError: The store does not answer.
        """
        for _ in range(_ATTEMPTS - 1):  # the store refuses a writer during a change of the version
            with suppress(StaleVersionError):
                return await self._add_once(job)
            await asyncio.sleep(_AGAIN_S)
        return await self._add_once(job)

    async def _add_once(self, job: OpenJob) -> None:
        access = self._internals.data_access
        if access.current_writer() is None:
            await access.catch_up(None, "")
        origin, operating = access.writer()
        try:
            reply = await self._call(TrackJobs(self._name, (job,), origin))
        except BaseException:
            # The write may still arrive, although its job is never sent. Other schedules may share
            # the record of a schedule, so that one is left to `Backlog.forget_schedules`.
            if not job.key.startswith(SCHEDULE):
                with suppress(PeerUpgradeError):
                    self.hand_over(ending(job.key, is_late=True))
            raise
        if isinstance(reply, Stale):
            await access.catch_up(origin, reply.reason)
            raise access.stale_error(origin, operating, reply.reason)

    async def renew(self, job: OpenJob) -> None:
        """Keep the record of a job that will be delivered again, even if it has expired."""
        if await self.deliver(replace(job, renews=True)) == 0:
            await self.deliver(job)

    async def end(self, headers: Mapping[str, str]) -> bool:
        """Delete the record of a job, and return whether the store has confirmed that already."""
        if KEY not in headers:
            return True
        return await self.deliver(ending(headers[KEY], is_late=LATE in headers)) is not None

    async def end_all(self, keys: Sequence[str]) -> None:
        """Delete these records now.

        Raises:
            UnavailableError: The store does not answer.
        """
        for first in range(0, len(keys), _PAGE):
            await self._call(TrackJobs(self._name, tuple(map(EndJob, keys[first : first + _PAGE]))))

    async def count(self) -> BacklogCount:
        """Count the open jobs, which takes several requests only if the index needs a repair.

        Raises:
            UnavailableError: The store does not answer.
        """
        while True:
            reply = await self._call(CountJobs(self._name))
            if isinstance(reply, JobsCounted) and reply.is_complete:
                return backlog_count(reply)
            await asyncio.sleep(_REPAIR_PAUSE_S)

    async def _call(self, request: TrackJobs | CountJobs) -> Reply:
        reply = await self._internals.data_access.call(request)
        if isinstance(reply, Failed):
            kind = ServerRefusesError if reply.refused else UnavailableError
            raise kind(reply.reason, hint=reply.hint or "try again")
        return reply
