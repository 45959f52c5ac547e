"""Keeps in the store how long the latest rises of the acting version took, for any node to show."""

from __future__ import annotations

import logging
from collections.abc import Callable, Coroutine
from typing import Any

import msgspec

from peerupgrade.adapters.ports import Store
from peerupgrade.base.telemetry.tracing import past_span
from peerupgrade.core.explain.raise_timeline import RaiseTimeline, RaiseWatch
from peerupgrade.core.messages.broadcasts import (
    Broadcast,
    FloorAcknowledged,
    MemberChanged,
    RecordChanged,
)
from peerupgrade.errors import PeerUpgradeError

log = logging.getLogger("peerupgrade")

BOOK = "raises"
_KEPT = 20


class RaiseLog:
    """Times each rise of the acting version while this node is master, and saves the result.

    `spawn` starts a task that ends with the node.
    """

    def __init__(self, store: Store, spawn: Callable[[Coroutine[Any, Any, None]], object]) -> None:
        self._store = store
        self._spawn = spawn
        self._watch = RaiseWatch()

    def receive(self, now_s: float, message: Broadcast) -> None:
        """Note when a broadcast arrived, and save the timings once it completes a raise."""
        if isinstance(message, RecordChanged):
            completed = self._watch.record_changed(now_s, message.record)
            if completed is not None:
                self._spawn(self._keep(message.record.revision, completed))
        elif isinstance(message, FloorAcknowledged):
            self._watch.floor_acknowledged(now_s, message.id, message.floor_revision)
        elif isinstance(message, MemberChanged) and message.member is not None:
            self._watch.member_changed(now_s, message.member)

    async def _keep(self, revision: int, timeline: RaiseTimeline) -> None:
        began_ms, took_ms = timeline.at_ms, timeline.settled_ms
        past_span("raise", began_ms, took_ms, version=timeline.version, nodes=timeline.nodes)
        try:
            kept = await self._store.read_notes(BOOK)
            oldest = sorted(kept, key=int)[: max(0, len(kept) + 1 - _KEPT)]
            text = msgspec.json.encode(timeline).decode()
            await self._store.write_notes(BOOK, {str(revision): text, **dict.fromkeys(oldest, "")})
        except (PeerUpgradeError, ValueError) as error:  # another client may have written a note
            log.info("the times of the raise to %s are lost: %s", timeline.version, error)


async def read_raises(store: Store) -> list[RaiseTimeline]:
    """Return the timings of the latest raises, newest first, or raise `UnavailableError`."""
    kept = await store.read_notes(BOOK)
    newest_first = sorted(kept, key=int, reverse=True)
    return [msgspec.json.decode(kept[revision], type=RaiseTimeline) for revision in newest_first]
