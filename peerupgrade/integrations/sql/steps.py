"""Wraps Alembic's migration steps, so that they postpone contractions and update the ledger."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from functools import partial, wraps
from typing import TYPE_CHECKING, Any

import sqlalchemy as sa
from alembic.util import CommandError, to_tuple

from peerupgrade.base.reading.footprint import Footprint, Name
from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql import backfill_record, copies, ledger, overtaking, removals
from peerupgrade.integrations.sql.columns import dropping, filling, reverting, work
from peerupgrade.integrations.sql.columns.change import ColumnChange, changes_of
from peerupgrade.integrations.sql.columns.expansion import RUNNING, Running
from peerupgrade.integrations.sql.columns.waivers import Waivers
from peerupgrade.integrations.sql.labels import CONTRACT, EXPAND, footprint_of, label
from peerupgrade.integrations.sql.ledger import DUE, Filling, Ledger, Note
from peerupgrade.integrations.sql.overlap import guard
from peerupgrade.integrations.sql.privileges import explaining_denials
from peerupgrade.integrations.sql.table_locks import briefly, limited
from peerupgrade.integrations.sql.tables import Tables
from peerupgrade.integrations.sql.transactions import committed, include_ddl, may_commit
from peerupgrade.integrations.sql.users import Users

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


def check_copies(
    scripts: ScriptDirectory, pending: Sequence[Script], known: Ledger, users: Users | None
) -> None:
    """Raise `ConfigError` if a pending revision would drop writes that a copy has missed."""
    if not pending:
        return
    # Only a revision that has run in an existing database has noted its parents, unless it has a
    # label. Its release is then noted as needing no backfill.
    earlier = [
        one
        for one in scripts.walk_revisions()
        if known.get(Note.PARENTS, one.revision) is not None
        if known.get(Note.RELEASE, label(one)[0]) != Filling.NEEDLESS and footprint_of(one).added
    ]
    copies.check(scripts, pending)
    # An operator who stops all members for each deploy has missed no writes.
    try:
        copies.check(scripts, pending, earlier)
    except ConfigError:
        if users is not None and users.reason_for(is_labelled=True):
            raise


def note_copies(
    context: MigrationContext, connection: sa.Connection, steps: Sequence[RevisionStep]
) -> None:
    """In a project without labels, note the revisions that copy from an existing table.

    The first label may be that of the contraction which drops the original, and `check_copies` must
    find those revisions then.
    """

    def run(script: Script, upgrade: Callable[..., None], /, **options: Any) -> None:
        upgrade(**options)
        with explaining_denials(connection.engine.url):
            ledger.create(context, connection)
            _note_parents(context, script)

    for step in steps:
        own = footprint_of(step.revision)
        if own.added and not own.lost and copies.writes_rows(own):
            tables = Tables.read(connection, own.words).columns
            names = (Name(table, column) for table in tables for column in ("", *tables[table]))
            if any(copies.copies(own, name) for name in names):
                noting = partial(run, step.revision, step.migration_fn)
                step.migration_fn = wraps(step.migration_fn)(noting)  # Alembic logs the name


def _note_parents(context: MigrationContext, script: Script) -> None:
    parents = (*to_tuple(script.down_revision, ()), *to_tuple(script.dependencies, ()))
    ledger.write(context, Note.PARENTS, script.revision, "\n".join(parents))


class Steps:
    """Adapts the steps of one command. In a new database, nothing is postponed.

    `users` is None if the command only prints SQL.
    """

    def __init__(
        self,
        context: MigrationContext,
        scripts: ScriptDirectory,
        users: Users | None,
        *,
        is_new: bool = False,
    ) -> None:
        self._context, self._scripts, self._is_new = context, scripts, is_new
        self._users = users
        self._connection = None if context.as_sql else context.connection
        self._has_locks = False  # whether the previous step has changed a column
        self._waits, self._lossy = True, Waivers(frozenset(), frozenset())
        self._reverted: list[ColumnChange] = []

    def _ledger(self) -> Ledger:
        return Ledger({}, {}) if self._connection is None else Ledger.read(self._connection)

    def upgrading(
        self,
        steps: Sequence[RevisionStep],
        enter: Callable[[str], None] = lambda _: None,
        *,
        waits: bool = True,
    ) -> None:
        """Adapt the steps of an upgrade. `enter` is called with the revision before each.

        `waits` is False if the cluster is about to run the contractions that the steps mark.
        """
        self._waits, pending = waits, [step.revision for step in steps]
        if not self._is_new:
            # If the drop of a copied column waits, the old release's writes after the copy are
            # lost.
            check_copies(self._scripts, pending, self._ledger(), self._users)  # mutant: SQL copy
            if self._connection is not None and self._users is not None:
                guard(self._connection, steps, self._users)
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
            if self._connection is not None:
                if self._waits:
                    self._check_wait(self._connection, script)
                removals.mark(self._connection, script)
            message = "Revision %s is left to the cluster: it runs once all nodes act at %s"
            log.info(message, revision, release)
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
            _note_parents(context, script)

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
        running = Running(self._context, script, self._is_new, reverts, self._lossy)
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
        due = overtaking.check(self._scripts, script, known)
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
                    f" the cluster has not finished yet. {overtaking.remedy(due[0])}"
                )
            raise

    def _check_wait(self, connection: sa.Connection, script: Script) -> None:
        wanted = (label(script)[0], EXPAND)
        expansions = [one for one in self._scripts.walk_revisions() if label(one) == wanted]
        removals.check_wait(connection, script, list(map(footprint_of, expansions)))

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

    def downgrading(self, steps: Sequence[RevisionStep], lossy: Collection[str]) -> None:
        """Adapt the steps of a downgrade, so that it reverts only what has run.

        `lossy` are the new columns of which the operator lets it lose values.
        """
        known, self._lossy = self._ledger(), Waivers(frozenset(lossy), frozenset())
        for step in steps:
            script = step.revision
            is_postponed = label(script)[1] == CONTRACT or footprint_of(script).uses_helpers
            if self._connection is None and is_postponed:
                raise CommandError(
                    f"--sql cannot revert the contraction {script.revision}, because only the"
                    " database knows whether the cluster has run it: run this downgrade without"
                    " --sql"
                )
            if self._users is not None:
                reverting.check_lockout(known, script.revision, self._users)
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
        if connection is None:
            run()
        elif has_changes:
            self._revert(connection, revision, run)
        elif known.phases.get(revision) != DUE:
            limited(connection, run)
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
            # The new columns are about to be dropped, so this is the last chance to keep values.
            reverting.check_losses(self._context, connection, revision, self._lossy)
            include_ddl(connection)
            briefly(connection, begin)
        reverting.finish(self._context, connection, revision, self._lossy)
        ledger.erase(connection, revision, Note.DOWNGRADED)
        self._reverted += changes_of(known, revision)

    def validate(self) -> None:
        """At the end of a downgrade, validate the foreign keys that it has restored."""
        for change in self._reverted:
            assert self._connection is not None
            reverting.validate_foreign_keys(
                self._context, work.statements(self._connection, change)
            )


def _may_have_backfills(expansion: Script) -> bool:
    footprint = footprint_of(expansion)
    return bool(footprint.added) or not footprint.uses_helpers
