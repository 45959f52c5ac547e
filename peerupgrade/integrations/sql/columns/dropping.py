"""Drops an old column, but only after looking at all its values and at the catalog.

Theory of operation: the rows are compared without a lock, which may take minutes. So that a write
cannot spoil a row that has been compared, the column is sealed first: its trigger refuses a value
that would be lost. That harms nobody, because the release that writes the old column is gone by
then. The catalog is inspected once more under the lock of the drop.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping

from peerupgrade.integrations.sql import ledger
from peerupgrade.integrations.sql.columns import comparison, replicas, work
from peerupgrade.integrations.sql.columns.batches import Pause
from peerupgrade.integrations.sql.columns.statements import Statements
from peerupgrade.integrations.sql.columns.waivers import Waivers, waiver
from peerupgrade.integrations.sql.ledger import Ledger, Note

log = logging.getLogger("alembic.runtime.migration")

_DEPENDENTS_SHOWN = 3


class StillNeededError(Exception):
    """The old column must stay. The message says why, and what to do."""


def check_dependents(sql: Statements, waivers: Waivers) -> None:
    """Raise `StillNeededError` if something in the catalog needs the old column."""
    ignored = waivers.ignored_dependents | _emptied_indexes(sql)
    found = [one for one in sql.catalog.dependents() if one.name not in ignored]
    # The drop would take an index or a constraint with it, or break a view or a function.
    if found:
        users = " and ".join(map(str, found[:_DEPENDENTS_SHOWN]))
        raise StillNeededError(
            f"{sql.change.old_name} is still used by {users}. Change or drop that;"
            f" or, if it does not matter, write {waiver('ignored_dependents', found[0].name)} at"
            f" the top of the revision"
        )
    name, is_required = sql.change.old_name, sql.change.before.is_required
    if reason := replicas.obstacle(
        sql.connection, sql.table, name, waivers, is_required=is_required
    ):
        raise StillNeededError(reason)


def removed_columns(sql: Statements) -> set[str]:
    """Return the columns of the table that wait for their drop, and have no replacement."""
    changes = (change for _, change in work.in_progress(Ledger.read(sql.connection)))
    table = sql.change.old_name.table
    return {one.old for one in changes if not one.new and one.old_name.table == table}


def _emptied_indexes(sql: Statements) -> set[str]:
    """Return the indexes whose columns are all being removed."""
    removed = removed_columns(sql)
    return {index.name for index in sql.change.before.indexes if removed.issuperset(index.columns)}


def report_dependents(sql: Statements, waivers: Waivers) -> None:
    """Warn of the objects that will block the drop of the old column, long before it is due."""
    try:
        check_dependents(sql, waivers)
    except StillNeededError as error:
        log.warning("The drop will wait, because %s.", error)


def seal(sql: Statements, waivers: Waivers) -> bool:
    """Make the trigger refuse values that would be lost; False if the database cannot do that."""
    return sql.seal(comparison.is_kept(sql, is_lossy=waivers.is_lossy(sql.change)))


def check_values(sql: Statements, waivers: Waivers, pause: Pause) -> None:
    """Raise `StillNeededError` if the old column has a value that the new one lacks."""
    is_lossy = waivers.is_lossy(sql.change)
    if lost := comparison.losses(sql, pause, is_lossy=is_lossy):  # mutant: comparison
        raise StillNeededError(f"{lost}. {comparison.remedy(sql, is_lossy=is_lossy)}")


def drop_checked(sql: Statements, revision: str, waivers: Waivers) -> None:
    """Drop a column whose values were compared. After `StillNeededError`, the caller rolls back."""
    sql.lock()
    # Something may have begun to depend on the column while its rows were compared.
    check_dependents(sql, waivers)
    # SQLite has no seal, so a write since the comparison is found only by comparing again.
    if sql.change.new and not seal(sql, waivers):  # mutant: compare again
        check_values(sql, waivers, lambda _: None)
    before = sql.catalog.try_writes(sql.change.old)
    drop(sql, revision)
    if failure := broken_write(before, sql.catalog.try_writes(sql.change.old)):
        raise StillNeededError(
            f"without {sql.change.old_name}, {failure}. Change the trigger that causes this"
        )


def drop(sql: Statements, revision: str) -> None:
    """Drop the old column of a change, and record that."""
    ledger.erase(sql.connection, revision, Note.COLUMN, name=str(sql.change.old_name))
    work.note(sql.connection, revision, sql.change, Note.DROPPED)
    sql.contract()


def broken_write(before: Mapping[str, str], after: Mapping[str, str]) -> str:
    """Describe a kind of write that worked `before`, and fails `after`; "" if there is none.

    Both arguments are results of `Catalog.try_writes`.
    """
    broken = (kind for kind, error in after.items() if error and before.get(kind) == "")
    return next((f"{kind} would fail on its table ({after[kind]})" for kind in broken), "")
