"""Reverts the column changes of a revision in a downgrade, however far they have got.

If the old column was already dropped, the opposite change brings it back, and fills it in batches
like any new column. That needs commits, so a note lets an interrupted downgrade continue.
"""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from typing import TYPE_CHECKING

import sqlalchemy as sa
from msgspec.structs import replace
from sqlalchemy.exc import IntegrityError, ProgrammingError

from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql import ledger
from peerupgrade.integrations.sql.columns import comparison, filling, work
from peerupgrade.integrations.sql.columns.change import ColumnChange, changes_of
from peerupgrade.integrations.sql.columns.statements import Statements, quoted
from peerupgrade.integrations.sql.columns.waivers import Waivers
from peerupgrade.integrations.sql.ledger import Ledger, Note
from peerupgrade.integrations.sql.table_locks import briefly
from peerupgrade.integrations.sql.transactions import committed
from peerupgrade.integrations.sql.users import Users

if TYPE_CHECKING:
    from alembic.runtime.migration import MigrationContext

log = logging.getLogger("alembic.runtime.migration")


def check_losses(
    context: MigrationContext, connection: sa.Connection, revision: str, accepted: Waivers
) -> None:
    """Raise `ConfigError` if the new release has values that the old columns cannot express."""
    changes = [
        one
        for one in changes_of(Ledger.read(connection), revision)
        if one.converts and one.is_filled
    ]
    if changes:
        with committed(context) as commits:
            for change in changes:
                back = work.statements(connection, _opposite(change), commits=commits)
                _check_losses(back, accepted)


def check_lockout(known: Ledger, revision: str, users: Users) -> None:
    """Raise `ConfigError` if a downgrade comes so late that no release may be left to serve."""
    new = [one.new_name for one in changes_of(known, revision, Note.DROPPED) if one.new]
    if new and users.reason:
        raise ConfigError(
            f"the downgrade of revision {revision} would remove {new[0]}, but {users.reason}. The"
            " old column was already dropped, so the cluster may refuse the previous release",
            hint="deploy a new change that does the opposite. To downgrade anyway, add"
            " `-x now=true` after `alembic`",
        )


def _check_losses(back: Statements, accepted: Waivers) -> None:
    if not back.change.converts or accepted.is_lossy(back.change):
        return
    if lost := comparison.losses(back, time.sleep, is_lossy=False):
        raise ConfigError(
            f"the downgrade keeps only what `down` computes, so {lost}",
            hint="correct those rows, and run the command again. To accept the loss, add"
            f" `-x lossy={back.change.old_name}` after `alembic`",
        )


def begin(connection: sa.Connection, revision: str) -> None:
    """Drop the new columns that are not needed any longer, and add the old ones that are gone."""
    known = Ledger.read(connection)
    for change in (*changes_of(known, revision), *changes_of(known, revision, Note.DROPPED)):
        # The revision's own `downgrade` has dropped the new column, which may have been the only
        # copy of the values. Raising here rolls that drop back.
        # mutant: last copy
        if change.new and work.statements(connection, change).catalog.rules(change.new) is None:
            raise ConfigError(
                f"revision {revision} cannot be reverted, because {change.new_name} is gone",
                hint="leave both columns out of its downgrade(); peerupgrade reverts their change",
            )
    ledger.erase(connection, revision, Note.COLUMN, Note.DROPPED)
    for change in changes_of(known, revision):
        work.statements(connection, change).undo()
    for change in changes_of(known, revision, Note.DROPPED):
        if change.new:
            back = _opposite(change)
            back = replace(back, before=work.statements(connection, back).catalog.describe())
            work.statements(connection, back).expand()
        else:
            _add_again(work.statements(connection, back := change))
        work.note(connection, revision, back, Note.RETURNING)


def finish(
    context: MigrationContext, connection: sa.Connection, revision: str, accepted: Waivers
) -> None:
    """Fill the columns that `begin` has added, and drop their replacements."""
    changes = changes_of(Ledger.read(connection), revision, Note.RETURNING)
    if not changes:
        return
    with committed(context) as commits:
        for change in changes:
            sql = work.statements(connection, change, commits=commits)
            if change.new:
                filling.fill(sql)
                _check_losses(sql, accepted)
            else:
                sql.build(change.before.indexes)
    ledger.erase(connection, revision, Note.RETURNING)
    briefly(connection, lambda: _contract(connection, changes))


def _contract(connection: sa.Connection, changes: list[ColumnChange]) -> None:
    for change in changes:
        if change.new:
            work.statements(connection, change).contract()


def validate_foreign_keys(context: MigrationContext, sql: Statements) -> None:
    """Check the existing rows against restored foreign keys, after the table's lock has ended."""
    for key in sql.change.before.foreign_keys:
        statement = f"ALTER TABLE {sql.table} VALIDATE CONSTRAINT {quoted(key.name)}"
        with committed(context) as commits, suppress(IntegrityError):
            if commits:
                with suppress(ProgrammingError):  # the same downgrade may have dropped it since
                    sql.run(statement)
                continue
        log.warning(
            "The foreign key %s is back, but existing rows may violate it. Correct them, and run:"
            " %s",
            key.name,
            statement,
        )


def _opposite(change: ColumnChange) -> ColumnChange:
    before = replace(change.before, type=change.type, default=change.default)
    back = replace(change, old=change.new, new=change.old, up=change.down, down=change.up)
    return replace(
        back, type=change.before.type, default=change.before.default, before=before, is_filled=False
    )


def _add_again(sql: Statements) -> None:
    """Add a removed column, without its values, as any downgrade does."""
    before = sql.change.before
    default = sql.change.default or before.default
    clauses = " NOT NULL" * before.is_required + (f" DEFAULT ({default})" if default else "")
    sql.lock()
    sql.run(f"ALTER TABLE {sql.table} ADD COLUMN {sql.old} {before.type}{clauses}")
    # Adding the keys here could fail the downgrade or the inserts of a running release, because the
    # column has only its default, which need not be the key of any parent.
    for key in before.foreign_keys:
        log.warning(
            "%s is back without its foreign key. Once it has its values, run: ALTER TABLE %s ADD"
            " CONSTRAINT %s %s",
            *(sql.change.old_name, sql.table, quoted(key.name), key.definition),
        )
