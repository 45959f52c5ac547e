"""Checks what a hand-written contraction removes, when it is marked as due and before it runs.

Plain Alembic would run the contraction at the moment when peerupgrade only marks it. So the
contraction may drop whatever depends on its columns and tables at that moment. It must not drop
anything that was created while it waited.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

import sqlalchemy as sa

from peerupgrade.base.reading.footprint import Footprint, Name
from peerupgrade.errors import ConfigError
from peerupgrade.integrations import catalog
from peerupgrade.integrations.sql import ledger
from peerupgrade.integrations.sql.columns import replicas
from peerupgrade.integrations.sql.columns.statements import has_word, quoted
from peerupgrade.integrations.sql.columns.waivers import Waivers, waiver
from peerupgrade.integrations.sql.copies import copies, syncs
from peerupgrade.integrations.sql.labels import footprint_of
from peerupgrade.integrations.sql.ledger import Ledger, Note
from peerupgrade.integrations.sql.queries import asking
from peerupgrade.integrations.sql.table_locks import briefly

if TYPE_CHECKING:
    from alembic.script import Script


# A footprint has its names in lower case.
_FIND = """
    SELECT pg_class.oid::regclass::text, coalesce(attname::text, ''), attnotnull IS TRUE
    FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
        LEFT JOIN pg_attribute ON attrelid = pg_class.oid AND lower(attname) = :column
    WHERE relkind IN ('r', 'p', 'v', 'm') AND (attname IS NOT NULL OR :column = '') AND (
        lower(nspname || '.' || relname) = :table
        OR lower(relname) = :table AND pg_table_is_visible(pg_class.oid))"""
_KEYS = """
    SELECT conname::text, conrelid::regclass::text, confdeltype::text FROM pg_constraint
    WHERE contype = 'f' AND to_regclass(:table) IN (conrelid, confrelid) ORDER BY 1"""


class _Removal(NamedTuple):
    name: Name
    table: str  # as SQL
    column: str
    is_required: bool


def _removals(connection: sa.Connection, script: Script) -> Iterator[_Removal]:
    if connection.dialect.name == "postgresql":
        for name in sorted(footprint_of(script).lost):
            for row in connection.execute(sa.text(_FIND), name._asdict()).all():
                yield _Removal(name, *row)


def mark(connection: sa.Connection, script: Script) -> None:
    """Note the present dependents of what a contraction removes."""
    for name, table, column, _ in _removals(connection, script):
        present = "\n".join(map(str, catalog.dependents(asking(connection), table, column)))
        ledger.write(connection, Note.DEPENDENTS, script.revision, present, str(name))
        replicas.warn(connection, table, name)


def check_wait(connection: sa.Connection, script: Script, expansions: Sequence[Footprint]) -> None:
    """Raise `ConfigError` if the new release could not write while a contraction waits.

    `expansions` are those of the same release. A trigger of theirs may supply the old columns.
    """
    ignored = Waivers.of(script).ignored_dependents
    found = [one for one in _hindrances(connection, script, expansions) if one[0] not in ignored]
    if found:
        names = dict.fromkeys([*sorted(ignored), *(name for name, _, _ in found)])
        raise ConfigError(
            f"until the cluster runs revision {script.revision}, {found[0][1]}",
            hint=f"{found[0][2]}; or, if the new release is written for that, write"
            f" {waiver('ignored_dependents', *names)} at the top of the revision",
        )


def _hindrances(
    connection: sa.Connection, script: Script, expansions: Sequence[Footprint]
) -> Iterator[tuple[str, str, str]]:
    """Yield the name, the harm and the remedy of each rule that stays during the wait."""
    own, inspector = footprint_of(script), sa.inspect(connection)
    for name in sorted(own.lost) if not expansions else ():
        if name.column and name in _required_columns(inspector, name.table):
            harm = f"{name} stays NOT NULL, so a release that no longer writes it cannot insert"
            yield str(name), harm, "use remove_column with a default instead"
    ask, removals = asking(connection), list(_removals(connection, script))
    whole = {one.table for one in removals if not one.column}
    for name, table, column, _ in removals:
        keys = {one.name for one in catalog.dependents(ask, table, column) if one.is_foreign_key}
        for key, child, action in connection.execute(sa.text(_KEYS), {"table": table}).all():
            # Setting NULL loses no row, and neither does a cascade into a table that is given up.
            if key in keys and action != "n" and not (action == "c" and child in whole):
                harm = (
                    f"the foreign key {key} stays with {name}, and may refuse or cascade a DELETE"
                    " of the new release"
                )
                yield (
                    key,
                    harm,
                    f"run `ALTER TABLE {child} DROP CONSTRAINT {quoted(key)}` in an expansion",
                )
    unsynced = [one for one in removals if not any(syncs(done, one.name) for done in expansions)]
    for table in sorted({one.table for one in unsynced if one.column}):
        omitted = [one.column for one in unsynced if one.table == table]
        for rule in briefly(connection, partial(catalog.restrictions, ask, table, omitted)):
            harm = f"the {rule} may reject rows of {table} without {' and '.join(omitted)}"
            yield rule.name, harm, f"drop that {rule.kind} in an expansion"


def _required_columns(inspector: sa.Inspector, table: str) -> set[Name]:
    """Return the columns for which an insert must give a value."""
    return {
        Name.of(found, column["name"], schema)
        for schema, found, columns in _tables_named(inspector, table)
        for column in columns
        if not column["nullable"] and not column["default"]
    }


def _tables_named(inspector: sa.Inspector, table: str) -> Iterator[tuple[str | None, str, Any]]:
    """Yield the schema, the real name and the columns of a table.

    `table` comes from a footprint, so it is in lower case and may begin with a schema. The database
    would not find it by that name.
    """
    schemas = inspector.get_schema_names() if "." in table else []
    for schema in (None, *(one for one in schemas if table.startswith(f"{one.lower()}."))):
        for found in inspector.get_table_names(schema):
            if Name.of(found, schema=schema).table == table:
                yield schema, found, inspector.get_columns(found, schema)


def unfilled(connection: sa.Connection, script: Script, expansions: Sequence[Footprint]) -> str:
    """Say why a contraction must wait, although no backfill is known; "" if it need not.

    A trigger that keeps an old and a new column in step fills only the rows that are written. If
    the backfill for the others was deleted or forgotten, the old column has their only values.
    """
    own = footprint_of(script)
    for old in sorted(own.lost - own.renamed):
        new = {
            name.column
            for done in expansions
            if syncs(done, old)
            for name in done.added
            if name.column and name.table == old.table and syncs(done, name)
            if any(has_word(one, name.column) for one in done.statements if "add " not in one)
        }
        if not old.column or not new or Waivers.of(script).may_lose(old) or copies(own, old):
            continue
        for schema, table, columns in _tables_named(sa.inspect(connection), old.table):
            found: dict[str, Any] = {one["name"].lower(): sa.column(one["name"]) for one in columns}
            if found.keys() >= {old.column, *new}:
                empty = (found[name].is_(None) for name in new)
                rows = sa.select(1).select_from(sa.table(table, schema=schema))
                if connection.scalar(rows.where(found[old.column].is_not(None), *empty).limit(1)):
                    return (
                        f"some rows have a value in {old}, but none in {min(new)}, and no backfill"
                        " has run. Deploy a release with that backfill, or fill those rows; or"
                        f" accept the loss with {waiver('lossy', old)} at the top of the revision"
                    )
    return ""


def obstacle(connection: sa.Connection, script: Script, known: Ledger) -> str:
    """Return why a contraction waits for an operator, or "" if it does not."""
    waivers, own = Waivers.of(script), footprint_of(script)
    dropped = {name.table.rpartition(".")[2] for name in own.removed if not name.column}
    for name, table, column, is_required in _removals(connection, script):
        if reason := replicas.obstacle(connection, table, name, waivers, is_required=is_required):
            return reason
        noted = known.get(Note.DEPENDENTS, script.revision, str(name))
        if noted is None or name in own.renamed:  # `--sql` and earlier releases note nothing
            continue
        for one in catalog.dependents(asking(connection), table, column):
            # An object is harmed if it also covers other columns, or if only CASCADE would drop it.
            is_harmed = (column and one.is_composite) or not one.goes_along
            is_accepted = one.name in waivers.ignored_dependents or one.name.lower() in dropped
            if is_harmed and not is_accepted and f"\n{one}\n" not in f"\n{noted}\n":
                return (
                    f"{name} is used by {one}, which was created after the revision. Change or"
                    f" drop that; or, if it does not matter, write"
                    f" {waiver('ignored_dependents', one.name)} at the top of the revision"
                )
    return ""
