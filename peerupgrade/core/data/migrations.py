"""Which migrations are owed, lost or missed, and which of them may run.

Theory of operation: a migration must take effect once, but it changes things that the cluster
cannot see. Three situations need more than the progress that the store keeps:

    owed    Its program has registered it, and is stopped at the raise. The data version waits for
            it (R86).
    lost    It has finished, and then the store has gone back to an older state. Its work is still
            done if it has changed another database, and undone if it has changed the store's own
            server. Only an operator knows which, so it runs again only on their order (R85).
    missed  A member brings it after the data version has passed it. The data may have changed in
            any way since, so this, too, takes an order (R87).

A lost migration holds the next raise and all other migrations, which may build on its work. It does
not keep the data version from returning to where it was. Releases that have dropped the older
formats cannot serve until then, and the service must not wait for a person.

`migration_tracking` keeps the notes from which these questions are answered.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import takewhile

from peerupgrade.core.data.progress import has_command
from peerupgrade.core.model import groups
from peerupgrade.core.model.hook_names import named_hooks
from peerupgrade.core.model.hooks import BACKLOG_WAIT, HookPhase, HookState, Job, command_hook_name
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.migration_notes import (
    Migration,
    MigrationNote,
    NoteState,
    named_migrations,
)
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot, is_formed, once_for_each
from peerupgrade.core.model.versions import Version

_PHASE = HookPhase.MIGRATION


@once_for_each
def registrations(snapshot: Snapshot) -> Mapping[Migration, frozenset[str]]:
    """Return each migration that members have now, with the names of those members."""
    downgrades = snapshot.record.downgrades if snapshot.record is not None else 0
    found: dict[Migration, frozenset[str]] = {}
    for migrations, names in groups.grouped(snapshot, _migrations_of, downgrades).items():
        for migration in migrations:
            found[migration] = found[migration] | names if migration in found else names
    return found


def _migrations_of(downgrades: int, member: Member) -> frozenset[Migration]:
    if _has_command(member):
        return frozenset([Migration(member.installed, command_hook_name(_PHASE, downgrades))])
    return named_migrations(member.steps)


def _has_command(member: Member) -> bool:
    return has_command(member, _PHASE)


def members_with(snapshot: Snapshot, migration: Migration) -> frozenset[str]:
    """Name the members that have a migration. An agent has its command for every version."""
    if migration.hook.is_command:
        return groups.names_where(snapshot, _has_command)
    return registrations(snapshot).get(migration, frozenset())


def runs_migration(snapshot: FormedSnapshot, version: Version) -> bool:
    """True if a raise to `version` would run a migration that a member has announced."""
    acting = snapshot.record.acting
    return version > acting and bool(groups.names_where(snapshot, _migrates, acting, version))


def _migrates(acting: Version, version: Version, member: Member) -> bool:
    return _has_command(member) or any(
        hook.phase == _PHASE and acting < hook.version <= version
        for hook in named_hooks(member.steps)
        if not hook.name.startswith(BACKLOG_WAIT)  # it waits for jobs, and changes no data
    )


def runners(snapshot: Snapshot, migration: Migration) -> frozenset[str]:
    """Name the members that could run a migration now, if they were master.

    Members on standby count, because their release may be waiting for this very migration.
    """
    away = groups.by_membership(snapshot).get(MembershipState.AWAY, frozenset())
    return members_with(snapshot, migration) - away


def has_finished(snapshot: Snapshot, migration: Migration) -> bool:
    """True if the store says that a migration has succeeded, or was skipped."""
    return snapshot.steps.get(migration.hook.key, migration.hook).finished


def begun_at(snapshot: Snapshot, version: Version) -> set[Migration]:
    """Return the migrations of a version that have begun, without those of integrations."""
    return {
        Migration(version, hook.name)
        for hook in snapshot.steps.values()
        if hook.phase == _PHASE and hook.version == version and not hook.is_repeatable
    }


def owed_notes(snapshot: Snapshot) -> list[MigrationNote]:
    """Return the notes of the registered migrations that are due, and have not finished (R86)."""
    if not is_formed(snapshot) or (job := snapshot.record.job) is None or job.phase is not _PHASE:
        return []
    return [
        note
        for note in snapshot.record.migration_notes
        if note.state is NoteState.REGISTERED and job.covers(_PHASE, note.migration.version)
        if not has_finished(snapshot, note.migration)
        if not _may_be_renamed(snapshot, snapshot.record, note)
    ]


def _may_be_renamed(snapshot: Snapshot, record: ClusterRecord, note: MigrationNote) -> bool:
    """True if the version has begun a migration that the release of this note does not have."""
    build = str(note.release)  # two builds of a version are equal, but their texts differ
    known = {other.migration for other in record.migration_notes if str(other.release) == build}
    # That migration may be this one under its former name, which must not run twice.
    return bool(begun_at(snapshot, note.migration.version) - known)  # mutant: R86 renamed


def awaited_notes(snapshot: Snapshot) -> list[MigrationNote]:
    """Return the notes of the ordered or owed migrations that may run now, oldest first."""
    record = snapshot.record
    if record is None or record.pause is not None or not record.is_settled:
        return []
    if not record.open_notes:
        return owed_notes(snapshot)
    return [note for note in record.open_notes if note.state is NoteState.ORDERED]


def job_for(record: ClusterRecord, notes: list[MigrationNote]) -> Job:
    """Return the job for the migrations that have the oldest version among these notes."""
    version = notes[0].migration.version
    first = takewhile(lambda note: note.migration.version == version, notes)
    previous = notes[0].previous or record.data or version
    return Job(_PHASE, previous, version, tuple(note.migration.name for note in first))


def may_run(record: ClusterRecord | None, job: Job, hook: HookState) -> bool:
    """True if a job includes a hook, and the hook would not be repeated without an order.

    The master notes lost migrations before it starts a job, but a program can register one later.
    """
    if job.only:
        return hook.version == job.upto and hook.name in job.only
    migrated = record.migrated if record is not None and hook.phase == _PHASE else None
    has_run = migrated is not None and hook.version <= migrated  # mutant: R85 registered late
    return job.covers(hook.phase, hook.version) and (hook.is_repeatable or not has_run)


def recorded_above(record: ClusterRecord) -> Version | None:
    """Return the version above which the store has every migration that has run; None if unknown.

    The migrations of the version at which a cluster has formed were never due.
    """
    since = record.first_migrated_from
    # Up to `migrated`, the store may have lost a migration that has run, so it is not missed.
    return since and max(since, record.migrated or since)  # mutant: R87 lost


def unrecorded_migrations(snapshot: Snapshot) -> list[Migration]:
    """Return the members' migrations of past upgrades of which this snapshot has no trace.

    Unless there are any, nobody needs to read all hooks for `missed_migrations`.
    """
    if not is_formed(snapshot) or not snapshot.verified:
        return []
    record, since = snapshot.record, recorded_above(snapshot.record)
    noted = {note.migration for note in record.migration_notes if note.is_open or note.is_late}
    return sorted(
        migration
        for migration in registrations(snapshot).keys() - noted
        if since is not None and since < migration.version <= record.data
        # Nothing says for which past versions a newly configured command was meant.
        if not migration.hook.is_command and migration.hook.key not in snapshot.steps
    )


def missed_migrations(snapshot: Snapshot) -> list[Migration]:
    """Return the migrations that are known not to have run, given a snapshot with all hooks (R87).

    One is left out if it may have run under another name, because its version has run a migration
    that the members with the same release do not have.
    """

    def of_same_release(migration: Migration) -> set[Migration]:
        own = members_with(snapshot, migration)
        releases = (names for _, names in groups.by_installed(snapshot) if names & own)
        peers = frozenset[str]().union(*releases)
        return {other for other, names in registrations(snapshot).items() if names & peers}

    # Nothing else would show that the data of these migrations is still unconverted.
    return [  # mutant: R87
        migration
        for migration in unrecorded_migrations(snapshot)
        if begun_at(snapshot, migration.version) <= of_same_release(migration)
    ]
