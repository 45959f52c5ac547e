"""Runs the contraction of `replace_column` and `remove_column`. Everything here blocks its thread.

Theory of operation: every member tries a waiting contraction every few seconds, but comparing a
table is expensive. So a member notes in the database that it has begun an inspection, and later
what it has found. Until that note expires, the other members report this finding instead of
comparing again. A note can only delay the drop, and never allow it. The member that drops a column
has always compared it itself.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from peerupgrade.core.raising.contractions import Wait
from peerupgrade.integrations.sql import ledger
from peerupgrade.integrations.sql.columns import dropping, work
from peerupgrade.integrations.sql.columns.batches import Pause
from peerupgrade.integrations.sql.columns.change import ColumnChange, changes_of
from peerupgrade.integrations.sql.columns.statements import Statements
from peerupgrade.integrations.sql.columns.waivers import Waivers
from peerupgrade.integrations.sql.contractions import fenced, note_contracted
from peerupgrade.integrations.sql.fence import Fence
from peerupgrade.integrations.sql.history import Revision
from peerupgrade.integrations.sql.ledger import Ledger, Note
from peerupgrade.integrations.sql.sqlstates import LOCKED, sqlstate
from peerupgrade.integrations.sql.table_locks import oldest_user

_INSPECTION_MS = 60_000  # after this time, the inspecting member may have died
_REST_FACTOR = 20  # a finding stays valid for this multiple of its comparison's duration
_REST_MIN_S, _REST_MAX_S = 5.0, 600.0


class OldColumns:
    """One attempt to drop the old columns of a revision. A standalone node has no `now_ms`."""

    def __init__(
        self, engine: sa.Engine, revision: Revision, fence: Fence, now_ms: int | None
    ) -> None:
        self._engine, self._revision, self._fence, self._now_ms = engine, revision, fence, now_ms
        self._waivers, self._began_s = Waivers.of(revision.script), time.monotonic()
        self._changes: list[ColumnChange] = []
        self._comparing_s = 0.0

    def inspect(self, pause: Pause) -> Wait | None:
        """Look at the catalog and at all rows, and return why the columns must stay."""
        with self._engine.begin() as connection:
            self._fence.enter(connection)
            self._changes = self._due(connection)
            if self._changes and self._now_ms is not None:
                noted = Ledger.read(connection).get(Note.FINDING, self._revision.id)
                last = (
                    msgspec.json.decode(noted, type=Wait)
                    if noted
                    else Wait("its columns are being compared")
                )
                if last.until_ms > self._now_ms:
                    return replace(last, until_ms=0)
                self._note(connection, last, _INSPECTION_MS)
        return self._run_and_note(partial(self._inspect, pause))

    def _inspect(self, pause: Pause) -> None:
        for change in self._changes:
            self._transaction(change, partial(dropping.check_dependents, waivers=self._waivers))
        for change in self._changes:
            if change.new:
                # Without the seal, a write could spoil a row after it has been compared.
                # mutant: seal
                self._transaction(change, partial(dropping.seal, waivers=self._waivers))
                with self._engine.connect() as connection:
                    connection.execution_options(isolation_level="AUTOCOMMIT")
                    sql = work.statements(connection, change, commits=True)
                    self._compare(sql, pause)

    def _compare(self, sql: Statements, pause: Pause) -> None:
        began_s = time.monotonic()
        try:
            dropping.check_values(sql, self._waivers, pause)
        finally:
            self._comparing_s += time.monotonic() - began_s

    def drop(self) -> Wait | None:
        """Drop the inspected columns, each in its own transaction, to lock one table at a time."""
        return self._run_and_note(self._drop_all)

    def _drop_all(self) -> None:
        for change in self._changes:
            self._transaction(change, self._drop)

    def _drop(self, sql: Statements) -> None:
        dropping.drop_checked(sql, self._revision.id, self._waivers)
        if not self._due(sql.connection):
            note_contracted(sql.connection, self._revision)

    def _due(self, connection: sa.Connection) -> list[ColumnChange]:
        known = Ledger.read(connection)
        return changes_of(known, self._revision.id) if known.is_due(self._revision.id) else []

    def _transaction(self, change: ColumnChange, step: Callable[[Statements], object]) -> None:
        with self._engine.connect() as connection:
            sql = work.statements(connection, change)
            try:
                with connection.begin():
                    fenced(
                        connection,
                        self._fence,
                        lambda: change in self._due(connection) and step(sql),
                    )
            except sa.exc.DBAPIError as error:
                if sqlstate(error) not in LOCKED:
                    raise
                pid = oldest_user(connection, sql.table)
                who = "" if pid is None else f" (process {pid})"
                raise dropping.StillNeededError(
                    f"long transactions keep using {change.table}{who}. End them, or wait"
                ) from None

    def _run_and_note(self, action: Callable[[], None]) -> Wait | None:
        """Run an inspection or a drop, and note any reason why the columns must stay."""
        found = None
        try:
            action()
        except dropping.StillNeededError as error:
            found = Wait(str(error), needs_operator=True)
        finally:
            rest_s = min(_REST_MIN_S + _REST_FACTOR * self._comparing_s, _REST_MAX_S)
            lasts_ms = round((time.monotonic() - self._began_s + rest_s) * 1000)
            with suppress(sa.exc.SQLAlchemyError), self._engine.begin() as connection:
                self._note(connection, found, lasts_ms)
        return found

    def _note(self, connection: sa.Connection, found: Wait | None, lasts_ms: int) -> None:
        if found is None or self._now_ms is None:
            ledger.erase(connection, self._revision.id, Note.FINDING)
        else:
            value = msgspec.json.encode(replace(found, until_ms=self._now_ms + lasts_ms))
            ledger.write(connection, Note.FINDING, self._revision.id, value.decode())
