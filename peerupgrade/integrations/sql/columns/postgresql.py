"""Changes a column on PostgreSQL, without locking its table for longer than a moment."""

from __future__ import annotations

import logging
import re
from collections.abc import Callable, Sequence
from functools import partial
from itertools import count
from typing import Any, TypeVar

import sqlalchemy as sa
from sqlalchemy.exc import DBAPIError

from peerupgrade.integrations.sql.columns.change import Column, Index, Statements, listed, quoted

log = logging.getLogger("alembic.runtime.migration")

_T = TypeVar("_T")

# This is below PostgreSQL's `deadlock_timeout`, so a deadlock ends our work, and not a request.
_LOCK_TIMEOUT = "300ms"
_ATTEMPTS = 100
_LOCK_NOT_AVAILABLE = "55P03"
_NAME_BYTES_MAX = 63
_COLUMN = """
    SELECT attnum, attnotnull, format_type(atttypid, atttypmod) || CASE
            WHEN attcollation = typcollation THEN ''
            ELSE ' COLLATE ' || attcollation::regcollation::text END AS type,
        (SELECT nspname::text FROM pg_namespace WHERE oid = relnamespace) AS schema,
        pg_get_expr(adbin, adrelid) AS default_sql,
        quote_literal(col_description(attrelid, attnum)) AS comment,
        CASE WHEN attgenerated <> '' OR attidentity <> '' THEN 'it is a generated column'
            WHEN attacl IS NOT NULL THEN 'it has privileges of its own'
            WHEN relkind <> 'r' OR relhassubclass OR attinhcount > 0
                THEN 'its table is partitioned, inherited or no ordinary table'
            WHEN row_security_active(attrelid) THEN 'row security hides rows of its table'
        END AS obstacle
    FROM pg_attribute JOIN pg_class ON pg_class.oid = attrelid
        JOIN pg_type ON pg_type.oid = atttypid
        LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    WHERE attrelid = to_regclass(:table) AND attname = :column AND NOT attisdropped"""
_PLAIN_INDEXES = """
    SELECT relname, indisunique, pg_constraint.oid IS NOT NULL AS is_constraint,
        coalesce(pg_constraint.oid, indexrelid) AS id, columns
    FROM pg_index JOIN pg_class ON pg_class.oid = indexrelid
        LEFT JOIN pg_constraint ON conindid = indexrelid AND contype = 'u',
        LATERAL (
            SELECT array_agg(attname::text ORDER BY place) AS columns,
                'USING btree (' || string_agg(quote_ident(attname), ', ' ORDER BY place) || ')'
                    AS tail
            FROM unnest(indkey) WITH ORDINALITY AS key(number, place)
                JOIN pg_attribute ON (attrelid, attnum) = (indrelid, number)
        ) AS plain
    WHERE indrelid = to_regclass(:table) AND :column = ANY(columns) AND indimmediate
        AND NOT (indisprimary OR indisexclusion OR indisreplident)
        AND right(pg_get_indexdef(indexrelid), length(tail)) = tail"""
# `goes_along` is true for an object that PostgreSQL drops with the column.
_DEPENDENTS = """
    SELECT objid, pg_describe_object(classid, objid, objsubid) AS name,
        bool_or(deptype = 'a') AS goes_along
    FROM pg_depend JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid)
    WHERE refclassid = 'pg_class'::regclass AND refobjid = to_regclass(:table) AND attname = :column
        AND objid NOT IN (
            SELECT oid FROM pg_attrdef WHERE (adrelid, adnum) = (attrelid, attnum)
            UNION SELECT oid FROM pg_constraint WHERE contype = 'n')
    GROUP BY 1, 2 ORDER BY 2"""
_TRIGGERS = """
    SELECT tgname, prosrc || ' ' || pg_get_triggerdef(pg_trigger.oid)
    FROM pg_trigger JOIN pg_proc ON pg_proc.oid = tgfoid
    WHERE tgrelid = to_regclass(:table) AND NOT tgisinternal AND tgname !~ '^zz_peerupgrade_'"""


class PostgreSQL(Statements):
    """The statements for PostgreSQL 13 and newer."""

    def _ask(self, query: str) -> Sequence[Any]:
        names = {"table": self.table, "column": self.change.old}
        return self.connection.execute(sa.text(query), names).all()

    def _exists(self, name: str) -> bool:
        query = sa.text("SELECT to_regclass(:name) IS NOT NULL")
        return bool(self.connection.scalar(query, {"name": self.qualified(name)}))

    def _alter(self, *actions: str) -> None:
        self.briefly(lambda: [self.run(f"ALTER TABLE {self.table} {one}") for one in actions])

    def describe(self) -> Column:
        """Return the old column, or raise `ConfigError` for something that would be lost."""
        change, found, indexes = self.change, self._ask(_COLUMN), self._ask(_PLAIN_INDEXES)
        if not found:
            raise change.refusal(
                "there is no such column", "check the names; a schema is given as schema="
            )
        column, carried = found[0], {index.id for index in indexes}
        if column.obstacle and change.new:
            raise change.refusal(column.obstacle)
        users = [
            dependent.name
            for dependent in self._ask(_DEPENDENTS)
            if dependent.objid not in carried and (change.new or not dependent.goes_along)
        ]
        word = re.compile(rf"\b{re.escape(change.old)}\b", re.IGNORECASE)
        users += [f"trigger {name}" for name, code in self._ask(_TRIGGERS) if word.search(code)]
        if users:
            raise change.refusal(f"it is used by {' and '.join(users)}")
        key = sa.inspect(self.connection).get_pk_constraint(change.table, column.schema)
        plain = (
            Index(index.relname, tuple(index.columns), index.indisunique, index.is_constraint)
            for index in indexes
        )
        return Column(
            column.type,
            column.attnotnull,
            column.default_sql,
            tuple(plain),
            tuple(key["constrained_columns"]),
            column.schema,
        )

    def briefly(self, work: Callable[[], _T]) -> _T:
        """Do some work as a whole, and give way to the application if it needs a lock."""
        begin, commit, rollback = (
            ("BEGIN ISOLATION LEVEL READ COMMITTED", "COMMIT", "ROLLBACK")
            if self.commits
            else ("SAVEPOINT peerupgrade", "RELEASE peerupgrade", "ROLLBACK TO peerupgrade")
        )
        for attempt in count(1):
            self.run(begin)
            try:
                usual = self.run("SHOW lock_timeout").scalar()
                self.run(f"SET LOCAL lock_timeout = '{_LOCK_TIMEOUT}'")
                result = work()
                self.run(f"SET LOCAL lock_timeout = '{usual}'")
                break
            except DBAPIError as error:
                if error.connection_invalidated:
                    raise
                self.run(rollback)
                code = getattr(error.orig, "sqlstate", None) or getattr(error.orig, "pgcode", None)
                if code != _LOCK_NOT_AVAILABLE or attempt == _ATTEMPTS:
                    raise
            if attempt % 10 == 1:
                log.info("Waiting for a long transaction that uses %s", self.change.table)
            self.run("SELECT pg_sleep(0.7)")
        self.run(commit)
        return result

    def expand(self) -> None:
        """Add the new column and the trigger."""
        change, table, old, new = self.change, self.table, self.old, self.new
        for index in change.new_indexes:
            if len(index.name.encode()) > _NAME_BYTES_MAX or self._exists(index.name):
                reason = f"the name {index.name} for a copy of its index is taken or too long"
                raise change.refusal(reason, "rename the index first")
        self._alter(f"ADD COLUMN {new} {change.type}")
        if comment := self._ask(_COLUMN)[0].comment:
            self.run(f"COMMENT ON COLUMN {table}.{new} IS {comment}")
        row = f"FROM (SELECT NEW.*) AS {quoted(change.table)}"
        # Values are compared as text, because some types have no equality, and others a loose one.
        self.run(f"""
            CREATE FUNCTION {self.qualified(self.trigger)}() RETURNS trigger
            LANGUAGE plpgsql SET search_path FROM CURRENT AS $peerupgrade$
            #variable_conflict use_column
            BEGIN
                IF NEW.{new}::text IS DISTINCT FROM OLD.{new}::text THEN
                    SELECT ({change.down}) INTO NEW.{old} {row};
                ELSIF TG_OP = 'INSERT' OR NEW.{old}::text IS DISTINCT FROM OLD.{old}::text THEN
                    SELECT ({change.up}) INTO NEW.{new} {row};
                END IF;
                RETURN NEW;
            END $peerupgrade$""")
        self.run(f"""
            CREATE TRIGGER {self.trigger} BEFORE INSERT OR UPDATE ON {table} FOR EACH ROW
            WHEN (current_setting('peerupgrade.fills', true) IS DISTINCT FROM '{self.trigger}')
            EXECUTE FUNCTION {self.qualified(self.trigger)}()""")

    def fill(self, update: Callable[[], int]) -> int:
        """Run one batch without the trigger, because `down` need not restore the old value."""

        def without_trigger() -> int:
            self.run(f"SET LOCAL peerupgrade.fills = '{self.trigger}'")
            rows = update()
            self.run("SET LOCAL peerupgrade.fills = ''")
            return rows

        return self.briefly(without_trigger)

    def as_stored(self, value: str, _type: str) -> str:
        """Return an expression for a value as a column of some type would keep it."""
        return f"CAST(({value}) AS {_type.partition(' COLLATE ')[0]})"

    def finish(self) -> None:
        """Give the filled column its constraints and indexes."""
        if self.change.before.is_required:
            # With a valid check, SET NOT NULL need not scan the table while it is locked.
            check = f"CONSTRAINT {self.trigger}"
            drop = f"DROP CONSTRAINT IF EXISTS {self.trigger}"
            self._alter(drop, f"ADD {check} CHECK ({self.new} IS NOT NULL) NOT VALID")
            self.run(f"ALTER TABLE {self.table} VALIDATE {check}")
            self._alter(f"ALTER {self.new} SET NOT NULL", drop)
        how = "CONCURRENTLY" if self.commits else ""
        for index in self.change.new_indexes:
            name, unique = quoted(index.name), "UNIQUE" if index.is_unique else ""
            if self._exists(index.name):  # an interrupted attempt may have left it invalid
                self._alter(f"DROP CONSTRAINT IF EXISTS {name}")
                self.run(f"DROP INDEX {how} IF EXISTS {self.qualified(index.name)}")
            log.info("Building the index %s", index.name)
            self.run(
                f"CREATE {unique} INDEX {how} {name} ON {self.table} ({listed(index.columns)})"
            )
            if index.is_constraint:
                self._alter(f"ADD CONSTRAINT {name} UNIQUE USING INDEX {name}")
        self.run(f"ANALYZE {self.table} ({self.new})")

    def set_old_default(self, default: str | None) -> None:
        """Change the default of the old column."""
        self._alter(f"ALTER {self.old} {f'SET DEFAULT {default}' if default else 'DROP DEFAULT'}")

    def contract(self) -> None:
        """Drop the trigger and the old column."""
        self._drop(self.old)
        # Until now, the trigger has known an insert of the old release by the missing value.
        if self.change.new and self.change.default is not None:
            self.run(f"ALTER TABLE {self.table} ALTER {self.new} SET DEFAULT {self.change.default}")

    def undo(self) -> None:
        """Drop the trigger and the new column."""
        self.briefly(partial(self._drop, self.new))

    def _drop(self, column: str) -> None:
        self.run(f"DROP FUNCTION IF EXISTS {self.qualified(self.trigger)}() CASCADE")
        self.run(f"ALTER TABLE {self.table} DROP COLUMN {column}")
