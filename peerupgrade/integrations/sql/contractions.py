"""Decides whether a due contraction may run, and runs it. Everything here blocks its thread.

A contraction cannot be undone, so all of this must hold:

- Older releases are gone. The time is noted once, and `contract_after` counts from then.
- Its backfills are complete, and its new columns are filled.
- No member maps what it removes. Versions cannot show that, because the release that stops mapping
  a column may have the same version as the one before it. So each member notes its models in the
  database. After the last such member has gone, another bake time keeps a rollback possible.
- It does not overtake a due contraction that concerns the same table or column.
- No value is lost with an old column, and nothing needs it; see `old_columns` and `removals`.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial

import sqlalchemy as sa
from msgspec.structs import replace

from peerupgrade.base.reading.footprint import Name
from peerupgrade.core.raising.contractions import HAS_DELAY, ContractionLimits, Wait
from peerupgrade.integrations.sql import backfill_record, ledger, removals
from peerupgrade.integrations.sql.columns import work
from peerupgrade.integrations.sql.fence import Fence
from peerupgrade.integrations.sql.history import History, Revision, State, operations
from peerupgrade.integrations.sql.labels import CONTRACT
from peerupgrade.integrations.sql.ledger import Ledger, Note
from peerupgrade.integrations.sql.lock import exclusive
from peerupgrade.integrations.sql.models import MappedColumn, allows_null, existing, mapped_columns
from peerupgrade.integrations.sql.overtaking import dependency, due_footprint
from peerupgrade.integrations.sql.steps import OF_CONTRACTION
from peerupgrade.integrations.sql.table_locks import briefly, repeating

_log = logging.getLogger("peerupgrade")

_ATTEMPTS = 6  # after this many, operators are told, and the cluster tries again later


class _StillMappedError(Exception):
    """Rolls back a contraction that has removed a mapped column."""


class Contractions:
    """The contractions of one database, as one process sees them."""

    def __init__(self, engine: sa.Engine, history: History) -> None:
        self._engine, self._history = engine, history

    def _mapped_column(self, revision: Revision, known: Ledger) -> MappedColumn | None:
        """Return a column that this process maps, and that the contraction removes."""
        found = (Name(*one.split("\n")) for one in known.named(Note.REMOVES, revision.id))
        lost = {*due_footprint(revision.script, known).lost, *found}
        # An ORM selects every mapped column, so all queries of such a model would fail.
        columns = mapped_columns(self._history.modules)  # mutant: mapped column
        return min((column for column in columns if column.name.is_in(lost)), key=str, default=None)

    def note_models(self, state: State, member: str) -> None:
        """Note in the database which contractions would remove a column that this member maps."""
        for revision in filter(state.owes, self._history.revisions):
            column = self._mapped_column(revision, state.ledger)
            if column and state.ledger.get(Note.MAPPED, revision.id, member) is None:
                with self._engine.begin() as connection:
                    ledger.write(connection, Note.MAPPED, revision.id, column, member)
            elif not column and state.ledger.get(Note.MAPPED, revision.id, member):
                # The member has come back under its name, with a release that no longer maps the
                # column. The note is moved to a name that no member has. `_timing_wait` then treats
                # it like that of a member that has left, and starts a bake time.
                with self._engine.begin() as connection:
                    ledger.erase(connection, revision.id, Note.MAPPED, name=member)
                    ledger.write(connection, Note.MAPPED, revision.id, "", f"{member} before")

    def note(self, revision: Revision, fence: Fence, kind: Note, now_ms: int) -> None:
        """Note when something first became true of a due contraction."""
        with self._engine.begin() as connection:
            fence.enter(connection)
            known = Ledger.read(connection)
            if known.is_due(revision.id) and known.get(kind, revision.id) is None:
                ledger.write(connection, kind, revision.id, now_ms)

    def check(
        self, revision: Revision, fence: Fence, limits: ContractionLimits | None
    ) -> Wait | None:
        """Return why a contraction waits. A standalone node has no `limits`."""
        with self._engine.begin() as connection:
            fence.enter(connection)
            known = Ledger.read(connection)
            if not known.is_due(revision.id):
                return None
            timing = self._timing_wait(connection, revision, known, limits) if limits else None
            if wait := self._obstacle(revision, known) or timing:
                return wait
            if revision.phase != CONTRACT:
                return None
            reason = removals.obstacle(connection, revision.script, known)
            if not reason and not known.named(Note.BACKFILL, revision.release):
                change = (one for one in self._history.revisions if one.release == revision.release)
                expansions = [one.footprint for one in change if one.phase != CONTRACT]
                reason = removals.unfilled(connection, revision.script, expansions)
            return Wait(reason, needs_operator=True) if reason else None

    def run(self, revision: Revision, fence: Fence) -> Wait | None:
        """Run a hand-written contraction that has passed `check`, or return why it must wait."""
        try:
            self._run(revision, fence)
        except _StillMappedError as error:
            column = error.args[0]
            with self._engine.begin() as connection:
                ledger.write(connection, Note.REMOVES, revision.id, "", "\n".join(column.name))
            return _still_mapped(column)
        return None

    def _obstacle(self, revision: Revision, known: Ledger) -> Wait | None:
        """Return why the state of the database or this process's models forbid a contraction."""
        if column := self._mapped_column(revision, known):
            return _still_mapped(column)
        # Until the backfills are complete, the old columns have the only copy of some values.
        if wait := backfill_record.unfinished(known, revision.release):  # mutant: backfill first
            return wait
        # The same holds for the new columns of `replace_column`.
        if work.unfilled(known, [revision.id]):  # mutant: drop unfilled
            return Wait(
                "its new columns are not filled. Run `alembic upgrade head`", needs_operator=True
            )
        own = due_footprint(revision.script, known)
        ancestors = self._history.ancestry([revision.id])
        # An earlier contraction that is still due may read what this one removes.
        for earlier in self._history.revisions:  # mutant: drop order
            if earlier is not revision and earlier.id in ancestors and known.is_due(earlier.id):
                if reason := dependency(revision.script, own, earlier.script, known):
                    return Wait(f"it cannot overtake {earlier.id}, because {reason}")
                # The order is also kept if the source does not show all that this revision changes,
                # or if both belong to one release, whose author relies on their order.
                # mutant: same release
                if not own.is_complete or earlier.release == revision.release:
                    return Wait(f"it follows {earlier.id}")
        return None

    def _timing_wait(
        self,
        connection: sa.Connection,
        revision: Revision,
        known: Ledger,
        limits: ContractionLimits,
    ) -> Wait | None:
        """Return why it is too early for a contraction, and remove the notes of former members."""
        models = known.named(Note.MAPPED, revision.id)
        unmapped_ms = known.get(Note.UNMAPPED, revision.id)
        for member in models.keys() - limits.members:
            unmapped_ms = str(limits.now_ms)
            ledger.erase(connection, revision.id, Note.MAPPED, name=member)
            ledger.write(connection, Note.UNMAPPED, revision.id, unmapped_ms)
        # Another member may have other models than this process, even at the same version.
        if present := sorted(models.keys() & limits.members):  # mutant: member maps
            return _still_mapped(f"on {present[0]}, {models[present[0]]}")
        cleared_ms = int(known.get(Note.CLEARED, revision.id) or limits.now_ms)
        # The author may want to keep the old values for a while after the old release is gone.
        delay_ms = self._history.delay_ms(revision)  # mutant: contract_after
        if delay_ms and limits.now_ms < cleared_ms + delay_ms:
            return Wait(HAS_DELAY, cleared_ms + delay_ms)
        # A member that lacks the revision cannot have noted its models, and may still map the
        # column.
        # mutant: divided drop
        if limits.is_divided:
            return limits.doubt
        # The release that last mapped the column must be able to return for another bake time.
        # mutant: unmapped bake
        return None if unmapped_ms is None else limits.bake_wait(int(unmapped_ms))

    def _run(self, revision: Revision, fence: Fence) -> None:
        with self._engine.connect() as connection:
            context = self._history.context(connection)
            # The fence lets only one node work at a time, but its lock ends with the first commit.
            # A revision that commits by itself therefore needs the advisory lock, too.
            commits = revision.footprint.commits
            with (
                exclusive(connection) if commits else nullcontext(),
                operations(context),
                context.begin_transaction(_per_migration=True),
            ):
                fenced(connection, fence, partial(self._upgrade, connection, revision, fence))

    def _upgrade(self, connection: sa.Connection, revision: Revision, fence: Fence) -> None:
        """Run a revision, and check the result, because its source may not show all it removes."""
        if not Ledger.read(connection).is_due(revision.id):
            return
        mapped = existing(connection, mapped_columns(self._history.modules))
        altered = revision.footprint.altered
        optional = {name for name in altered if allows_null(connection, name)}
        revision.script.module.upgrade(**self._history.arguments(revision.script))
        if lost := mapped - existing(connection, mapped):
            # The source did not show this removal, so `check` missed it. Roll it back.
            raise _StillMappedError(min(lost, key=str))  # mutant: hidden drop
        fence.enter(connection)
        required = {name for name in optional if not allows_null(connection, name)}
        for name in required | revision.footprint.lost:
            ledger.write(connection, Note.TAKEN, revision.id, "", "\n".join(name))
        note_contracted(connection, revision)


def fenced(connection: sa.Connection, fence: Fence, change: Callable[[], object]) -> None:
    """Change tables after entering the fence, and retry a few times if a table is locked."""
    enter = partial(fence.enter, connection)
    repeating(connection, lambda: briefly(connection, change), enter, _ATTEMPTS)


def note_contracted(connection: sa.Connection, revision: Revision) -> None:
    """Record in a contraction's last transaction that it has run."""
    ledger.set_phase(connection, revision.id, CONTRACT)
    ledger.erase(connection, revision.id, *OF_CONTRACTION)
    work.restore_triggers(connection)
    _log.info("The contraction %s has run.", revision.id)


def about(revision: Revision, wait: Wait) -> Wait:
    """Return a wait whose reason names its contraction."""
    return replace(wait, reason=f"the contraction {revision.id} waits, because {wait.reason}")


def _still_mapped(what: object) -> Wait:
    remedy = (
        "If a later revision adds that column again, go back to the release that added this"
        " contraction until it has run. Otherwise deploy a release that does not map the column"
    )
    return Wait(f"{what}. {remedy}", needs_operator=True)
