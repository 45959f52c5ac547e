"""Lets databases run the contractions that no hook has run, and tells operators why they wait.

Every member that has the database takes part, because the master may be a program without it. While
nothing is due, neither the store nor the database is asked.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from functools import partial

from peerupgrade.base.backoff import Backoff
from peerupgrade.base.wording.foreign_text import clean_text, message_of
from peerupgrade.core.calendar.zones import local_time
from peerupgrade.core.messages.inputs import ContractionWaits
from peerupgrade.core.messages.replies import SnapshotRead
from peerupgrade.core.messages.requests import ReadSnapshot
from peerupgrade.core.model.holders import holds_of
from peerupgrade.core.model.snapshot import is_formed
from peerupgrade.core.raising.bake import GRACE_MS
from peerupgrade.core.raising.contractions import ContractionLimits, Wait, contraction_limits
from peerupgrade.errors import PeerUpgradeError, UnavailableError
from peerupgrade.runtime.driving.waiters import finishes_within
from peerupgrade.runtime.life.connected_node import ConnectedNode
from peerupgrade.runtime.program.databases import Database

_log = logging.getLogger("peerupgrade")

_PAUSE_S, _PAUSE_MAX_S = 2.0, 60.0
_REASON_CHARS_MAX = 500


async def read_contraction_limits(
    connected: ConnectedNode, database: Database
) -> ContractionLimits:
    """Ask the store what may be removed from a database now, or raise `UnavailableError`."""
    reply = await connected.ports.store.call(ReadSnapshot(all_hooks=True))
    if not isinstance(reply, SnapshotRead) or not is_formed(reply.snapshot):
        raise UnavailableError("the store does not say which contractions may run")
    return contraction_limits(reply.snapshot, database.name, database.fingerprint)


class LateContractions:
    """Watches the databases of one lifetime of a node."""

    def __init__(self, connected: ConnectedNode, databases: Sequence[Database]) -> None:
        self._connected, self._membership = connected, connected.core.membership
        self._waits: dict[str, Wait | None] = {}
        for database in databases:
            connected.driver.tasks.keep(partial(self._watch, database))

    def _situation(self) -> object:
        """Return the parts of the cluster record whose change is a reason to look again."""
        record = self._membership.record
        if record is None:
            return None
        bakes = [(bake.began_at_ms, bake.ended_at_ms) for bake in record.schema_bakes]
        return record.era, record.data, holds_of(record), record.pause, record.freezes, bakes

    def _differs_from(self, situation: object) -> bool:
        return self._situation() != situation

    async def _watch(self, database: Database) -> None:
        waiters, retry_s = self._connected.waiters, _PAUSE_S
        was_down = False
        while True:
            await waiters.until(lambda: self._membership.operating is not None)
            situation = self._situation()
            try:
                limits = await read_contraction_limits(self._connected, database)
            except PeerUpgradeError:
                was_down = True
                await asyncio.sleep(_PAUSE_S)
                continue
            if was_down:
                was_down = False
                await asyncio.sleep(min(GRACE_MS, self._membership.config.bake_ms) / 1000)
                continue
            try:
                wait = await database.catch_up(limits)
                pause_s, retry_s = _pause_s(wait, limits), _PAUSE_S
            except Exception as error:  # noqa: BLE001 - migrations may raise anything
                wait = Wait(_failure(error), needs_operator=True)
                # Each attempt may lock a table for a moment.
                pause_s, retry_s = retry_s, Backoff(_PAUSE_S, _PAUSE_MAX_S).after(retry_s)
            self._report(database.name, wait)
            await finishes_within(waiters.until(partial(self._differs_from, situation)), pause_s)

    def _report(self, database: str, wait: Wait | None) -> None:
        if wait == self._waits.get(database):
            return
        self._waits[database] = wait
        if wait is not None:
            level = logging.WARNING if wait.needs_operator else logging.INFO
            _log.log(level, "%s: %s", self._membership.config.id, _text(wait))
        waits = filter(None, self._waits.values())
        worst = max(waits, key=lambda wait: wait.needs_operator, default=Wait(""))
        self._connected.driver.feed(ContractionWaits(_text(worst), worst.needs_operator))


def _pause_s(wait: Wait | None, limits: ContractionLimits) -> float | None:
    """Return the time until the next look. Many members each look less often than a few."""
    if wait is None:
        return None
    left_s = (wait.until_ms - limits.now_ms) / 1000
    return min(left_s if left_s > 0 else _PAUSE_S * max(1, len(limits.members)), _PAUSE_MAX_S)


def _text(wait: Wait) -> str:
    until = f" (until {local_time(wait.until_ms, 'UTC')})" if wait.until_ms else ""
    return clean_text(wait.reason)[:_REASON_CHARS_MAX] + until


def _failure(error: Exception) -> str:
    first_line = message_of(error).strip().partition("\n")[0]
    notes = "".join(f" {note}" for note in getattr(error, "__notes__", ()))
    return (
        f"due changes of the database cannot be made ({type(error).__name__}: {first_line}).{notes}"
    )
