"""The functions that revisions call to replace or remove a column."""

from __future__ import annotations

import re
from typing import Any

import sqlalchemy as sa
from msgspec.structs import replace

from peerupgrade.integrations.sql.columns import reverting, work
from peerupgrade.integrations.sql.columns.change import Column, ColumnChange
from peerupgrade.integrations.sql.columns.expansion import RUNNING, Running
from peerupgrade.integrations.sql.columns.statements import quoted
from peerupgrade.integrations.sql.labels import footprint_of
from peerupgrade.integrations.sql.ledger import Ledger
from peerupgrade.integrations.sql.table_locks import briefly


def replace_column(  # noqa: PLR0913
    table: str,
    old: str,
    new: str,
    type_: sa.types.TypeEngine[Any] | type[sa.types.TypeEngine[Any]] | None = None,
    *,
    up: str = "",
    down: str = "",
    default: str | None = None,
    schema: str | None = None,
) -> None:
    """Rename or convert a column. Call it in the `upgrade` of an expansion.

    The new column is filled before the new release serves, and triggers keep both columns in step.
    The old column is dropped once the previous release can no longer return, unless a value would
    be lost or something still needs the column. NOT NULL, the default and plain indexes
    are carried over.

    Args:
        table: The table, which needs a primary key.
        old: The column that the previous release uses.
        new: The column that this release uses.
        type_: The new type; by default the old one.
        up: An SQL expression for the new value, such as `euros * 100`; by default the old value.
        down: An SQL expression for the old value, such as `cents / 100`.
        default: The new default as SQL. It is needed if a converted column has a default.
        schema: The schema of the table, if it is not the default one.

    Raises:
        ConfigError: The column has something that cannot be carried over; the error names it.
    """
    change = ColumnChange(table, schema, old, new, up=up or quoted(old), down=down or quoted(new))
    expansion, connection = _running(change)
    if expansion.reverts:  # the author has written the reverse call, which is not needed
        briefly(connection, lambda: reverting.begin(connection, expansion.script.revision))
        reverting.finish(expansion.context, connection, expansion.script.revision, expansion.lossy)
        return
    if old == new:
        raise change.refusal(
            "the new column has the same name, but both must exist side by side",
            "give it another name; the attribute of a model can keep the old one",
        )
    # The missing direction would be a plain copy, which puts unconverted values into a column.
    if bool(up) != bool(down):  # mutant: one way
        raise change.refusal("only one of `up` and `down` is given", "give both, or neither")
    # The statement would read an empty column. In a new database, the fill happens at once.
    # mutant: unfilled
    if new.lower() in footprint_of(expansion.script).sql_words and not expansion.at_once:
        reason = f"a statement of the same revision uses {new}, which is filled only afterwards"
        raise change.refusal(reason, "move the statement to the next revision")
    catalog = work.statements(connection, change).catalog
    before = catalog.describe()
    # The values that such a column already has would be taken for converted ones.
    if catalog.rules(new) is not None:  # mutant: existing column
        raise change.refusal(
            f"its table already has a column {new}",
            "let replace_column add it, or choose another name",
        )
    # The fill and the comparison go through the table in the order of its key.
    if not before.key:  # mutant: keyless
        raise change.refusal("its table has no primary key", "add one first")
    new_type = before.type
    if type_ is not None:
        new_type = sa.types.to_instance(type_).compile(connection.dialect)
    default = _new_default(change, before, default, converts=bool(up))
    _begin(expansion, connection, replace(change, type=new_type, default=default, before=before))


def remove_column(
    table: str, column: str, *, default: str | None = None, schema: str | None = None
) -> None:
    """Drop a column once the previous release can no longer return. Call it in an expansion.

    Args:
        table: The table.
        column: The column, which this release no longer maps.
        default: What the previous release reads in rows that this one inserts, as SQL. It is needed
            if the column is NOT NULL and has no default.
        schema: The schema of the table, if it is not the default one.

    Raises:
        ConfigError: A default is needed, or something else still uses the column.
    """
    change = ColumnChange(table, schema, column, default=default, is_filled=True)
    expansion, connection = _running(change)
    if expansion.reverts:
        raise change.refusal("a downgrade postpones nothing", "use op.drop_column")
    before = work.statements(connection, change).catalog.describe()
    if before.is_required and before.default is None and default is None:
        raise change.refusal(
            "it is NOT NULL, so the new release could not insert rows",
            'give a value as SQL, such as default="\'\'" or default="0"',
        )
    is_unique = any(index.is_unique for index in before.indexes)
    if is_unique and (before.is_required or before.default or default):
        raise change.refusal(
            "it is unique, so the rows of the new release cannot share a default",
            "drop the unique index, or NOT NULL and the default, earlier in the revision; keep"
            " whichever the running release relies on, such as the index for ON CONFLICT",
        )
    _begin(expansion, connection, replace(change, before=before))


def _running(change: ColumnChange) -> tuple[Running, sa.Connection]:
    expansion = RUNNING.get()
    if expansion is None:
        raise change.refusal(
            "the revision is no expansion, or peerupgrade's plugin for Alembic is not active",
            'add release = "NAME" and phase = "expand" to the revision; with an Alembic older than'
            " 1.18, call peerupgrade.integrations.alembic_commands.setup() at the top of env.py",
        )
    if expansion.context.as_sql or expansion.context.connection is None:
        raise change.refusal("that needs a look at the table", "run this revision without --sql")
    return expansion, expansion.context.connection


def _new_default(
    change: ColumnChange, before: Column, given: str | None, *, converts: bool
) -> str | None:
    if before.default is None:
        # Only an old default is carried over, so the given one would be ignored without a word.
        if given is not None:
            raise change.refusal("it has no default to convert", "give the old column one first")
        return None
    # The trigger takes a NULL for an omitted column, so the default would replace a real NULL.
    if not before.is_required:  # mutant: null or default
        raise change.refusal(
            "it has a default and allows NULL, so a trigger cannot tell which release inserts",
            "make it NOT NULL if no running release writes NULL, or drop the default once the"
            " running release has it in its model",
        )
    # The old default is in the old unit or type, so it cannot simply be carried over.
    if given is None and converts:  # mutant: old default
        raise change.refusal(f"it has the default {before.default}", "give the new `default`")
    return before.default if given is None else given


def _begin(expansion: Running, connection: sa.Connection, change: ColumnChange) -> None:
    _check_others(Ledger.read(connection), change)
    briefly(connection, lambda: expansion.begin(work.statements(connection, change)))


def _check_others(known: Ledger, change: ColumnChange) -> None:
    """Refuse a change that shares a column or an index with one that is still in progress."""
    for revision, other in work.in_progress(known):
        is_same_table = other.old_name.table == change.old_name.table
        # The triggers of both changes would work on the same column, or copy the same index.
        # mutant: shared column
        if is_same_table and (_uses(change, other) or _uses(other, change)):
            raise change.refusal(
                f"revision {revision} is still changing {other.old_name}, and the two changes share"
                " a column or an index",
                "make this change after the cluster has dropped that column; to merge columns, or"
                " to change both at once, write the revisions by hand",
            )


def _uses(change: ColumnChange, other: ColumnChange) -> bool:
    """Return True if a change reads, replaces or indexes one of the columns of another change."""
    indexed = [column for index in change.new_indexes for column in index.columns]
    words = re.findall(r"\w+", f"{change.up} {change.down}")
    return not {other.old, other.new}.isdisjoint([change.old, *indexed, *words])
