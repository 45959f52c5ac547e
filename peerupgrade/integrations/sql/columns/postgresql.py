"""Changes a column on PostgreSQL, without locking its table for longer than a moment."""

from __future__ import annotations

import logging
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import TypeVar

import sqlalchemy as sa
from sqlalchemy.exc import DBAPIError

from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql import table_locks
from peerupgrade.integrations.sql.columns.change import ForeignKey, Index
from peerupgrade.integrations.sql.columns.postgresql_catalog import PostgreSQLCatalog, uncollated
from peerupgrade.integrations.sql.columns.postgresql_trigger import FILLS, SyncTrigger, differs
from peerupgrade.integrations.sql.columns.statements import Statements, listed, quoted
from peerupgrade.integrations.sql.lock import OF_NODE
from peerupgrade.integrations.sql.sqlstates import (
    CANCELLED,
    INSUFFICIENT_PRIVILEGE,
    LOCKED,
    first_line,
    sqlstate,
)
from peerupgrade.integrations.sql.transactions import set_settings, settings

log = logging.getLogger("alembic.runtime.migration")

_T = TypeVar("_T")

_NAME_BYTES_MAX = 63
_STATEMENT_TIMEOUT = "900ms"  # for a statement that the application may have to wait for
# The triggers and rules that an update of the column would fire. In `tgtype`, 16 means UPDATE.
_ON_UPDATE = """
    SELECT 'TRIGGER ' || quote_ident(tgname) AS name, tgenabled::text AS mode
    FROM pg_trigger JOIN pg_attribute ON attrelid = tgrelid AND attname = :column
    WHERE tgrelid = to_regclass(:table) AND NOT tgisinternal AND tgname !~ '^zz_peerupgrade_'
        AND tgenabled <> 'D' AND tgtype & 16 > 0 AND (tgattr = '' OR attnum = ANY(tgattr))
    UNION ALL SELECT 'RULE ' || quote_ident(rulename), ev_enabled::text FROM pg_rewrite
    WHERE ev_class = to_regclass(:table) AND ev_type = '2' AND ev_enabled <> 'D'"""
_ENABLE = {"O": "ENABLE", "A": "ENABLE ALWAYS", "R": "ENABLE REPLICA"}
_CHECKED_BY_TRIGGER = """
    SELECT 1 FROM pg_constraint JOIN pg_attribute ON attrelid = conrelid AND attnum = ANY(conkey)
    WHERE conrelid = to_regclass(:table) AND attname = :column
        AND (contype = 'f' OR condeferrable)"""
_IS_PARTITIONED = "SELECT 1 FROM pg_partitioned_table WHERE partrelid = to_regclass(:table)"
_ON_DELETE = re.compile(r"( ON DELETE [A-Z ]+?)?(?P<rest>( DEFERRABLE.*)?( NOT VALID)?)$")


class PostgreSQL(Statements):
    """The statements for PostgreSQL 13 and newer."""

    @cached_property
    def catalog(self) -> PostgreSQLCatalog:
        return PostgreSQLCatalog(self.connection, self.change)

    @cached_property
    def _sync(self) -> SyncTrigger:
        return SyncTrigger(self.connection, self.change)

    def _exists(self, name: str) -> bool:
        query = sa.text("SELECT to_regclass(:name) IS NOT NULL")
        return bool(self.connection.scalar(query, {"name": self.qualified(name)}))

    def _alter(self, *actions: str) -> None:
        def alter() -> None:
            self.lock()
            for action in actions:
                self.run(f"ALTER TABLE {self.table} {action}")

        self.briefly(alter)

    @contextmanager
    def _set(self, **values: str) -> Iterator[None]:
        """Change settings within a transaction. After an error, its rollback restores them."""
        usual = {} if self.commits else settings(self.connection, values)
        set_settings(self.connection, values)
        yield
        set_settings(self.connection, usual)

    def is_null(self, value: str) -> str:
        """Return the condition that a value is NULL. IS NULL would test a composite's fields."""
        return f"(({value}) IS NOT DISTINCT FROM NULL)"

    def as_stored(self, value: str, type_: str) -> str:
        return f"CAST(({value}) AS {uncollated(type_)})"

    def is_same(self, column: str, stored: str) -> str:
        """Compare exactly, except for trailing zeros of numbers and the layout of JSON."""
        is_equal = f"to_jsonb({column}) IS NOT DISTINCT FROM to_jsonb({stored})"
        return f"CASE WHEN {differs(column, stored)} THEN {is_equal} ELSE true END"

    def briefly(self, work: Callable[[], _T]) -> _T:
        return table_locks.briefly(self.connection, work)

    def lock(self) -> None:
        """Lock the table, and the parents of its foreign keys, which the drop changes as well."""
        for table in (self.table, *(key.parent for key in self.change.before.foreign_keys)):
            table_locks.lock(self.connection, table)

    def read(self, query: Callable[[], _T]) -> _T:
        """Run a query with the settings of the trigger."""

        def read() -> _T:
            with self.catalog.rolled_back():
                # A policy must cause an error, and not hide rows.
                set_settings(self.connection, {**self._sync.settings, "row_security": "off"})
                return query()

        return self.briefly(read)

    def expand(self) -> None:
        change = self.change
        for index in change.new_indexes:
            if len(index.name.encode()) > _NAME_BYTES_MAX or self._exists(index.name):
                reason = f"the name {index.name} for a copy of its index is taken or too long"
                raise change.refusal(reason, "rename the index first")
        # The trigger recognises an insert of the old release by the NULL in the new column. So the
        # default of a domain must not fill that column.
        empty = "DEFAULT NULL" if self.catalog.has_default(change.type) else ""
        self.lock()
        try:
            with self._set(statement_timeout=_STATEMENT_TIMEOUT):
                self.run(f"ALTER TABLE {self.table} ADD COLUMN {self.new} {change.type} {empty}")
        except DBAPIError as error:
            if sqlstate(error) != CANCELLED:
                raise
            raise change.refusal(
                f"adding a column of the type {change.type} locks the table for too long",
                "if it is a domain with a check, which rewrites the table, give its base type",
            ) from None
        if comment := self.catalog.column(change.old).comment:
            self.run(f"COMMENT ON COLUMN {self.table}.{self.new} IS {comment}")
        self._sync.install(self._sync.body(is_filled=False))

    def release(self) -> None:
        """Set the default, and keep foreign keys from blocking a parent's deletion."""
        change = self.change
        if change.default is not None:
            self._alter(f"ALTER {self.old} SET DEFAULT {change.default}")
        for key in change.before.foreign_keys:
            self._alter(f"DROP CONSTRAINT {quoted(key.name)}")
            if not (change.has_value or key.is_composite or self.catalog.ask(_IS_PARTITIONED)):
                sets_null = _ON_DELETE.sub(r" ON DELETE SET NULL\g<rest>", key.definition, 1)
                self._add_foreign_key(key, sets_null)

    def _add_foreign_key(self, key: ForeignKey, definition: str) -> None:
        # Checking the rows would keep both tables locked, but partitioned ones insist on it.
        unchecked = "" if self.catalog.ask(_IS_PARTITIONED) else "NOT VALID"
        self._alter(f"ADD CONSTRAINT {quoted(key.name)} {definition} {unchecked}")

    def fill(self, update: Callable[[], int], *, is_limited: bool) -> int:
        """Run one batch without our trigger, because `down` need not restore the old value."""
        limit = {"statement_timeout": _STATEMENT_TIMEOUT} if is_limited and self.commits else {}

        def quietly() -> int:
            with self._without_application_triggers(), self._set(**self._sync.settings, **limit):
                self.run(f"SET LOCAL {FILLS} = '{self.trigger}'")
                rows = update()
                self.run(f"SET LOCAL {FILLS} = ''")
            return rows

        try:
            return self.briefly(quietly)
        except DBAPIError as error:
            if limit and sqlstate(error) == CANCELLED:
                raise TimeoutError from error
            raise

    @contextmanager
    def _without_application_triggers(self) -> Iterator[None]:
        """Turn the application's triggers off in this transaction, unseen by all others."""
        found = self.catalog.ask(_ON_UPDATE, self.change.new)
        if not found:
            yield
        elif all(mode == "O" for _, mode in found) and self._may_act_as_replica:
            with self._set(session_replication_role="replica"):
                yield
        else:  # the table's owner may disable triggers, but writers wait for each batch
            table_locks.lock(self.connection, self.table, table_locks.WRITES)
            for name, _ in found:
                self.run(f"ALTER TABLE {self.table} DISABLE {name}")
            if self.commits:  # a table with pending checks cannot be altered
                self.run("SET CONSTRAINTS ALL IMMEDIATE")
            yield
            for name, mode in found:
                self.run(f"ALTER TABLE {self.table} {_ENABLE[mode]} {name}")

    @cached_property
    def _may_act_as_replica(self) -> bool:
        """Whether `session_replication_role` may be used to turn the triggers off.

        That needs a privilege. It also turns off foreign keys and deferrable constraints, so the
        new column must have none.
        """
        try:
            with self.catalog.rolled_back():
                self.run("SET LOCAL session_replication_role = replica")
        except DBAPIError as error:
            if sqlstate(error) != INSUFFICIENT_PRIVILEGE:
                raise
            return False
        return not self.catalog.ask(_CHECKED_BY_TRIGGER, self.change.new)

    def build(self, indexes: Iterable[Index]) -> None:
        """Build indexes, also after an interrupted attempt, which may have left one invalid."""
        for index in indexes:
            name, unique = quoted(index.name), "UNIQUE" if index.is_unique else ""
            with self._explaining_timeouts(f"the index {index.name} was not built"):
                self._drop_index(index)
                log.info("Building the index %s", index.name)
                self.run(
                    f"CREATE {unique} INDEX {self._concurrently} {name} ON {self.table}"
                    f" ({listed(index.columns)})"
                )
            if index.is_constraint:
                self._alter(f"ADD CONSTRAINT {name} UNIQUE USING INDEX {name}")

    @contextmanager
    def _explaining_timeouts(self, failure: str) -> Iterator[None]:
        """Explain that the connection's own time limit has ended a long, harmless statement."""
        try:
            yield
        except DBAPIError as error:
            if sqlstate(error) not in (CANCELLED, *LOCKED):
                raise
            setting = "statement_timeout" if sqlstate(error) == CANCELLED else "lock_timeout"
            hint = f"end long transactions, or raise {setting} for this connection, and try again"
            # A node recognises the driver's error and tries again, so the error keeps its type.
            if self.connection.info.get(OF_NODE):
                error.add_note(f"So {failure}: {hint}.")
                raise
            raise ConfigError(
                f"{failure} ({first_line(error)}), but the running release keeps working", hint=hint
            ) from None

    @property
    def _concurrently(self) -> str:
        return "CONCURRENTLY" if self.commits and not self.catalog.ask(_IS_PARTITIONED) else ""

    def _drop_index(self, index: Index) -> None:
        if self._exists(index.name):
            self._alter(f"DROP CONSTRAINT IF EXISTS {quoted(index.name)}")
            self.run(f"DROP INDEX {self._concurrently} IF EXISTS {self.qualified(index.name)}")

    def finish(self) -> None:
        check, drop = f"CONSTRAINT {self.trigger}", f"DROP CONSTRAINT IF EXISTS {self.trigger}"
        try:
            self.build(self.change.new_indexes)
            if self.change.before.is_required:
                # With a valid check, SET NOT NULL need not scan the table while it is locked.
                self._alter(drop, f"ADD {check} CHECK ({self.new} IS DISTINCT FROM NULL) NOT VALID")
                with self._explaining_timeouts(f"{self.change.new_name} was not made NOT NULL"):
                    self.run(f"ALTER TABLE {self.table} VALIDATE {check}")
                self._alter(f"ALTER {self.new} SET NOT NULL", drop)
        except sa.exc.IntegrityError:
            # Even an invalid index or check refuses writes, so the failed ones are removed.
            if self.commits:
                self._alter(drop)
                for index in self.change.new_indexes:
                    self._drop_index(index)
            raise
        self._replace_function(self._sync.body(is_filled=True))
        with self._explaining_timeouts(f"{self.change.new_name} was not analyzed"):
            self.run(f"ANALYZE {self.table} ({self.new})")

    def seal(self, is_kept: str) -> bool:
        self._replace_function(self._sync.body(is_filled=True, is_kept=is_kept))
        return True

    def _replace_function(self, body: str) -> None:
        def replace() -> None:
            # This also waits for the transactions that have written with the previous code.
            table_locks.lock(self.connection, self.table, table_locks.WRITES)
            with self._set(**self._sync.settings):
                self._sync.install(body)

        if not self._sync.has(body):
            self.briefly(replace)

    def contract(self) -> None:
        """Drop the trigger and the old column, and give the new one its default."""
        change = self.change
        with self._set(**self._sync.settings):
            self._drop(self.old)
            if change.new and change.default is not None:
                self._alter(f"ALTER {self.new} SET DEFAULT {change.default}")
            elif (rules := self.catalog.rules(change.new)) and not rules[1]:
                self._alter(f"ALTER {self.new} DROP DEFAULT")  # the domain's default applies again

    def undo(self) -> None:
        if self.change.new:
            self._drop(self.new)
            return
        if self.change.default is not None:
            default = self.change.before.default
            self._alter(
                f"ALTER {self.old} {f'SET DEFAULT {default}' if default else 'DROP DEFAULT'}"
            )
        for key in self.change.before.foreign_keys:
            self._alter(f"DROP CONSTRAINT IF EXISTS {quoted(key.name)}")
            self._add_foreign_key(key, key.definition)

    def _drop(self, column: str) -> None:
        self.lock()
        self.run(f"DROP FUNCTION IF EXISTS {self._sync.function} CASCADE")
        self.run(f"ALTER TABLE {self.table} DROP COLUMN {column}")
