"""Delivers changes of a backlog to the store, in their order, however long it is away.

Theory of operation: a job that was sent or has ended is a fact, whether or not the store answers.
So each change is kept until the store has confirmed it, and can be repeated without harm. A caller
may wait for that confirmation. Once the store has failed or stalled, the outbox is *behind*, and
nobody waits any more until it has caught up.

An outbox that is behind counts as a running operation. So its node confirms no new version, and no
upgrade counts the jobs, before their records have arrived.
"""

from __future__ import annotations

import asyncio
import logging
import sys
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from itertools import islice
from typing import Any, TypeAlias

from msgspec.structs import replace

from peerupgrade.core.membership.serving import UNKNOWN
from peerupgrade.core.messages.replies import Failed, Written
from peerupgrade.core.messages.requests import EndJob, OpenJob, TrackJobs
from peerupgrade.errors import PeerUpgradeError
from peerupgrade.runtime.life.connected_node import ConnectedNode
from peerupgrade.runtime.program.guards import Guards, Operation

_log = logging.getLogger("peerupgrade")

PATIENCE_S = 2.0  # a store that takes longer has stalled
_AGAIN_S = 0.2
_LAST_WAIT_S = 3.0  # how long a node that stops waits for the store
_BATCH_MAX = 500
_KEPT_MAX = 500_000  # about 150 MB
# A sender is waiting, and another round of the event loop would add a tenth to that.
_AT_ONCE: dict[str, Any] = {"eager_start": True} if sys.version_info >= (3, 12) else {}

# It gets the stamp of the record, 0 if none was put, or None if the store has not confirmed yet.
Confirm: TypeAlias = Callable[[int | None], object]


class Outbox:
    """The unconfirmed changes of one backlog. Use it only in the event loop of its node."""

    def __init__(self, backlog: str, connected: ConnectedNode, guards: Guards) -> None:
        self._backlog, self._connected, self._guards = backlog, connected, guards
        self._changes = deque[tuple[OpenJob | EndJob, float]]()  # each with the time of its `put`
        self._waiting: dict[int, Confirm] = {}  # by the number of the change
        self._delivered = self._lost = 0
        self._delivery: asyncio.Task[None] | None = None
        self._is_behind = self._is_stopping = False
        self._operation: Operation | None = None

    def put(self, change: OpenJob | EndJob, confirm: Confirm | None = None) -> None:
        """Deliver a change after all earlier ones. `confirm` is called once, within seconds."""
        loop = self._connected.loop
        if confirm is not None:
            self._waiting[self._delivered + len(self._changes)] = confirm
        if len(self._changes) < _KEPT_MAX:
            self._changes.append((change, loop.time()))
        else:
            self._lost += 1
        failure = self._connected.core.membership.store_failure
        if failure or self._is_behind or self._lost:
            self._fall_behind(failure)
        if self._delivery is None or self._delivery.done():
            self._delivery = asyncio.Task(self._deliver(), loop=loop, context=Context(), **_AT_ONCE)

    async def _deliver(self) -> None:
        while self._changes:
            if problem := await self._deliver_batch():
                self._fall_behind(problem)
                await asyncio.sleep(_AGAIN_S)
            elif self._is_behind and len(self._changes) <= _BATCH_MAX:
                self._catch_up()

    async def _deliver_batch(self) -> str:
        """Send the oldest changes, and return why the store has not taken them, or ""."""
        loop = self._connected.loop
        now_s = loop.time()
        batch = tuple(
            _aged(change, now_s - at_s) for change, at_s in islice(self._changes, _BATCH_MAX)
        )
        stall = loop.call_later(PATIENCE_S, self._fall_behind, "the store does not answer")
        try:
            reply = await self._connected.ports.store.call(TrackJobs(self._backlog, batch))
        except PeerUpgradeError as error:
            return str(error)
        finally:
            stall.cancel()
        if not isinstance(reply, Written):
            return reply.reason if isinstance(reply, Failed) else "the store is not ready for it"
        for stamp in reply.stamps:
            self._changes.popleft()
            confirm = self._waiting.pop(self._delivered, None)
            self._delivered += 1
            if confirm is not None:
                confirm(stamp)
        return ""

    def _fall_behind(self, problem: str) -> None:
        if not self._is_behind:
            self._is_behind = True
            _log.warning(
                "The backlog %r cannot be updated now, so this process keeps its changes until"
                " the store takes them: %s",
                *(self._backlog, problem),
            )
            if not self._is_stopping:
                name = f"updating the backlog {self._backlog!r}"
                self._operation = Context().run(self._guards.begin, UNKNOWN, name)
        waiting, self._waiting = self._waiting, {}
        for confirm in waiting.values():
            confirm(None)

    def _catch_up(self) -> None:
        self._is_behind = False
        self._end_operation()
        self._report_loss(self._lost)
        self._lost = 0

    def _end_operation(self) -> None:
        if self._operation is not None:
            self._guards.end(self._operation)
            self._operation = None

    def _report_loss(self, changes: int) -> None:
        if changes:
            _log.warning(
                "%d changes of the backlog %r have not reached the store. An upgrade may not wait"
                " for the jobs that this process has sent, or may wait for those that it has"
                " finished until they count as lost.",
                *(changes, self._backlog),
            )

    def begin_stop(self) -> None:
        """Stop counting as an operation, for which the node's stop would wait much longer."""
        self._is_stopping = True
        self._end_operation()

    async def flush(self) -> None:
        """Wait a few seconds at most for the store to take all changes."""
        if self._delivery is not None:
            await asyncio.wait([self._delivery], timeout=_LAST_WAIT_S)

    async def aclose(self) -> None:
        """Give up the changes that are left."""
        self.begin_stop()
        if (delivery := self._delivery) is not None:
            delivery.cancel()
            with suppress(asyncio.CancelledError):
                await delivery
        self._report_loss(self._lost + len(self._changes))


def _aged(change: OpenJob | EndJob, waited_s: float) -> OpenJob | EndJob:
    """Return a change whose job is still due at the same moment, although it has waited."""
    if isinstance(change, EndJob) or not change.due_in_ms:
        return change
    return replace(change, due_in_ms=max(0, change.due_in_ms - round(waited_s * 1000)))
