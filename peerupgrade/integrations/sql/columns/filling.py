"""Computes a new column for the rows that were there before its triggers."""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace
from sqlalchemy.exc import DBAPIError

from peerupgrade.integrations.sql.columns import batches, comparison, work
from peerupgrade.integrations.sql.columns.batches import Batch, Pause
from peerupgrade.integrations.sql.columns.change import ColumnChange
from peerupgrade.integrations.sql.columns.statements import Statements, listed
from peerupgrade.integrations.sql.columns.waivers import Waivers
from peerupgrade.integrations.sql.sqlstates import first_line, is_about_value
from peerupgrade.integrations.sql.transactions import committed

if TYPE_CHECKING:
    from alembic.runtime.migration import MigrationContext

log = logging.getLogger("alembic.runtime.migration")

_PASSES = 3  # a pass may miss a row whose key is changed meanwhile
_REMEDY = "correct that and try again; to edit the revision, first run `alembic downgrade`"


def fill_all(
    context: MigrationContext,
    changes: Sequence[tuple[str, ColumnChange]],
    pause: Pause = time.sleep,
) -> None:
    """Fill and finish new columns, after committing their revisions if that is allowed."""
    if not changes:
        return
    connection, scripts = context.connection, context.script
    assert connection is not None
    assert scripts is not None
    with committed(context) as commits:
        for revision, change in changes:
            sql = work.statements(connection, change, commits=commits)
            try:
                fill(sql, pause)
            except DBAPIError as error:
                error.add_note(
                    f"{change.new_name} is not filled, but the previous release keeps working."
                    f" {_REMEDY.capitalize()}."
                )
                raise
            report_losses(sql, Waivers.of(scripts.get_revision(revision)), pause)
            sql.briefly(partial(work.note, connection, revision, replace(change, is_filled=True)))


def fill(sql: Statements, pause: Pause = time.sleep) -> None:
    """Fill and finish one column."""
    change, is_empty = sql.change, sql.is_null(sql.new)
    is_unfilled = f"{is_empty} AND NOT {sql.is_null(change.up)}"
    statement = f"UPDATE {sql.table} SET {sql.new} = ({change.up})"

    def update(batch: Batch) -> int:
        try:
            return sql.fill(
                lambda: batch.run(statement, is_unfilled).rowcount, is_limited=batch.size > 1
            )
        except DBAPIError as error:
            if not is_about_value(error):
                raise
            raise change.refusal(_describe_failure(batch, error), _REMEDY) from None

    log.info("Filling %s", change.new_name)
    for _ in range(_PASSES):
        rows = sum(batches.walk(sql, "Filling", update, pause, batches.ROWS))
        log.info("Filled %s in %d rows", change.new_name, rows)
        if (key := _any_key(sql, is_unfilled)) is None:
            break
    else:
        # Some row is still empty after all passes. The column must not count as filled.
        # mutant: missed row
        raise change.refusal(f"{change.new} stays empty for the key {key}", _REMEDY)
    # The sample in the expansion covers only some rows, so a rare NULL shows only now.
    # mutant: null fill
    if change.before.is_required and (key := _any_key(sql, is_empty)) is not None:
        raise change.refusal(f"it is NOT NULL, but `up` gives NULL for the key {key}", _REMEDY)
    sql.finish()


def _describe_failure(batch: Batch, error: DBAPIError) -> str:
    """Describe the failure of a batch, with the key of its row if a query can find that."""
    sql = batch.sql
    try:
        if sql.commits:  # otherwise the transaction has failed
            comparison.matching(sql.is_null(sql.as_stored(sql.change.up, sql.change.type)), batch)
    except comparison.UnconvertibleError as found:
        return str(found)
    return f"the conversion fails ({first_line(error)})"


def _any_key(sql: Statements, condition: str) -> str | None:
    query = f"SELECT {listed(sql.change.before.key)} FROM {sql.table} WHERE {condition} LIMIT 1"
    key = sql.read(lambda: sql.run(query).first())
    return None if key is None else batches.shown(key)


def report_losses(sql: Statements, waivers: Waivers, pause: Pause) -> None:
    """Warn of values that will block the drop of the old column, while a rollback is cheap."""
    if not sql.change.converts or waivers.is_lossy(sql.change):
        return
    if lost := comparison.losses(sql, pause, is_lossy=False):
        log.warning(
            "%s, so the cluster will not drop that column. If `up` or `down` is wrong, run `alembic"
            " downgrade` before you deploy. Otherwise: %s.",
            *(lost, comparison.remedy(sql, is_lossy=False)),
        )
