"""Wraps Alembic's migration steps, so that they postpone contractions and update the ledger.

A postponed contraction counts as applied in `alembic_version`, so any revision can follow it. Later
revisions "overtake" it, which means that they run before it does. A revision is refused instead if
it changes the same table or column.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial, wraps
from typing import TYPE_CHECKING, Any

import sqlalchemy as sa
from alembic.util import CommandError, to_tuple

from peerupgrade.base.reading.footprint import Footprint, Name
from peerupgrade.integrations.sql import backfill_record, copies, ledger, removals
from peerupgrade.integrations.sql.columns import dropping, filling, reverting, work
from peerupgrade.integrations.sql.columns.change import ColumnChange, changes_of
from peerupgrade.integrations.sql.columns.expansion import RUNNING, Running
from peerupgrade.integrations.sql.columns.waivers import Waivers
from peerupgrade.integrations.sql.labels import CONTRACT, EXPAND, footprint_of, label
from peerupgrade.integrations.sql.ledger import DUE, Filling, Ledger, Note
from peerupgrade.integrations.sql.table_locks import briefly
from peerupgrade.integrations.sql.transactions import committed, include_ddl, may_commit

if TYPE_CHECKING:
    from alembic.runtime.migration import MigrationContext, RevisionStep
    from alembic.script import Script, ScriptDirectory

log = logging.getLogger("alembic.runtime.migration")  # shown by Alembic's own configuration

# The notes that matter only while a contraction is due.
OF_CONTRACTION = (
    Note.REMOVES,
    Note.DEPENDENTS,
    Note.CLEARED,
    Note.MAPPED,
    Note.UNMAPPED,
    Note.SKIPPED,
    Note.FINDING,
)


def due_footprint(script: Script, known: Ledger) -> Footprint:
    """Return what is left to do of a revision that is a contraction, or has changed columns."""
    if label(script)[1] == CONTRACT:
        return footprint_of(script)
    left = Footprint()
    for change in changes_of(known, script.revision):
        left.removed.add(change.old_name)
        if not change.is_filled:
            left.added |= {Name.of(index.name) for index in change.new_indexes}
        if change.new:
            left.altered.add(change.new_name)
        left.words |= {change.table.lower(), change.old.lower(), change.new.lower()}
    return left


def dependency(script: Script, own: Footprint, earlier: Script, known: Ledger) -> str:
    """Say why a revision cannot overtake a due contraction; "" if it can."""
    if label(earlier)[1] == CONTRACT and earlier.revision in to_tuple(script.dependencies, ()):
        return "it names that revision in depends_on"
    left = due_footprint(earlier, known)
    # The triggers of a replaced column need its type, its default and NOT NULL as they are.
    clash = own.clash_with(left) or min(own.altered & left.altered, default=None)
    return "" if clash is None else f"both concern {clash}"


class Steps:
    """Adapts the steps of one command. In a new database, nothing is postponed."""

    def __init__(
        self, context: MigrationContext, scripts: ScriptDirectory, *, is_new: bool = False
    ) -> None:
        self._context, self._scripts, self._is_new = context, scripts, is_new
        self._connection = None if context.as_sql else context.connection
        self._has_locks = False  # whether the previous step has changed a column
        self._reverted: list[ColumnChange] = []

    def _ledger(self) -> Ledger:
        return Ledger({}, {}) if self._connection is None else Ledger.read(self._connection)

    def upgrading(
        self, steps: Sequence[RevisionStep], enter: Callable[[str], None] = lambda _: None
    ) -> None:
        """Adapt the steps of an upgrade. `enter` is called with the revision before each."""
        if not self._is_new:
            # If the drop of a copied column waits, the old release's writes after the copy are
            # lost.
            copies.check(self._scripts, [step.revision for step in steps])  # mutant: SQL copy
        for step in steps:
            if label(step.revision)[1] or not self._is_new:
                run = partial(self._upgrade, step.revision, step.migration_fn, enter)
                step.migration_fn = wraps(step.migration_fn)(run)  # Alembic logs the name

    def _upgrade(
        self,
        script: Script,
        upgrade: Callable[..., None],
        enter: Callable[[str], None],
        /,
        **options: Any,
    ) -> None:
        self._separate_transaction(script)
        enter(script.revision)
        context, revision, (release, phase) = self._context, script.revision, label(script)
        own = footprint_of(script)
        ledger.create(context, self._connection)
        # Running the contraction now would break the programs that still have the old release.
        if phase == CONTRACT and not self._is_new:  # mutant: postpone
            message = "Revision %s is left to the cluster: it runs once all nodes act at %s"
            log.info(message, revision, release)
            self._warn_of_not_null(script, own)
            if self._connection is not None:
                removals.mark(self._connection, script)
            phase = DUE
        else:
            with self._overtaking(script, own):
                self._briefly(script, partial(self._run, script, partial(upgrade, **options)))
        if phase == EXPAND and self._is_new and own.uses_helpers:
            phase = CONTRACT
        if phase:
            ledger.set_phase(context, revision, phase)
        if phase == EXPAND and _may_have_backfills(script):
            self._note_expansion(script)
        # With this note, an older release can trace the revision back to one that it knows. A
        # revision without a label gets none if it removes something.
        if phase or not own.lost:
            parents = (*to_tuple(script.down_revision, ()), *to_tuple(script.dependencies, ()))
            ledger.write(context, Note.PARENTS, revision, "\n".join(parents))

    def _note_expansion(self, script: Script) -> None:
        context, release = self._context, label(script)[0]
        if self._is_new or not self._is_follow_up(script):
            masters = () if self._connection is None else ledger.masters(self._connection)
            backfill_record.note_first_expansion(context, release, masters, is_new=self._is_new)
        elif self._ledger().get(Note.RELEASE, release) == Filling.NEEDLESS:
            # The database was empty at the release's first expansion, but may have rows by now.
            ledger.write(context, Note.RELEASE, release, Filling.DONE)

    def _is_follow_up(self, script: Script) -> bool:
        """Return True if the database has another hand-written expansion of the same release."""
        ancestors = self._scripts.iterate_revisions(script.revision, "base", inclusive=True)
        applied = {*self._ledger().phases, *(one.revision for one in ancestors)} - {script.revision}
        return any(
            one.revision in applied and label(one) == label(script) and _may_have_backfills(one)
            for one in self._scripts.walk_revisions()
        )

    def _separate_transaction(self, script: Script) -> None:
        """Give a revision that changes columns a transaction of its own, if that is allowed.

        Otherwise it would wait for its locks while it holds those of earlier revisions, and would
        keep its own locks while later revisions run.
        """
        had_locks, self._has_locks = self._has_locks, footprint_of(script).uses_helpers
        is_shared = self._context.impl.transactional_ddl and not self._context.opts.get(
            "transaction_per_migration"
        )
        if (
            (had_locks or self._has_locks)
            and is_shared
            and self._connection is not None
            and not self._is_new
        ):
            with committed(self._context):
                pass

    def _briefly(self, script: Script, run: Callable[[], None]) -> None:
        if self._connection is not None and footprint_of(script).uses_helpers:
            include_ddl(self._connection)
            briefly(self._connection, run)
        else:
            run()

    def _run(self, script: Script, function: Callable[[], None], *, reverts: bool = False) -> None:
        """Call the `upgrade` or the `downgrade` of a revision."""
        running = Running(self._context, script, self._is_new, reverts)
        if self._connection is not None and not reverts:
            running.watch(self._connection)
        token = RUNNING.set(running if label(script)[1] == EXPAND else None)
        try:
            function()
        finally:
            RUNNING.reset(token)
        if self._connection is not None:
            work.restore_triggers(self._connection)
            running.check()

    @contextmanager
    def _overtaking(self, script: Script, own: Footprint) -> Iterator[None]:
        """Let a revision run before the due contractions, or refuse it."""
        known = self._ledger()
        ancestors = self._scripts.iterate_revisions(script.revision, "base", inclusive=True)
        due = [earlier for earlier in ancestors if known.is_due(earlier.revision)]
        for earlier in due:
            # The postponed contraction could remove or undo what this revision changes.
            if reason := dependency(script, own, earlier, known):  # mutant: reused name
                raise CommandError(
                    f"Revision {script.revision} cannot run before the cluster has finished"
                    f" revision {earlier.revision}, because {reason}. {_remedy(earlier)}"
                )
        unfilled = work.unfilled(known, (earlier.revision for earlier in due))
        needed = [one for one in unfilled if own.mentions(one[1].new_name) or not own.is_complete]
        # The revision may read new columns, which would otherwise still be empty.
        filling.fill_all(self._context, needed)  # mutant: fill first
        try:
            yield
        except Exception as error:
            if due and isinstance(error, sa.exc.DBAPIError):
                error.add_note(
                    f"Revision {script.revision} may depend on revision {due[0].revision}, which"
                    f" the cluster has not finished yet. {_remedy(due[0])}"
                )
            raise

    def _warn_of_not_null(self, script: Script, own: Footprint) -> None:
        """Warn of a NOT NULL column that a contraction drops without any expansion before it."""
        release = label(script)[0]
        if self._connection is None or (release, EXPAND) in map(
            label, self._scripts.walk_revisions()
        ):
            return
        inspector = sa.inspect(self._connection)
        for name in sorted(own.lost):
            if name.column and name in _required_columns(inspector, name.table):
                log.warning(
                    "%s stays NOT NULL until then, so a release that no longer writes it cannot"
                    " insert rows. Use remove_column with a default instead.",
                    name,
                )

    def fill(self) -> None:
        """Fill new columns at the end of an upgrade, unless that would keep their tables locked."""
        if self._connection is None:
            return
        was_idle = not self._connection.in_transaction()
        known, scripts = self._ledger(), list(self._scripts.walk_revisions())[::-1]
        unfilled = work.unfilled(known, (script.revision for script in scripts))
        if may_commit(self._context):
            filling.fill_all(self._context, unfilled)
        elif unfilled:
            log.info("New columns are filled when the node starts, because env.py owns the commit")
        for script in scripts:
            for change in (
                changes_of(known, script.revision) if known.is_due(script.revision) else ()
            ):
                dropping.report_dependents(
                    work.statements(self._connection, change), Waivers.of(script)
                )
        if was_idle:  # Alembic would not commit a later command in a transaction that was left open
            self._connection.commit()

    def downgrading(self, steps: Sequence[RevisionStep]) -> None:
        """Adapt the steps of a downgrade, so that it reverts only what has run."""
        for step in steps:
            script = step.revision
            is_postponed = label(script)[1] == CONTRACT or footprint_of(script).uses_helpers
            if self._connection is None and is_postponed:
                raise CommandError(
                    f"--sql cannot revert the contraction {script.revision}, because only the"
                    " database knows whether the cluster has run it: run this downgrade without"
                    " --sql"
                )
            run = partial(self._downgrade, script, step.migration_fn)
            step.migration_fn = wraps(step.migration_fn)(run)

    def _downgrade(self, script: Script, downgrade: Callable[..., None], /, **options: Any) -> None:
        context, revision, (release, phase) = self._context, script.revision, label(script)
        self._separate_transaction(script)
        known, connection = self._ledger(), self._connection
        ledger.create(context, connection)
        has_changes = any(
            known.named(kind, revision) for kind in (Note.COLUMN, Note.DROPPED, Note.RETURNING)
        )
        run = partial(self._run, script, partial(downgrade, **options), reverts=True)
        if connection is not None and has_changes:
            self._revert(connection, revision, run)
        elif known.phases.get(revision) != DUE:
            run()
        ledger.set_phase(context, revision, "")
        ledger.erase(context, revision, Note.PARENTS, Note.TAKEN, *OF_CONTRACTION)
        if phase == EXPAND:
            is_partial = self._is_follow_up(script)
            if _may_have_backfills(script) or not is_partial:
                backfill_record.note_downgrade(context, known, release, is_partial=is_partial)

    def _revert(
        self, connection: sa.Connection, revision: str, downgrade: Callable[[], None]
    ) -> None:
        def begin() -> None:
            downgrade()
            briefly(connection, lambda: reverting.begin(connection, revision))
            ledger.write(connection, Note.DOWNGRADED, revision, "")

        known = self._ledger()
        if known.get(Note.DOWNGRADED, revision) is None:
            reverting.report_lockout(connection, revision)
            # The new columns are about to be dropped, so this is the last chance to warn of losses.
            reverting.report_losses(self._context, connection, revision)
            include_ddl(connection)
            briefly(connection, begin)
        reverting.finish(self._context, connection, revision)
        ledger.erase(connection, revision, Note.DOWNGRADED)
        self._reverted += changes_of(known, revision)

    def validate(self) -> None:
        """At the end of a downgrade, validate the foreign keys that it has restored."""
        for change in self._reverted:
            assert self._connection is not None
            reverting.validate_foreign_keys(
                self._context, work.statements(self._connection, change)
            )


def _required_columns(inspector: sa.Inspector, table: str) -> set[Name]:
    """Return the columns for which an insert must give a value.

    `table` comes from a footprint, so it is in lower case and may begin with a schema. The database
    would not find it by that name.
    """
    schemas = inspector.get_schema_names() if "." in table else []
    return {
        Name.of(found, column["name"], schema)
        for schema in (None, *(one for one in schemas if table.startswith(f"{one.lower()}.")))
        for found in inspector.get_table_names(schema)
        if Name.of(found, schema=schema).table == table
        for column in inspector.get_columns(found, schema)
        if not column["nullable"] and not column["default"]
    }


def _may_have_backfills(expansion: Script) -> bool:
    footprint = footprint_of(expansion)
    return bool(footprint.added) or not footprint.uses_helpers


def _remedy(due: Script) -> str:
    return (
        f"First deploy the release that added {due.revision}, without the later revision, and let"
        " the cluster finish it. Even a database that is catching up cannot skip that release."
    )
