"""The steps of a column's change after its expansion: fill, contract or undo."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from peerupgrade.integrations.sql import ledger
from peerupgrade.integrations.sql.columns.change import (
    ColumnChange,
    Statements,
    changes_of,
    escaped,
    listed,
    quoted,
)
from peerupgrade.integrations.sql.columns.postgresql import PostgreSQL
from peerupgrade.integrations.sql.columns.sqlite import SQLite
from peerupgrade.integrations.sql.ledger import Ledger, Note

if TYPE_CHECKING:
    from alembic.runtime.migration import MigrationContext

log = logging.getLogger("alembic.runtime.migration")

_BATCH_ROWS = 1000
_REPORT_S = 5.0
_DIALECTS: dict[str, type[Statements]] = {"postgresql": PostgreSQL, "sqlite": SQLite}


def statements(
    connection: sa.Connection, change: ColumnChange, *, commits: bool = False
) -> Statements:
    """Return the statements for a change, or raise `ConfigError` for another kind of database."""
    if (dialect := connection.dialect.name) not in _DIALECTS:
        hint = "write the expansion and the contraction by hand"
        raise change.refusal(f"that works with PostgreSQL and SQLite, but not {dialect}", hint)
    return _DIALECTS[dialect](connection, change, commits=commits)


def note(
    connection: sa.Connection, revision: str, change: ColumnChange, kind: Note = Note.COLUMN
) -> None:
    """Record the state of a change."""
    value = msgspec.json.encode(change, enc_hook=str.__str__).decode()  # for subclasses of str
    ledger.write(connection, kind, revision, value, str(change.old_name))


def in_progress(known: Ledger) -> list[tuple[str, ColumnChange]]:
    """Return all changes whose old columns are still there, each with its revision."""
    revisions = (subject for kind, subject in known.notes if kind == Note.COLUMN)
    return [(name, change) for name in revisions for change in changes_of(known, name)]


def restore_triggers(connection: sa.Connection) -> None:
    """Create the triggers again that a revision has lost by copying their table."""
    known = Ledger.read(connection)
    for revision, change in in_progress(known):
        if change.new and known.is_due(revision):
            statements(connection, change).restore_triggers()


def unfilled(known: Ledger, revisions: Iterable[str]) -> list[tuple[str, ColumnChange]]:
    """Return the changes of these revisions whose new columns cannot be used yet."""
    changes = ((name, change) for name in revisions for change in changes_of(known, name))
    return [(revision, change) for revision, change in changes if not change.is_filled]


def try_on_sample(sql: Statements) -> None:
    """Convert some rows there and back, and warn of a value that changes on the way."""
    change = sql.change
    up, down = sql.as_stored(change.up, change.type), sql.as_stored(change.down, change.before.type)
    sample = f"SELECT *, {up} AS {sql.new} FROM {sql.table} LIMIT {_BATCH_ROWS}"
    pairs = sql.run(f"SELECT {sql.old}, {down} FROM ({sample}) AS {quoted(change.table)}").all()
    if changed := sum(old != back for old, back in map(tuple, pairs)):
        log.warning(
            "`down` does not restore %d of %d values of %s, so the previous release would read"
            " other values than this one writes. If that is not meant, run `alembic downgrade`.",
            *(changed, len(pairs), change.old_name),
        )


def may_commit(context: MigrationContext) -> bool:
    """Return False if the transaction is not Alembic's, but was begun by its caller."""
    return not getattr(context, "_in_external_transaction", True)


def fill_all(
    context: MigrationContext,
    changes: Sequence[tuple[str, ColumnChange]],
    pause: Callable[[float], object] = time.sleep,
) -> None:
    """Fill and finish new columns. If it may, this first commits the revisions that added them."""
    if not changes:
        return
    connection, commits = context.connection, may_commit(context)
    assert connection is not None
    if commits and getattr(context, "_transaction", None) is None:
        connection.commit()  # `autocommit_block` ends only a transaction that Alembic has begun
    with context.autocommit_block() if commits else nullcontext():
        for revision, change in changes:
            sql = statements(connection, change, commits=commits)
            try:
                fill(sql, pause)
            except sa.exc.DBAPIError as error:
                error.add_note(
                    f"{change.new_name} is not filled, and its triggers stay. Correct the data and"
                    " try again; or run `alembic downgrade` before you edit the revision."
                )
                raise
            sql.briefly(partial(note, connection, revision, replace(change, is_filled=True)))


def fill(sql: Statements, pause: Callable[[float], object] = time.sleep) -> None:
    """Fill and finish one column. Each batch is followed by a pause of twice its duration."""
    change, rows, reported_s = sql.change, 0, time.monotonic()
    log.info("Filling %s", change.new_name)
    after: Sequence[Any] | None = ()
    while after is not None:
        began_s, last = time.monotonic(), _end_of_batch(sql, after)
        filled = sql.fill(partial(_update, sql, after, last or ()))
        rows, after = rows + filled, last
        if sql.commits:
            pause(2 * (time.monotonic() - began_s) if filled else 0.0)
        if began_s > reported_s + _REPORT_S:
            log.info("Filling %s: %d rows so far", change.new_name, rows)
            reported_s = began_s
    sql.fill(partial(_update, sql, (), ()))  # a row whose key was changed may have been passed over
    _check_filled(sql)
    sql.finish()


def _check_filled(sql: Statements) -> None:
    change = sql.change
    empty = f"SELECT {listed(change.before.key)} FROM {sql.table} WHERE {sql.new} IS NULL"
    faults = {f" AND ({change.up}) IS NOT NULL": "a trigger or a rule prevents the update"}
    if change.before.is_required:
        faults[""] = "it is NOT NULL, but `up` gives NULL"
    for condition, fault in faults.items():
        if key := sql.run(f"{empty}{condition} LIMIT 1").first():
            raise change.refusal(
                f"{fault} for the key {', '.join(map(str, key))}",
                "correct that and try again; to edit the revision, first run `alembic downgrade`",
            )


def _range(
    sql: Statements, after: Sequence[Any], last: Sequence[Any]
) -> tuple[str, dict[str, Any]]:
    """Return the condition for the rows between two keys, with its parameters."""
    conditions, parameters = ["1 = 1"], {}
    for name, operator, key in (("after", ">", after), ("last", "<=", last)):
        if values := {f"{name}_{number}": value for number, value in enumerate(key)}:
            marks = ", ".join(f":{name}" for name in values)
            conditions.append(f"({escaped(listed(sql.change.before.key))}) {operator} ({marks})")
            parameters.update(values)
    return " AND ".join(conditions), parameters


def _end_of_batch(sql: Statements, after: Sequence[Any]) -> Sequence[Any] | None:
    key, (condition, parameters) = escaped(listed(sql.change.before.key)), _range(sql, after, ())
    query = f"SELECT {key} FROM {escaped(sql.table)} WHERE {condition} ORDER BY {key}"
    last = sa.text(f"{query} LIMIT 1 OFFSET {_BATCH_ROWS - 1}")
    return sql.connection.execute(last, parameters).first()


def _update(sql: Statements, after: Sequence[Any], last: Sequence[Any]) -> int:
    up, (condition, parameters) = f"({sql.change.up})", _range(sql, after, last)
    update = f"UPDATE {sql.table} SET {sql.new} = {up} WHERE {sql.new} IS NULL AND {up} IS NOT NULL"
    return sql.connection.execute(
        sa.text(f"{escaped(update)} AND {condition}"), parameters
    ).rowcount


def contract(connection: sa.Connection, revision: str, change: ColumnChange) -> None:
    """Drop the old column of a change."""
    ledger.erase(connection, revision, Note.COLUMN, name=str(change.old_name))
    note(connection, revision, change, Note.DROPPED)
    statements(connection, change).contract()


def revert(connection: sa.Connection, revision: str) -> None:
    """Take back the changes of a revision at once, however far they have got."""
    known = Ledger.read(connection)
    ledger.erase(connection, revision, Note.COLUMN, Note.DROPPED)
    for change in changes_of(known, revision):
        if change.new:
            statements(connection, change).undo()
        else:
            statements(connection, change).set_old_default(change.before.default)
    for change in changes_of(known, revision, Note.DROPPED):
        if change.new:
            _replace_back(connection, change)
        else:
            _add_again(statements(connection, change))


def _replace_back(connection: sa.Connection, change: ColumnChange) -> None:
    back = replace(change, old=change.new, new=change.old, up=change.down, down=change.up)
    back = replace(back, type=change.before.type, default=change.before.default)
    sql = statements(connection, replace(back, before=statements(connection, back).describe()))
    sql.expand()
    fill(sql)
    sql.contract()


def _add_again(sql: Statements) -> None:
    """Add a removed column, without its values, as any downgrade does."""
    before = sql.change.before
    default = sql.change.default or before.default
    clauses = " NOT NULL" * before.is_required + (f" DEFAULT ({default})" if default else "")
    sql.run(f"ALTER TABLE {sql.table} ADD COLUMN {sql.old} {before.type}{clauses}")
    for index in before.indexes:
        kind = "UNIQUE INDEX" if index.is_unique else "INDEX"
        sql.run(f"CREATE {kind} {quoted(index.name)} ON {sql.table} ({listed(index.columns)})")
