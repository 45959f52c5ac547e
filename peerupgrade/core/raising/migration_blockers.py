"""The blockers that follow from the notes about hooks; see `core/data/migrations.py`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import combinations

from peerupgrade.core.data.before_hooks import absent_hooks
from peerupgrade.core.data.migrations import runners
from peerupgrade.core.data.progress import HookProgress
from peerupgrade.core.model import groups
from peerupgrade.core.model.hook_names import named_hooks
from peerupgrade.core.model.hooks import HookState
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.migration_notes import MigrationNote, NoteState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot
from peerupgrade.core.model.sources import Source, renamed_pairs
from peerupgrade.core.model.versions import Version
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.reasons.data_reasons import hook_pending, hooks_paused
from peerupgrade.core.reasons.migration_reasons import (
    absent_hook,
    migration_lost,
    not_begun,
    renamed_hook,
)


def open_blockers(snapshot: Snapshot, record: ClusterRecord) -> list[Blocker]:
    """Return a blocker for each migration that is lost, or that runs on an operator's order."""
    lost = [migration_lost(note) for note in record.open_notes if note.state is NoteState.LOST]
    ordered = (note for note in record.open_notes if note.state is NoteState.ORDERED)
    running = note_blockers(snapshot, record, ordered)
    return lost + (running if record.pause is None else hooks_paused(running, record))


def note_blockers(
    snapshot: Snapshot, record: ClusterRecord, notes: Iterable[MigrationNote]
) -> list[Blocker]:
    """Say how far each of these migrations has got, or that no member can run it."""
    blockers = []
    for note in notes:
        able = groups.in_order(snapshot, runners(snapshot, note.migration))
        if begun := snapshot.steps.get(note.migration.hook.key):
            blockers.append(hook_pending(HookProgress(begun, None), record, able))
        else:
            blockers.append(not_begun(note, able))
    return blockers


def unready_hooks(snapshot: FormedSnapshot, target: Version | None) -> Iterator[Blocker]:
    """Yield a blocker for each hook that a raise to `target` would skip, or might run twice."""
    acting = snapshot.record.acting
    if target is None or target <= acting:
        return
    # Otherwise the gates would open without the work of a program that is scaled to zero (R91).
    yield from map(absent_hook, absent_hooks(snapshot, target))  # mutant: R91 absent
    builds = groups.grouped(snapshot, _build_of, acting, target)
    for one, other in combinations(sorted(builds, key=lambda build: min(builds[build])), 2):
        own, others = dict(one), dict(other)
        for before, after in renamed_pairs(own, others):
            hook, renamed = own[before], others[after]
            if (hook.phase, hook.version) == (renamed.phase, renamed.version):
                first = snapshot.members[min(builds[one])]
                yield renamed_hook(hook, first, renamed.name, min(builds[other]))


def _build_of(
    acting: Version, target: Version, member: Member
) -> tuple[tuple[Source, HookState], ...] | None:
    """Return a member's hooks for the raise to `target`, each with its source."""
    if not member.process.hook_sources:
        return None
    due = {hook.key: hook for hook in named_hooks(member.steps) if acting < hook.version <= target}
    sources = member.process.hook_sources
    return tuple((source, due[source.name]) for source in sources if source.name in due) or None
