"""How the master keeps the notes about migrations up to date; `migrations` says what they are for.

    registered -> finished -> (dropped when the data version has passed a newer migration)
                  finished -> lost -> ordered -> finished

Members do not say which program they are. So when the last member with a migration is gone, its
program may be stopped, or its release may have been withdrawn. The note is dropped at any sign of a
withdrawal. If that sign misleads, the migration is reported as missed when its program returns.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from peerupgrade.core.data.migrations import (
    begun_at,
    has_finished,
    recorded_above,
    registrations,
)
from peerupgrade.core.data.progress import format_version, hook_versions
from peerupgrade.core.model import groups
from peerupgrade.core.model.good_release import is_rejected_release
from peerupgrade.core.model.hook_names import named_hooks
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.migration_notes import (
    Migration,
    MigrationNote,
    NoteState,
    named_migrations,
)
from peerupgrade.core.model.record import FormedRecord
from peerupgrade.core.model.snapshot import FormedSnapshot
from peerupgrade.core.model.versions import Version

_PHASE = HookPhase.MIGRATION


def due_notes(snapshot: FormedSnapshot, now_ms: int) -> tuple[MigrationNote, ...]:
    """Return the notes that the cluster record should have now, the oldest version first."""
    record = snapshot.record
    notes = {note.migration: note for note in record.migration_notes}

    def enter(migration: Migration, state: NoteState) -> None:
        known = notes.get(migration)
        if known is None or known.state is not state:
            note = known or MigrationNote(migration, state, now_ms, record.era)
            previous = record.data if state is NoteState.LOST else None
            notes[migration] = replace(
                note, state=state, at_ms=now_ms, era=record.era, previous=previous
            )

    for migration in registrations(snapshot).keys() - notes.keys():
        # The note makes the data version wait, even if the program is stopped at the raise (R86).
        if migration.version > record.acting:  # mutant: R86
            enter(migration, NoteState.REGISTERED)
    for migration in _known_as_finished(snapshot):
        known = notes.get(migration)
        # The store has lost the end of this migration, and running it again could do harm (R85).
        if not has_finished(snapshot, migration) and _may_be_lost(record, known):  # mutant: R85
            enter(migration, NoteState.LOST)
    due = (one for one in registrations(snapshot) if record.data < one.version <= record.acting)
    for migration in {*notes, *due}:
        if has_finished(snapshot, migration):
            enter(migration, NoteState.FINISHED)
    kept = (_kept(snapshot, notes[migration]) for migration in sorted(notes))
    return tuple(filter(None, kept))


def with_data_version(record: FormedRecord, version: Version) -> FormedRecord:
    """Return the record with a higher data version, and without what has only led there."""
    risen = replace(
        record,
        data=version,
        announced_steps=tuple(step for step in record.announced_steps if step[1] > version),
        first_migrated_from=recorded_above(record) or record.data,
    )
    notes = tuple(note for note in record.migration_notes if _is_needed(risen, note))
    return replace(risen, migration_notes=notes)


def _known_as_finished(snapshot: FormedSnapshot) -> Iterator[Migration]:
    """Yield the migrations above the data version that have finished, as the members remember."""
    record = snapshot.record
    for note in record.migration_notes:
        # In the middle of an upgrade, only the note shows that this migration has finished.
        # mutant: R85 during
        if note.state is NoteState.FINISHED and note.migration.version > record.data:
            yield note.migration
    if record.migrated is None or record.migrated <= record.data:
        return
    candidates = {
        replace(one, version=record.migrated) if one.hook.is_command else one
        for one in registrations(snapshot)
    }
    # A backup may be from the middle of a migration that no release has any longer.
    for version in {hook.version for hook in snapshot.steps.values() if not hook.finished}:
        is_kept = any(version in hook_versions(one, _PHASE) for one in snapshot.members.values())
        candidates |= set() if is_kept else begun_at(snapshot, version)
    yield from (one for one in candidates if record.data < one.version <= record.migrated)


def _may_be_lost(record: FormedRecord, note: MigrationNote | None) -> bool:
    """False if an operator has decided on a migration since the store has last lost writes."""
    if note is None or note.state is NoteState.REGISTERED:
        return True
    return note.state is NoteState.FINISHED and note.era != record.era


def _is_needed(record: FormedRecord, note: MigrationNote) -> bool:
    version = note.migration.version
    if note.is_open or version > record.data:
        return True
    # The newest ones outlast their upgrade. If their program is stopped during a restore, nothing
    # else shows that they have run, and a rollback past them would be allowed.
    if _forbids_rollback(note) and not any(  # mutant: R85 newest
        _forbids_rollback(other) and version < other.migration.version <= record.data
        for other in record.migration_notes
    ):
        return True
    # A backup from before a late run would otherwise make the migration look missed again.
    return note.is_late and version > (recorded_above(record) or version)


def _forbids_rollback(note: MigrationNote) -> bool:
    return note.state is NoteState.FINISHED and not note.migration.hook.is_command


def _kept(snapshot: FormedSnapshot, note: MigrationNote) -> MigrationNote | None:
    """Return a note with its present member, or None if it is to be dropped."""
    if not _is_needed(snapshot.record, note):
        return None
    if note.state is not NoteState.REGISTERED:
        return note
    names = registrations(snapshot).get(note.migration)
    if not names:
        # No member will ever run the migration of a withdrawn release, so nothing may wait for it.
        return None if _is_withdrawn(snapshot, note) else note  # mutant: R86 withdrawn
    member = snapshot.members[note.member if note.member in names else min(names)]
    return replace(note, member=member.id, release=member.installed)


def _is_withdrawn(snapshot: FormedSnapshot, note: MigrationNote) -> bool:
    """True if there is a sign that a migration which no member has now will not come back."""
    record, version = snapshot.record, note.migration.version
    release = note.release or version
    if note.member in snapshot.members:  # it has returned without the migration
        return True
    if is_release_withdrawn(record, release, version):
        return True
    installed = groups.by_installed(snapshot)
    if installed and installed[0][0] > release and begun_at(snapshot, version):
        return True  # a newer release has corrected the migrations of this version
    return any(
        _takes_its_place(note, member)
        for member in groups.members_where(snapshot, _may_take_a_place)
    )


def is_release_withdrawn(record: FormedRecord, release: Version, version: Version) -> bool:
    """True if the release that has brought a hook for `version` can no longer serve."""
    is_reverted = format_version(record.scheme, version.text) != version  # R60
    return is_reverted or record.acting > release or is_rejected_release(record, release)


def _may_take_a_place(member: Member) -> bool:
    return (member.ephemeral and not member.observes) or _hides_names(member)


def _takes_its_place(note: MigrationNote, member: Member) -> bool:
    version = note.migration.version
    if _hides_names(member) and version in hook_versions(member, _PHASE):
        return True
    if not member.ephemeral or member.joined_at_ms <= note.at_ms:
        return False
    # A container never returns under its name. A later one shows a rollback, or a renamed function.
    has_another = any(one.version == version for one in named_migrations(member.steps))
    return member.installed < version or has_another


def _hides_names(member: Member) -> bool:
    """True if a member has migrations, but does not name them, as an agent with a command does."""
    return _PHASE in member.steps and all(one.phase != _PHASE for one in named_hooks(member.steps))
