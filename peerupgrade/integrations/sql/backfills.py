"""Runs the functions of `Schema.backfill` in paced batches, with their progress in the database."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Any, TypeAlias

import sqlalchemy as sa

from peerupgrade.adapters.threads import in_thread
from peerupgrade.core.data.pace import Pace
from peerupgrade.core.model.versions import Version
from peerupgrade.integrations.sql import backfill_record, ledger
from peerupgrade.integrations.sql.fence import Fence
from peerupgrade.integrations.sql.history import History, State
from peerupgrade.integrations.sql.labels import CONTRACT, EXPAND
from peerupgrade.integrations.sql.ledger import COMPLETE, NOTES, Filling, Note
from peerupgrade.integrations.sql.models import mapped_columns
from peerupgrade.integrations.sql.pooler import create_engine
from peerupgrade.runtime.collections.latency import LatencyMeter
from peerupgrade.runtime.collections.types import decode_json, encode_json
from peerupgrade.runtime.program.hook_callbacks import StepContext

_log = logging.getLogger("peerupgrade")

# Gets a connection, the last key of the previous batch (None at first) and the number of rows;
# returns the last key of this batch, or None if nothing was left.
Backfill: TypeAlias = Callable[[sa.Connection, Any, int], Any]

_REPORT_S = 10.0


@dataclass(frozen=True, slots=True)
class Registered:
    """A backfill with the arguments of `Schema.backfill`."""

    history: History
    version: Version
    name: str
    fill: Backfill
    before_serving: bool | None

    @property
    def release(self) -> str:
        """The version as its revisions spell it, under which the database knows it."""
        return next((one.release for one in self.history.of(self.version)), str(self.version))

    def is_over(self, state: State) -> bool:
        """Return True if the backfill is complete, or the columns that it reads are gone."""
        is_complete = backfill_record.is_complete(state.ledger, self.release, self.name)
        return is_complete or any(map(state.has_contracted, self.history.of(self.version)))

    def is_unrecorded(self, state: State) -> bool:
        """Return True if only the store can know of the backfill, as with an older peerupgrade."""
        return state.ledger.get(Note.RELEASE, self.release) is None

    def may_be_needed(self, state: State) -> bool:
        """Return True if the database has the backfill's columns, and they may be unfilled."""
        filling = state.ledger.get(Note.RELEASE, self.release)
        revisions = self.history.of(self.version)
        if self.is_over(state) or filling == Filling.NEEDLESS or not state.applied:
            return False
        if any(one.phase == EXPAND and state.lacks(one) for one in revisions):
            return False
        return bool(filling or self.before_serving) or any(map(state.owes, revisions))

    def is_in_doubt(
        self, state: State, registered: Collection[Registered], *, is_active: bool
    ) -> bool:
        """Return True if the backfill may have run already, and its columns may be in use."""
        known, release = state.ledger, self.release
        if answer := known.get(Note.QUESTION, release, self.name):
            return answer != backfill_record.RUN
        # A master with an older peerupgrade may have run the backfill without leaving a note here.
        # mutant: backfill gap
        if is_active and backfill_record.has_gap(known, release, self.name, state.masters):
            return True
        begun = known.named(Note.BACKFILL, release).keys()
        if self.name in begun:
            return False
        # The release's backfills were complete, so this one was added or renamed afterwards.
        if known.get(Note.RELEASE, release) == Filling.DONE:  # mutant: backfill late
            return True
        has_expansion = any(
            one.phase == EXPAND and not one.contracts for one in self.history.of(self.version)
        )
        # An older peerupgrade has applied the expansion, so only the store knew of its backfills.
        if is_active and has_expansion and self.is_unrecorded(state):  # mutant: backfill unrecorded
            return True
        former_names = begun - {one.name for one in registered if one.version == self.version}
        # A recorded backfill that is no longer registered may be this one, under its former name.
        return bool(former_names) and (is_active or self.is_ungated())  # mutant: backfill renamed

    def is_ungated(self) -> bool:
        """Return True if this release uses the new columns whatever the acting version is.

        If `before_serving` is not given, the answer is inferred from the models: they map a new
        column, and none of the old ones. The expansion must also have a trigger. Without one, an
        early backfill would be useless, because the old release's writes would make its results
        outdated.
        """
        if self.before_serving is not None:
            return self.before_serving
        revisions = self.history.of(self.version)
        expansions = [one.footprint for one in revisions if one.phase == EXPAND]
        new = {name for expansion in expansions for name in expansion.added}
        old = {name for one in revisions if one.phase == CONTRACT for name in one.footprint.lost}
        if not old or not any(expansion.has_trigger for expansion in expansions):
            return False
        mapped = [column.name for column in mapped_columns(self.history.modules)]
        return any(name in new for name in mapped) and not any(name.is_in(old) for name in mapped)

    async def run(
        self,
        url: sa.URL,
        fence: Fence,
        pace: Pace,
        latency: LatencyMeter,
        hook: StepContext | None = None,
        first: Any = None,
    ) -> None:
        """Run the remaining batches. `first` is where to begin if the database has no progress."""
        engine, reported_s = create_engine(url, pool_size=1), time.perf_counter()
        latency.set_baseline()
        try:
            while True:
                rows, began_s = pace.batch_documents, time.perf_counter()
                last = await in_thread(self._batch, engine, fence, first, rows)
                if last is None:
                    return
                if hook is not None:
                    await hook.save(last)
                elif began_s > reported_s + _REPORT_S:
                    _log.warning("The backfill %s has reached the key %s.", self.name, last)
                    reported_s = began_s
                took_s = time.perf_counter() - began_s
                await asyncio.sleep(pace.pause_s(rows, took_s, latency.take()))
        finally:
            engine.dispose()

    def _batch(self, engine: sa.Engine, fence: Fence, first: Any, rows: int) -> Any:
        own = {"kind": Note.BACKFILL.value, "subject": self.release, "name": self.name}
        with engine.connect() as connection:
            # The fence's lock makes several nodes take turns, so that none repeats a batch.
            fence.enter(connection)
            saved = connection.scalar(sa.select(NOTES.c.value).filter_by(**own))
            if saved == COMPLETE:
                return None
            last = self.fill(connection, first if saved is None else decode_json(saved), rows)
            progress = COMPLETE if last is None else encode_json(last)
            ledger.write(connection, Note.BACKFILL, self.release, progress, self.name)
            masters = ledger.masters(connection)
            backfill_record.note_masters(connection, self.release, masters, self.name)
            connection.commit()
            return last
