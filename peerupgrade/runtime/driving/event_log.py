"""Events of a node, for its log and for clients that follow them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator

from peerupgrade.adapters.clock import unix_ms
from peerupgrade.api.node_output import NodeEvent
from peerupgrade.base.wording.secrecy import masked
from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.record import ClusterRecord

log = logging.getLogger("peerupgrade")

_UNREAD_MAX = 1000
_ERRORS = (EventName.FELL, EventName.COMMIT_REFUSED)


class Events:
    """Logs what happens on one node, such as a switch of version, and passes it to listeners."""

    def __init__(self, node: str) -> None:
        self.node = node
        self._listeners: set[asyncio.Queue[NodeEvent]] = set()

    def publish(self, emitted: Emit, record: ClusterRecord | None) -> None:
        """Log an event, and send it to all listeners with the revision of `record`."""
        event = emitted.event
        level = logging.ERROR if event in _ERRORS else logging.INFO
        if not self._listeners and not log.isEnabledFor(level):
            return
        detail, sentence = masked(emitted.detail), masked(emitted.sentence)
        revision = record.revision if record is not None else 0
        rollout = record.rollout.id if record is not None and record.rollout is not None else None
        fields = {"node": self.node, "event": str(event), "detail": detail, "revision": revision}
        fields |= {"rollout": rollout} if rollout else {}
        log.log(level, "%s: %s", self.node, sentence, extra={"event": fields})
        happened = NodeEvent(unix_ms(), self.node, event, detail, revision, sentence)
        for queue in self._listeners:
            if queue.full():
                queue.get_nowait()
            queue.put_nowait(happened)

    def listen(self) -> AsyncGenerator[NodeEvent]:
        """Return an iterator over the node's future events.

        If the caller reads too slowly, the oldest unread events are dropped.
        """
        queue: asyncio.Queue[NodeEvent] = asyncio.Queue(_UNREAD_MAX)
        self._listeners.add(queue)
        return self._read(queue)

    async def _read(self, queue: asyncio.Queue[NodeEvent]) -> AsyncGenerator[NodeEvent]:
        try:
            while True:
                yield await queue.get()
        finally:
            self._listeners.discard(queue)
