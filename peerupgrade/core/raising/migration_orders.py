"""An operator's commands about one migration: run it, or let it count as finished."""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.data.before_hooks import absent_hooks, unrecorded_hooks
from peerupgrade.core.data.migrations import has_finished, owed_notes, unrecorded_migrations
from peerupgrade.core.messages.requests import DecideMigration, SkipMigration
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.migration_notes import BeforeHook, Migration, MigrationNote, NoteState
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot, is_formed
from peerupgrade.core.model.ways import Refusal, look
from peerupgrade.core.refusals import unverified_error


class MigrationOrder(Struct, frozen=True):
    """The command to run a lost or missed migration or, with `is_done`, to skip a migration."""

    migration: Migration
    is_done: bool
    by: str
    reason: str = ""


def order_migration(snapshot: Snapshot, order: MigrationOrder) -> DecideMigration | SkipMigration:
    """Return the request for an order, or raise `RefusedError`. `snapshot` must have all hooks."""
    migration = order.migration
    if not snapshot.verified:
        raise unverified_error()
    if is_formed(snapshot) and order.is_done and (skip := _skip_of_before_hook(snapshot, order)):
        return skip
    if is_formed(snapshot) and (note := _undecided_note(snapshot, order)):
        # A migration may build on an older one that is lost, too, so that one is decided first.
        if not order.is_done:  # mutant: R85 order
            _check_sequence(snapshot, migration)
        return _decision(snapshot, order, note)
    if order.is_done:  # the store checks that it has begun
        return SkipMigration(migration.version, migration.name, order.by, order.reason)
    why = "has finished" if has_finished(snapshot, migration) else "does not wait for an order"
    listed = look("peerupgrade why shows the version and the name of each migration that waits")
    raise Refusal(f"the {migration} {why}", Rule.NO_MIGRATION, listed)


def _skip_of_before_hook(snapshot: FormedSnapshot, order: MigrationOrder) -> DecideMigration | None:
    """Return the request that skips a `before` hook, if that is awaited or was missed."""
    record, version, name = snapshot.record, order.migration.version, order.migration.name
    absent = (BeforeHook(note.version, note.name) for note in absent_hooks(snapshot))
    if BeforeHook(version, name) not in (*absent, *unrecorded_hooks(snapshot)):
        return None
    return DecideMigration(
        revision=record.revision,
        notes=record.migration_notes,
        version=version,
        name=name,
        is_done=True,
        kind=f"{HistoryKind.MIGRATION_SKIPPED} {version} {name}",
        by=order.by,
        reason=order.reason,
        phase=HookPhase.BEFORE,
    )


def _check_sequence(snapshot: FormedSnapshot, migration: Migration) -> None:
    for note in snapshot.record.open_notes:
        if note.state is NoteState.LOST and note.migration.version < migration.version:
            first = look("decide on that one first; peerupgrade why shows both commands")
            message = f"the {migration} may build on the {note.migration}, which is lost"
            raise Refusal(message, Rule.NO_MIGRATION, first)


def _undecided_note(snapshot: FormedSnapshot, order: MigrationOrder) -> MigrationNote | None:
    """Return the note of the migration that an order is about, if it awaits such an order."""
    record, migration = snapshot.record, order.migration
    if has_finished(snapshot, migration):
        return None
    if migration in unrecorded_migrations(snapshot):
        return MigrationNote(migration, NoteState.REGISTERED, 0, 0, is_late=True)
    waiting = list(record.open_notes)
    if order.is_done and migration.hook.key not in snapshot.steps:
        waiting += owed_notes(snapshot)
    return next((note for note in waiting if note.migration == migration), None)


def _decision(
    snapshot: FormedSnapshot, order: MigrationOrder, note: MigrationNote
) -> DecideMigration:
    record, version, name = snapshot.record, note.migration.version, note.migration.name
    state, kind = NoteState.ORDERED, HistoryKind.MIGRATION_ORDERED
    if order.is_done:
        state, kind = NoteState.FINISHED, HistoryKind.MIGRATION_SKIPPED
    notes = {other.migration: other for other in record.migration_notes}
    notes[note.migration] = replace(note, state=state, at_ms=snapshot.now_ms, era=record.era)
    return DecideMigration(
        revision=record.revision,
        notes=tuple(notes[migration] for migration in sorted(notes)),
        version=version,
        name=name,
        is_done=order.is_done,
        kind=f"{kind} {version} {name}",
        by=order.by,
        reason=order.reason,
    )
