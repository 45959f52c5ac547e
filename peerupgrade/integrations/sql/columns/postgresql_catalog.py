"""Finds out what a column of PostgreSQL has, and what needs it.

`pg_depend` lists indexes, constraints and views, but knows nothing about the bodies of functions.
Those are searched for the names of the table and the column, which may find too much, and misses
names that a function puts together.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

import sqlalchemy as sa
from sqlalchemy.exc import DBAPIError, IntegrityError

from peerupgrade.integrations import catalog
from peerupgrade.integrations.catalog import Dependent
from peerupgrade.integrations.sql.columns.change import Column, ForeignKey, Index
from peerupgrade.integrations.sql.columns.statements import (
    Catalog,
    has_word,
    listed,
    quoted,
)
from peerupgrade.integrations.sql.queries import asking
from peerupgrade.integrations.sql.sqlstates import CANCELLED, LOCKED, first_line, sqlstate

_WRITE_MS = 150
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
    SELECT relname, indisunique, pg_constraint.oid IS NOT NULL AS is_constraint, columns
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
_FOREIGN_KEYS = """
    SELECT conname::text, pg_get_constraintdef(pg_constraint.oid),
        (pg_identify_object('pg_class'::regclass, confrelid, 0)).identity, cardinality(conkey) > 1
    FROM pg_constraint JOIN pg_attribute ON attrelid = conrelid AND attnum = ANY(conkey)
    WHERE conrelid = to_regclass(:table) AND attname = :column AND contype = 'f'
        AND confdeltype <> 'n' AND conparentid = 0"""
_TRIGGERS = """
    SELECT tgname AS name,
        prosrc || substring(pg_get_triggerdef(pg_trigger.oid) FROM ' FOR EACH .*') AS code
    FROM pg_trigger JOIN pg_proc ON pg_proc.oid = tgfoid
    WHERE tgrelid = to_regclass(:table) AND NOT tgisinternal AND tgname !~ '^zz_peerupgrade_'"""
# A function may get the table as the type of an argument, or both names from its trigger.
_FUNCTIONS = """
    SELECT DISTINCT proname AS name, concat_ws(' ', prosrc, oidvectortypes(proargtypes),
        replace(encode(tgargs, 'escape'), chr(92) || '000', ' ')) AS code
    FROM pg_proc LEFT JOIN pg_trigger ON tgfoid = pg_proc.oid
    WHERE pronamespace NOT IN ('pg_catalog'::regnamespace, 'information_schema'::regnamespace)
        AND proname !~ '^zz_peerupgrade_' AND (tgnargs > 0 OR pg_proc.oid NOT IN (
            SELECT objid FROM pg_depend WHERE classid = 'pg_proc'::regclass AND deptype = 'e'))
        AND (tgnargs > 0 OR strpos(lower(prosrc), lower(:column)) > 0)
    ORDER BY 1"""
_WRITABLE = """
    SELECT attname, attidentity = '' AS is_plain FROM pg_attribute
    WHERE attrelid = to_regclass(:table) AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
    ORDER BY attnum"""
_COMMENT_OR_TEXT = re.compile(r"('[^']*')|--[^\n]*|/\*.*?\*/", re.DOTALL)


class PostgreSQLCatalog(Catalog):
    """The catalog of PostgreSQL 13 and newer."""

    def ask(self, query: str, column: str = "") -> Sequence[Any]:
        """Run a query about the table and a column, by default the old one."""
        names = {"table": self.table, "column": column or self.change.old}
        return self.connection.execute(sa.text(query), names).all()

    def column(self, name: str) -> Any:
        """Return the catalog's row for a column, or None."""
        return next(iter(self.ask(_COLUMN, name)), None)

    def has_default(self, type_: str) -> bool:
        """Return True if a type is a domain with a default."""
        query = sa.text("SELECT typdefault IS NOT NULL FROM pg_type WHERE oid = to_regtype(:name)")
        return bool(self.connection.scalar(query, {"name": uncollated(type_)}))

    def names(self) -> list[str]:
        return [column.attname for column in self.ask(_WRITABLE)]

    def describe(self) -> Column:
        change, column = self.change, self.column(self.change.old)
        if column is None:
            raise change.refusal(
                "there is no such column", "check the names; a schema is given as schema="
            )
        # The trigger or the fill would miss rows, or the new column would lack what the old one
        # has.
        if column.obstacle and change.new:  # mutant: unseen rows
            raise change.refusal(column.obstacle, "write the expansion and the contraction by hand")
        indexes = self._plain_indexes()
        users = [
            one.description
            for one in self._catalog_dependents(indexes)
            if change.new or not one.goes_along
        ]
        # These objects would stay with the old column, and the new one would go without them.
        if users := users + [str(trigger) for trigger in self._triggers_naming_column()]:
            raise change.refusal_for_users(users)
        key = sa.inspect(self.connection).get_pk_constraint(change.table, column.schema)
        return Column(
            column.type,
            column.attnotnull,
            column.default_sql,
            indexes,
            tuple(key["constrained_columns"]),
            column.schema,
            tuple(ForeignKey(*row) for row in self.ask(_FOREIGN_KEYS)),
        )

    def _plain_indexes(self) -> tuple[Index, ...]:
        return tuple(
            Index(index.relname, tuple(index.columns), index.indisunique, index.is_constraint)
            for index in self.ask(_PLAIN_INDEXES)
        )

    def _catalog_dependents(self, carried: Iterable[Index]) -> list[Dependent]:
        names = {index.name for index in carried}
        found = catalog.dependents(asking(self.connection), self.table, self.change.old)
        return [dependent for dependent in found if dependent.name not in names]

    def _code(self, query: str) -> list[tuple[str, str]]:
        return [(name, _COMMENT_OR_TEXT.sub(r" \1", code)) for name, code in self.ask(query)]

    def _triggers_naming_column(self) -> list[Dependent]:
        triggers = self._code(_TRIGGERS)
        return [
            Dependent("trigger", name) for name, code in triggers if has_word(code, self.change.old)
        ]

    def _copying_triggers(self) -> list[Dependent]:
        """Return the triggers that insert a whole row elsewhere, and so rely on its shape.

        `try_writes` cannot show that if the table is empty, or the trigger has a condition.
        """
        row = rf'\(?(NEW|OLD|\$\d)\)?\.\*|\*\s+FROM\s+(\w+\.)?"?{re.escape(self.change.table)}\b'
        copy = re.compile(rf"\bINSERT\s+INTO\b[^;]*(SELECT|VALUES\s*\(|,)\s*({row})", re.IGNORECASE)
        return [
            Dependent("trigger", name) for name, code in self._code(_TRIGGERS) if copy.search(code)
        ]

    def check_shared_use(self, ignored: Iterable[str]) -> None:
        change, before = self.change, self.change.before
        for link in catalog.replication(asking(self.connection), self.table):
            # Our trigger is enabled ALWAYS, so it also fires for replicated rows.
            if link.kind == catalog.SUBSCRIPTION:  # mutant: subscriber
                raise change.refusal(
                    f"{link} writes its table, and the trigger would overwrite replicated values",
                    f"on this subscriber, add {change.new} and allow NULL in {change.old} with"
                    " plain SQL, and skip the revision with `alembic stamp`",
                )
        for trigger in self._copying_triggers():
            if trigger.name not in ignored:
                raise change.refusal(
                    f"{trigger} copies whole rows, and would fail once they have another column",
                    "let it list the columns, or store to_jsonb(NEW)",
                )
        # The domain's default acts like that of a column; see `operations._new_default`.
        if self.has_default(before.type) and not before.is_required:  # mutant: domain default
            raise change.refusal(
                f"it allows NULL and its domain {before.type} has a default, so a trigger cannot"
                f" tell which release inserts",
                "make it NOT NULL once no running release writes NULL",
            )
        for type_ in {before.type, change.type}:
            try:
                with self.rolled_back():
                    self.run(f"SELECT CAST(NULL AS {uncollated(type_)})")
            except IntegrityError:
                reason = f"the domain {type_} refuses NULL, but each release omits one column"
                raise change.refusal(
                    reason, "move NOT NULL from the domain to the column"
                ) from None

    def dependents(self) -> list[Dependent]:
        change, before = self.change, self.change.before
        carried = set(before.indexes) & set(self._plain_indexes()) if change.new else ()
        found = [
            Dependent(one.kind, one.name)
            for one in self._catalog_dependents(carried)
            if change.new or not one.goes_along or (one.is_composite and not one.is_foreign_key)
        ]
        found += self._triggers_naming_column() + self._copying_triggers()
        found += [
            Dependent("function", name)
            for name, code in self._code(_FUNCTIONS)
            if has_word(code, change.table) and has_word(code, change.old)
        ]
        if change.new and (column := self.column(change.old)):
            gained = {
                column.obstacle: column.obstacle,
                "NOT NULL": column.attnotnull and not before.is_required,
                "DEFAULT": column.default_sql and not before.default,
            }
            found += [Dependent("a later change:", what) for what in gained if gained[what]]
        return list(dict.fromkeys(found))

    def restrictions(self, omitted: Collection[str]) -> list[Dependent]:
        return catalog.restrictions(asking(self.connection), self.table, omitted)

    def rules(self, column: str) -> tuple[bool, bool] | None:
        found = self.column(column)
        return found and (
            found.attnotnull,
            not (found.default_sql or "NULL::").startswith("NULL::"),
        )

    def try_writes(self, *omitted: str) -> Mapping[str, str]:
        """Write one row of the table in each way, and roll that back."""
        table, results = self.table, {}
        columns = [column for column in self.ask(_WRITABLE) if column.attname not in omitted]
        row = f"ctid = (SELECT ctid FROM {table} LIMIT 1)"
        names = listed(one.attname for one in columns)
        same = ", ".join(
            f"{quoted(name)} = {quoted(name)}" for name, is_plain in columns if is_plain
        )
        delete = f"DELETE FROM {table} WHERE {row}"
        insert = f"INSERT INTO {table} ({names}) OVERRIDING SYSTEM VALUE TABLE gone"
        writes = {
            "UPDATE": f"UPDATE {table} SET {same} WHERE {row}",
            "DELETE": delete,
            "INSERT": f"WITH gone AS ({delete} RETURNING {names}) {insert}",
        }
        # A trigger's function would otherwise keep the plan, and so the columns, of an earlier try.
        self.run("DISCARD PLANS")
        for kind, statement in writes.items():
            try:
                with self.rolled_back():
                    self.run(f"SET LOCAL statement_timeout = {_WRITE_MS}")
                    self.run(statement)
                results[kind] = ""
            except DBAPIError as error:
                if error.connection_invalidated:
                    raise
                if sqlstate(error) in (CANCELLED, *LOCKED):
                    break  # the table stays locked during these tries, so stop here
                results[kind] = first_line(error)
        return results


def uncollated(type_: str) -> str:
    """Return a column's type without its collation."""
    return type_.partition(" COLLATE ")[0]
