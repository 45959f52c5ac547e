"""Changes a column on SQLite.

Theory of operation: SQLite's triggers cannot change a row before it is checked, so neither column
can be NOT NULL while both exist. The triggers enforce NOT NULL instead. SQLite also cannot alter a
column. Copying the table would lose its triggers and fire the actions of foreign keys, so the
stored definition is edited, as the manual of ALTER TABLE describes for NOT NULL and defaults.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, TypeVar

import sqlalchemy as sa

from peerupgrade.integrations.sql.columns.change import Index
from peerupgrade.integrations.sql.columns.sqlite_catalog import SQLiteCatalog, definition_parts
from peerupgrade.integrations.sql.columns.statements import Statements, listed, quoted
from peerupgrade.integrations.sql.ledger import NOTES

_T = TypeVar("_T")

_ALL_TRIGGERS = """
    SELECT name, sql FROM sqlite_master
    WHERE type = 'trigger' AND tbl_name = :table COLLATE NOCASE ORDER BY rowid"""
_TRIGGERS = ("insert", "old", "new")


class SQLite(Statements):
    """The statements for SQLite 3.35 and newer."""

    @property
    def catalog(self) -> SQLiteCatalog:
        return SQLiteCatalog(self.connection, self.change)

    def is_null(self, value: str) -> str:
        return f"(({value}) IS NULL)"

    def as_stored(self, value: str, type_: str) -> str:
        """Take the affinity off a value, so that a comparison applies that of the column."""
        return f"+({value})"

    def is_same(self, column: str, stored: str) -> str:
        return f"({column} IS {stored} COLLATE BINARY)"

    def lock(self) -> None:
        """Take the database's write lock, with a DELETE that matches no row."""
        self.run(f"DELETE FROM {NOTES.name} WHERE 0")

    def read(self, query: Callable[[], _T]) -> _T:
        return query()

    def briefly(self, work: Callable[[], _T]) -> _T:
        self.run("SAVEPOINT peerupgrade")
        try:
            # A transaction that has read first cannot wait for the lock to write.
            self.lock()
            return work()
        except BaseException:
            self.run("ROLLBACK TO peerupgrade")
            raise
        finally:
            self.run("RELEASE peerupgrade")

    def _redefine(self, name: str, *, is_required: bool, default: str | None) -> None:
        column = next(column for column in self.catalog.columns() if column.name == name)
        if (bool(column.notnull), column.dflt_value) == (is_required, default):
            return
        clauses = " NOT NULL" * is_required + (f" DEFAULT ({default})" if default else "")
        definition = f" {quoted(name)} {column.type}{clauses}"
        sql = self.catalog.definition()
        part = definition_parts(sql)[column.cid]
        sql = sql[: part.start] + definition + sql[part.stop :]
        # A mistake would make the database unreadable, so SQLite first checks the new clauses.
        self.run(f"EXPLAIN CREATE TABLE {self.trigger} ({definition})").all()
        version = self.run("PRAGMA schema_version").scalar_one()
        self.run("PRAGMA writable_schema = ON")
        try:
            edit = "UPDATE sqlite_master SET sql = :new WHERE sql = :old"
            self.connection.execute(sa.text(edit), {"new": sql, "old": self.catalog.definition()})
            self.run(f"PRAGMA schema_version = {version + 1}")
        finally:
            self.run("PRAGMA writable_schema = RESET")

    def expand(self) -> None:
        self._redefine(self.change.old, is_required=False, default=self.change.before.default)
        self.run(f"ALTER TABLE {self.table} ADD COLUMN {self.new} {self.change.type}")
        self.restore_triggers()

    def restore_triggers(self) -> None:
        """Create the triggers, unless they exist. `batch_alter_table` loses them."""
        if not any(one.name.startswith(self.trigger) for one in self._triggers()):
            self.briefly(lambda: self._create_triggers(is_filled=self.change.is_filled))

    def _triggers(self) -> Sequence[Any]:
        return self.connection.execute(sa.text(_ALL_TRIGGERS), {"table": self.change.table}).all()

    @contextmanager
    def _without_triggers(self) -> Iterator[None]:
        """Remove all triggers of the table for a moment. After an error, the caller rolls back."""
        triggers = self._triggers()
        for trigger in triggers:
            self.run(f"DROP TRIGGER {quoted(trigger.name)}")
        yield
        for trigger in triggers:
            self.connection.exec_driver_sql(trigger.sql)

    def _create_triggers(self, *, is_filled: bool) -> None:
        change, before, table = self.change, self.change.before, self.table
        old, new, up, down = self.old, self.new, f"({change.up})", f"({change.down})"
        row = " AND ".join(f"{quoted(name)} = NEW.{quoted(name)}" for name in before.key)
        # Each trigger's update fires the other trigger, which must then find nothing to do.
        set_new = f"UPDATE {table} SET {new} = {up} WHERE {row}"
        set_old = f"UPDATE {table} SET {old} = {down} WHERE {row} AND {new} IS NOT {up}"
        by_old_release = f"({new} IS NULL OR {old} IS NOT ({before.default or 'NULL'}))"
        message = f"NOT NULL constraint failed: {change.table}.{change.new}".replace("'", "''")
        # Until a release reads the new column, a NULL from `up` should fail the fill, and not a
        # request.
        required = new if is_filled else old
        check = f"SELECT RAISE(ABORT, '{message}') FROM {table} WHERE {row} AND {required} IS NULL;"
        bodies = (
            f"INSERT ON {table} BEGIN {set_new} AND {by_old_release}; {set_old};",
            f"UPDATE OF {old} ON {table} WHEN NEW.{old} IS NOT OLD.{old}"
            f" BEGIN {set_new} AND {old} IS NOT {down};",
            f"UPDATE OF {new} ON {table} WHEN NEW.{new} IS NOT OLD.{new} BEGIN {set_old};",
        )
        end = f"{check} END" if before.is_required else "END"
        # SQLite runs the oldest trigger last. The application's triggers, such as those of a
        # full-text index, must see a write before they see the update that our triggers add. So
        # they are created again after ours.
        with self._without_triggers():
            for name, body in zip(_TRIGGERS, bodies, strict=True):
                self.run(f"CREATE TRIGGER {self.trigger}_{name} AFTER {body} {end}")

    def fill(self, update: Callable[[], int], *, is_limited: bool) -> int:
        """Run one batch. Triggers cannot be turned off, so its transaction removes them briefly."""

        def quietly() -> int:
            with self._without_triggers():
                return update()

        return self.briefly(quietly)

    def build(self, indexes: Iterable[Index]) -> None:
        """Build indexes, unless they exist."""
        for index in indexes:
            kind, columns = "UNIQUE INDEX" if index.is_unique else "INDEX", listed(index.columns)
            self.run(
                f"CREATE {kind} IF NOT EXISTS {quoted(index.name)} ON {self.table} ({columns})"
            )

    def finish(self) -> None:
        """Give the filled column its default and its indexes."""

        def finish() -> None:
            self.build(self.change.new_indexes)
            self._drop_triggers()
            self._create_triggers(is_filled=True)
            # RETURNING does not see what a trigger writes, and an ORM learns a default in that way.
            self._redefine(self.change.new, is_required=False, default=self.change.default)

        self.briefly(finish)

    def seal(self, is_kept: str) -> bool:
        """Return False. SQLite needs no seal, because the drop compares the rows under its lock."""
        return False

    def release(self) -> None:
        """Set the default of a column that is going to be removed."""
        if self.change.default is not None:
            self._set_old_default(self.change.default)

    def _set_old_default(self, default: str | None) -> None:
        self._redefine(self.change.old, is_required=self.change.before.is_required, default=default)

    def contract(self) -> None:
        change = self.change
        self._drop(self.old, list(self.catalog.plain_indexes()))
        if change.new:
            self._redefine(
                change.new, is_required=change.before.is_required, default=change.default
            )

    def undo(self) -> None:
        if self.change.new:
            self._drop(self.new, self.change.new_indexes)
        self._set_old_default(self.change.before.default)

    def _drop_triggers(self) -> None:
        for name in _TRIGGERS:
            self.run(f"DROP TRIGGER IF EXISTS {self.trigger}_{name}")

    def _drop(self, column: str, indexes: Iterable[Index]) -> None:
        self._drop_triggers()
        for index in indexes:
            self.run(f"DROP INDEX IF EXISTS {quoted(index.name)}")
        self.run(f"ALTER TABLE {self.table} DROP COLUMN {column}")
