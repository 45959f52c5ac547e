"""Begins the changes of a revision, and checks before its commit that both releases can work."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

import sqlalchemy as sa

from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql.columns import (
    batches,
    comparison,
    dropping,
    filling,
    replicas,
    work,
)
from peerupgrade.integrations.sql.columns.change import ColumnChange
from peerupgrade.integrations.sql.columns.statements import Statements, quoted
from peerupgrade.integrations.sql.columns.waivers import Waivers
from peerupgrade.integrations.sql.labels import footprint_of
from peerupgrade.integrations.sql.ledger import Ledger
from peerupgrade.integrations.sql.sqlstates import first_line, is_about_value

if TYPE_CHECKING:
    from alembic.runtime.migration import MigrationContext
    from alembic.script import Script

log = logging.getLogger("alembic.runtime.migration")


@dataclass(frozen=True, slots=True)
class Running:
    """The revision that is running.

    Attributes:
        at_once: Whether the database is new. No release uses it then, so the old column is dropped
            at once. The checks for two releases side by side are skipped, so that they cannot
            refuse a history that has run before.
        reverts: Whether its `downgrade` runs.
        lossy: What the operator lets a downgrade lose.
    """

    context: MigrationContext
    script: Script
    at_once: bool
    reverts: bool
    lossy: Waivers
    _rules: list[tuple[Statements, object]] = field(default_factory=list)
    _begun: list[tuple[Statements, Mapping[str, str]]] = field(default_factory=list)

    def watch(self, connection: sa.Connection) -> None:
        """Remember NOT NULL and the defaults of the columns that are still being replaced.

        `check` refuses the revision if it changes them.
        """
        known = Ledger.read(connection)
        for revision, change in work.in_progress(known):
            if change.new and known.is_due(revision):
                sql = work.statements(connection, change)
                self._rules.append((sql, _rules(sql)))

    def begin(self, sql: Statements) -> None:
        """Expand the table of a change."""
        change, waivers = sql.change, Waivers.of(self.script)
        is_shared = bool(change.new) and not self.at_once
        if is_shared:
            # The triggers rely on the type, the default and NOT NULL of both columns.
            if change.new_name in footprint_of(self.script).altered:  # mutant: altered column
                raise _altered(change)
            sql.catalog.check_shared_use(waivers.ignored_dependents)
        elif not self.at_once:
            _keep_cascades(change)
        work.note(sql.connection, self.script.revision, change)
        if change.new:
            _convert_sample(sql)
            sql.lock()
        writes = sql.catalog.try_writes(change.new) if is_shared else {}
        if change.new:
            sql.expand()
        else:
            sql.release()
        if is_shared:
            self._rules.append((sql, _rules(sql)))
        if self.at_once:
            self._complete(sql, waivers)
        else:
            self._begun.append((sql, writes))

    def _complete(self, sql: Statements, waivers: Waivers) -> None:
        if sql.change.new:
            _check_expressions(sql)
            filling.fill(sql)
            if lost := comparison.losses(
                sql, lambda _: None, is_lossy=waivers.is_lossy(sql.change)
            ):
                log.warning("%s. The column is dropped anyway, because the database is new.", lost)
        dropping.drop(sql, self.script.revision)

    def check(self) -> None:
        """Refuse the revision, at its end, if a release could not write or would be misread."""
        for sql, rules in self._rules:
            # The source does not show every change, so the catalog is compared as well.
            if _rules(sql) != rules:  # mutant: altered rules
                raise _altered(sql.change)
        for sql, writes in self._begun:
            if writes and (
                failure := dropping.broken_write(writes, sql.catalog.try_writes(sql.change.new))
            ):
                raise sql.change.refusal(
                    f"with the new column, {failure}",
                    "change the trigger or the constraint that causes this",
                )
            if sql.change.new:
                _check_expressions(sql)
            else:
                sql.briefly(partial(_check_removal, sql, Waivers.of(self.script)))
            _warn(sql)


RUNNING: ContextVar[Running | None] = ContextVar("expansion", default=None)


def _keep_cascades(change: ColumnChange) -> None:
    """Refuse a removal that would end a cascade on which the previous release may rely.

    The key cannot stay as it is either: the new release does not know the column, and would delete
    rows without meaning to.
    """
    for key in change.before.foreign_keys:
        is_dropped = change.has_value or key.is_composite
        for action in ("ON DELETE CASCADE", *["ON UPDATE CASCADE"] * is_dropped):
            if action in key.definition:
                schema = f", schema={change.schema!r}" if change.schema else ""
                raise change.refusal(
                    f"that would end the {action} from {key.parent} at once, also for the running"
                    " release",
                    "first deploy a release that does not rely on that cascade. Once none does,"
                    f" write `op.drop_constraint({key.name!r}, {change.table!r}{schema})` before"
                    " remove_column",
                )


def _check_removal(sql: Statements, waivers: Waivers) -> None:
    """Refuse a removal if the new release could not write while the column waits."""
    change, omitted = sql.change, dropping.removed_columns(sql)
    for rule in sql.catalog.restrictions(omitted):
        # An index cannot be waived if the column has a default, because all rows of the new release
        # then have the same value, and may collide.
        may_be_ignored = rule.kind == "check" or not (change.default or change.before.default)
        if not (may_be_ignored and rule.name in waivers.ignored_dependents):
            raise change.refusal(
                f"until the drop, {rule} may reject the rows that the new release writes without"
                f" {' and '.join(sorted(omitted))}",
                f"drop that {rule.kind} earlier in the revision; it goes with the column anyway",
            )
    if failure := dropping.broken_write(sql.catalog.try_writes(), sql.catalog.try_writes(*omitted)):
        raise change.refusal(
            f"without a value for it, {failure}",
            "give another `default`, or change the trigger or the constraint that causes this",
        )


def _warn(sql: Statements) -> None:
    """Warn of the side effects that a change has while both releases run."""
    change = sql.change
    replicas.warn(sql.connection, sql.table, change.old_name, change.new)
    if change.converts and (inputs := comparison.other_inputs(sql)):
        log.warning(
            "%s is not computed again when %s changes, and such a row will hold back the drop. To"
            " merge columns, write the revisions by hand.",
            *(change.new_name, " or ".join(inputs)),
        )


def _rules(sql: Statements) -> object:
    return sql.catalog.rules(sql.change.old), sql.catalog.rules(sql.change.new)


def _altered(change: ColumnChange) -> ConfigError:
    return change.refusal(
        f"the revision also alters {change.new} or {change.old}, whose triggers rely on their"
        f" types, defaults and NOT NULL",
        f"alter {change.old} before replace_column, which carries that over, or alter {change.new}"
        f" after the cluster has dropped {change.old}",
    )


def _convert_sample(sql: Statements) -> None:
    """Try the conversion on the first and last rows, so that it fails before the commit."""
    change = sql.change
    up, down = sql.as_stored(change.up, change.type), sql.as_stored(change.down, change.before.type)
    for direction in ("ASC", "DESC") if change.converts else ():
        order = ", ".join(f"{quoted(name)} {direction}" for name in change.before.key)
        rows = f"SELECT * FROM {sql.table} ORDER BY {order} LIMIT {batches.ROWS}"
        rows = f"SELECT *, {up} AS {sql.new} FROM ({rows}) AS {quoted(change.table)}"
        counts = f"count(*) - count({sql.new}), count({down})"
        try:
            empty = sql.run(f"SELECT {counts} FROM ({rows}) AS {quoted(change.table)}").scalar()
        except sa.exc.DBAPIError as error:
            if not is_about_value(error):
                raise
            reason = f"the conversion fails ({first_line(error)})"
            raise change.refusal(
                reason, "correct such values, or let `up` and `down` handle them"
            ) from None
        # The new column inherits NOT NULL, so the fill would fail after the revision is committed.
        if empty and change.before.is_required:  # mutant: null sample
            raise change.refusal(
                "it is NOT NULL, but `up` gives NULL for some rows",
                f"complete `up`; or allow NULL in {change.old} and drop its default, earlier in"
                f" the revision",
            )


def _check_expressions(sql: Statements) -> None:
    """Compile `up`, `down` and the default, so that a mistake shows now and not in a request."""
    change = sql.change
    for column, value in ((sql.new, change.up), (sql.old, change.down), (sql.new, change.default)):
        if value:
            sql.run(f"EXPLAIN UPDATE {sql.table} SET {column} = ({value})").all()
