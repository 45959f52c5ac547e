"""Checks and runs a due contraction, and asks the cluster again before an old column is dropped."""

from __future__ import annotations

from dataclasses import dataclass

import sqlalchemy as sa

from peerupgrade.adapters.threads import in_thread
from peerupgrade.core.raising.contractions import ContractionLimits, Wait
from peerupgrade.integrations.sql.columns.batches import cancellable_pause
from peerupgrade.integrations.sql.contractions import Contractions, about
from peerupgrade.integrations.sql.fence import Fence
from peerupgrade.integrations.sql.history import Revision
from peerupgrade.integrations.sql.labels import CONTRACT
from peerupgrade.integrations.sql.old_columns import OldColumns
from peerupgrade.integrations.sql.privileges import explaining_denials
from peerupgrade.runtime.life.late_contractions import read_contraction_limits
from peerupgrade.runtime.node import Node, internals_of
from peerupgrade.runtime.program.databases import Database


@dataclass(frozen=True, slots=True)
class Contractor:
    """Runs the contractions of one database from a node's event loop."""

    node: Node
    engine: sa.Engine
    contractions: Contractions
    database: Database

    async def attempt(
        self, revision: Revision, fence: Fence, limits: ContractionLimits | None
    ) -> Wait | None:
        """Run a contraction, or return why it waits. A standalone node has no `limits`."""
        wait = await in_thread(self.contractions.check, revision, fence, limits)
        try:
            with explaining_denials(self.engine.url):
                if wait is None and revision.phase == CONTRACT:
                    wait = await in_thread(self.contractions.run, revision, fence)
                elif wait is None:
                    wait = await self._drop_columns(revision, fence, limits)
        except Exception as error:
            error.add_note(f"That happened in the contraction {revision.id}.")
            raise
        return wait and about(revision, wait)

    async def _drop_columns(
        self, revision: Revision, fence: Fence, limits: ContractionLimits | None
    ) -> Wait | None:
        columns = OldColumns(
            self.engine, revision, fence, None if limits is None else limits.now_ms
        )
        with cancellable_pause() as pause:
            wait = await in_thread(columns.inspect, pause)
        if wait is None and limits is not None:
            # The comparison may have taken minutes, in which an operator may have set a hold.
            now = await self.limits()  # mutant: late hold
            wait = now.halt or await in_thread(self.contractions.check, revision, fence, now)
        return wait or await in_thread(columns.drop)

    async def limits(self) -> ContractionLimits:
        """Ask the store what the cluster allows now."""
        return await read_contraction_limits(internals_of(self.node).connected, self.database)
