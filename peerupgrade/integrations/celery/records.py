"""Keeps the `Backlog` from synchronous code, without letting the store fail or stall a task.

Theory of operation: every change goes through the outbox of the worker's node. A child of the pool
has none, so it asks its parent. That way a worker is one member of the cluster, however many
children it starts and kills, and a change survives the child that has made it.

Only a sender waits for the store, and only while that is prompt. Nothing here waits inside the
receiver of a signal, where Celery would swallow a soft time limit.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from contextlib import suppress

from msgspec import msgpack
from msgspec.structs import replace

from peerupgrade.adapters.threads import Mailbox, running_loop
from peerupgrade.core.messages.requests import EndJob, OpenJob
from peerupgrade.errors import PeerUpgradeError
from peerupgrade.integrations.backlog import Backlog, records_of
from peerupgrade.integrations.job_records import KEY, LATE, VERSION, ending
from peerupgrade.runtime.forks.relay import Relay
from peerupgrade.runtime.life.outbox import PATIENCE_S
from peerupgrade.runtime.node import Node, internals_of

_log = logging.getLogger("peerupgrade")

_WAIT_S = 2 * PATIENCE_S + 1.0  # the outbox answers sooner, unless its event loop is blocked
_CHANGE = msgpack.Decoder(tuple[OpenJob | None, EndJob | None])


class Records:
    """The backlog of one application, for any of its threads and processes."""

    def __init__(self, node: Node, backlog: Backlog | None) -> None:
        self._node = node
        self._records = None if backlog is None else records_of(backlog)
        self._relay: Relay | None = None
        self._is_child = self._has_warned = False

    @property
    def are_kept(self) -> bool:
        """False without a backlog, and for a standalone node, which has no upgrades."""
        return self._records is not None and not self._node.settings.standalone

    def serve_children(self) -> None:
        """In a worker whose node has started, prepare to write for the children of its pool."""

        async def answer(request: bytes) -> bytes:
            opened, ended = _CHANGE.decode(request)
            change = opened or ended
            assert self._records is not None
            assert change is not None
            return msgpack.encode(await self._records.deliver(change))

        if self.are_kept:
            self._relay = Relay(internals_of(self._node).connected.loop, answer)

    def become_child(self) -> None:
        """Leave all writes to the parent of this process."""
        self._is_child = True

    def add(self, headers: dict[str, str], due_in_s: float, queue: str = "") -> None:
        """Record a task that is about to be sent. If that is not confirmed, it gets `LATE`."""
        if (job := self._opening(headers, due_in_s, queue)) and self._write(
            job, waits=True
        ) is None:
            headers[LATE] = "1"

    def renew(self, headers: dict[str, str], due_in_s: float, queue: str = "") -> None:
        """Keep the record of a task that is about to be sent again, even if it has expired."""
        job = self._opening(headers, due_in_s, queue)
        if job and self._write(replace(job, renews=True), waits=True) == 0:
            self.add(headers, due_in_s, queue)

    def add_if_late(self, headers: Mapping[str, str], due_in_s: float) -> None:
        """Record a task that was received, if its sender may have ended without doing so."""
        if LATE in headers and (job := self._opening(headers, due_in_s, "")):
            self._write(job)

    def remove(self, headers: Mapping[str, str]) -> None:
        """Delete the record of a task that will not be delivered again."""
        if self.are_kept and KEY in headers:
            self._write(ending(headers[KEY], is_late=LATE in headers))

    def _opening(self, headers: Mapping[str, str], due_in_s: float, queue: str) -> OpenJob | None:
        if self._records is None or not (self.are_kept and KEY in headers and VERSION in headers):
            return None
        return self._records.opening(headers[KEY], headers[VERSION], due_in_s, queue)

    def _write(self, change: OpenJob | EndJob, *, waits: bool = False) -> int | None:
        """Have a change delivered, and return its stamp if the store has confirmed it."""
        assert self._records is not None
        if self._is_child and self._relay is not None:
            return _ask_parent(self._relay, change, waits=waits)
        confirmed = Mailbox[int | None]()
        try:
            self._records.hand_over(change, confirmed.put if waits else None)
        except PeerUpgradeError as error:
            if not self._has_warned:
                self._has_warned = True
                _log.warning("This process cannot record its tasks in the backlog: %s", error)
            return None
        # The node's own event loop cannot wait for itself.
        if waits and internals_of(self._node).connected.loop is not running_loop():
            return confirmed.take(_WAIT_S)
        return None


def _ask_parent(relay: Relay, change: OpenJob | EndJob, *, waits: bool) -> int | None:
    request = msgpack.encode((change, None) if isinstance(change, OpenJob) else (None, change))
    with suppress(OSError):  # the parent hangs, or has died
        if waits:
            return msgpack.decode(relay.ask(request, _WAIT_S), type=int | None)
        relay.tell(request, _WAIT_S)
    return None
