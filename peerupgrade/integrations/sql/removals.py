"""Checks what a hand-written contraction removes, when it is marked as due and before it runs.

Plain Alembic would run the contraction at the moment when peerupgrade only marks it. So the
contraction may drop whatever depends on its columns and tables at that moment. It must not drop
anything that was created while it waited.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import sqlalchemy as sa

from peerupgrade.base.reading.footprint import Name
from peerupgrade.integrations import catalog
from peerupgrade.integrations.sql import ledger
from peerupgrade.integrations.sql.alerts import alert
from peerupgrade.integrations.sql.columns import replicas
from peerupgrade.integrations.sql.columns.waivers import Waivers, waiver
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
    """Note the present dependents of what a contraction removes, and warn of risks in its wait."""
    ask, removals = asking(connection), list(_removals(connection, script))
    for name, table, column, _ in removals:
        dependents = catalog.dependents(ask, table, column)
        present = "\n".join(map(str, dependents))
        ledger.write(connection, Note.DEPENDENTS, script.revision, present, str(name))
        replicas.warn(connection, table, name)
        for key in (one for one in dependents if one.is_foreign_key):
            alert(
                "The foreign key %s stays until %s is dropped. Meanwhile it may refuse a DELETE of"
                " the new release, or cascade it. If that matters, drop the key in an expansion.",
                *(key.name, name),
            )
    for table in sorted({one.table for one in removals if one.column}):
        omitted = [one.column for one in removals if one.table == table]
        for rule in briefly(connection, partial(catalog.restrictions, ask, table, omitted)):
            alert(
                "The %s stays until then, and may reject rows of %s without %s. Drop it in an"
                " expansion, unless the new release or a trigger supplies the value.",
                *(rule, table, " and ".join(omitted)),
            )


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
