"""Progress of data conversions and of the program's run-once functions ("hooks")."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.model.collections import CollectionView
from peerupgrade.core.model.hooks import HookPhase, HookState, Job, command_hook_name
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord, FormedRecord
from peerupgrade.core.model.schemes import parse_scheme
from peerupgrade.core.model.snapshot import Snapshot, once_for_each
from peerupgrade.core.model.versions import Version
from peerupgrade.errors import ConfigError


class CollectionProgress(Struct, frozen=True):
    """The progress of converting one collection to the format `target`, or "" if that is unknown.

    `left` does not count the documents that have failed. `remaining_s` is an estimate, or None.
    """

    collection: str
    target: str
    view: CollectionView
    total: int
    left: int
    remaining_s: float | None
    parts: tuple[str, ...]

    @property
    def share(self) -> float:
        """The converted fraction of the documents, from 0 to 1."""
        return 1.0 if not self.total else (self.total - self.left) / self.total


def format_version(scheme: str, format_: str) -> Version | None:
    """Parse a document's format as the version that introduced it; None if that is impossible."""
    try:
        return parse_scheme(scheme).parse(format_)
    except ConfigError:
        return None


def target_format(formats: Iterable[Version], acting: Version) -> str:
    """Return the newest of the formats that is not above the acting version; "" if none is."""
    fitting = [version for version in formats if version <= acting]
    newest = max(fitting, key=lambda version: (version, version.text), default=None)
    return newest.text if newest is not None else ""


def conversion_progress(snapshot: Snapshot, now_ms: int) -> list[CollectionProgress]:
    """Return how far each collection with documents is converted for the acting version."""
    record = snapshot.record
    if record is None or record.acting is None:
        return []
    return conversion_progress_to(snapshot, record.acting, now_ms)


def shown_progress(snapshot: Snapshot) -> list[CollectionProgress]:
    """Like `conversion_progress`, but also for collections that have only skipped documents."""
    record = snapshot.record
    if record is None or record.acting is None:
        return []
    return [
        _progress(snapshot, name, view, record.acting, snapshot.now_ms)
        for name, view in sorted(snapshot.whole_collections.items())
        if view.counts or view.skipped
    ]


def conversion_progress_to(
    snapshot: Snapshot, version: Version, now_ms: int
) -> list[CollectionProgress]:
    """Return how far each collection of shared data is converted to the formats of `version`.

    The remaining time is estimated from the speed of the last conversion.
    """
    return [
        _progress(snapshot, name, view, version, now_ms)
        for name, view in sorted(snapshot.whole_collections.items())
        if view.counts
    ]


def _progress(
    snapshot: Snapshot, name: str, view: CollectionView, version: Version, now_ms: int
) -> CollectionProgress:
    part_names = tuple(sorted(snapshot.parts[name]))
    # An older release cannot know newer formats.
    # mutant: R13f
    able = [member for member in snapshot.members.values() if member.installed >= version]
    known = {format_ for member in able for format_ in member.collections.get(name, ())}
    target = target_format(known, version)
    total = sum(view.counts.values())
    left = max(0, total - view.counts.get(target, 0) - len(view.parked))
    took_s = (now_ms - view.started_at_ms) / 1000
    known_rate = view.converted > 0 and view.started_at_ms > 0 and took_s > 0
    remaining_s = left * took_s / view.converted if known_rate else None
    return CollectionProgress(name, target, view, total, left, remaining_s, part_names)


# --- hooks of the application -------------------------------------------------------------


class HookProgress(Struct, frozen=True):
    """The progress of a hook. `remaining_s` is an estimate, or None if it is unknown."""

    state: HookState
    remaining_s: float | None

    @property
    def share(self) -> float:
        """The completed fraction of a hook, from 0 to 1."""
        if self.state.finished:
            return 1.0
        return min(1.0, self.state.done / self.state.total) if self.state.total else 0.0


@once_for_each
def due_hooks(snapshot: Snapshot) -> frozenset[Version]:
    """Return the versions whose hooks must run in the current phase of the upgrade.

    A version counts if a member has hooks for it, if the cluster record notes that a member had
    some that have not begun, or if one of its hooks has begun, and is neither finished nor
    withdrawn.
    """
    record = snapshot.record
    job = record.job if record is not None else None
    if record is None or job is None:
        return frozenset()
    there = {
        version
        for member in snapshot.members.values()
        if member.steps
        for version in hook_versions(member, job.phase)
    }
    hooks = begun_hooks(snapshot)
    begun = {hook.version for hook in hooks if not hook.finished}
    known = {hook.version for hook in hooks}
    had = {version for phase, version in record.announced_steps if phase == job.phase} - known
    # A hook stays due when its program stops, or the upgrade would go on without it.
    # mutant: R13g
    return frozenset(version for version in there | begun | had if job.covers(job.phase, version))


def begun_hooks(snapshot: Snapshot) -> list[HookState]:
    """Return the stored progress of the hooks that belong to the current phase of the upgrade."""
    record = snapshot.record
    if record is None or (job := record.job) is None:
        return []
    return [
        hook
        for hook in snapshot.steps.values()
        if job.covers(hook.phase, hook.version) and not _is_withdrawn(hook, record, job)
    ]


def _is_withdrawn(hook: HookState, record: ClusterRecord, job: Job) -> bool:
    """True if a hook's progress is left over from a release that was rolled back or replaced.

    The store keeps all progress, because a later release may register the same hook.
    """
    if hook.is_command and hook.name != command_hook_name(job.phase, record.downgrades):
        return True
    # The cluster acts at the version of a migration, so its work is owed whatever is installed.
    if job.phase is HookPhase.MIGRATION or (hook.phase, hook.version) in record.announced_steps:
        return False
    # A member that joins during a raise brings hooks that were not announced. They stay due.
    if hook.version < job.upto:
        return hook.is_command or hook.saved_at_ms < record.floor_at_ms
    return record.upgrade is not None and hook.saved_at_ms < record.upgrade.started_at_ms


def with_announced_hooks(record: FormedRecord, snapshot: Snapshot) -> FormedRecord:
    """Return the cluster record with a note of the hooks that members have for this upgrade.

    Once noted, they remain due even if the programs that have them leave, or are rolled back.
    """
    hooks = {
        (phase, version)
        for member in snapshot.members.values()
        if member.steps
        for phase in map(str, HookPhase)
        for version in hook_versions(member, phase)
        if record.acting < version <= record.floor
    }
    return replace(record, announced_steps=tuple(sorted({*record.announced_steps, *hooks})))


def hook_versions(member: Member, phase: str) -> frozenset[Version]:
    """Return the versions for which a member has hooks in this phase."""
    if has_command(member, phase):  # a member that is away reports a new version, but no hooks
        return frozenset((member.installed,))
    return frozenset(member.steps.get(phase, ()))


def has_command(member: Member, phase: str) -> bool:
    """True if the member is an agent with a hook command, which runs for every version."""
    return HookPhase(phase).command in member.steps


def has_both_kinds(snapshot: Snapshot, job: Job) -> bool:
    """True if the due hooks exist both as agents' commands and as programs' functions.

    The master runs them, and can run only the kind that it has itself, so no master could run them
    all.
    """
    kinds = {
        has_command(member, job.phase)
        for member in snapshot.members.values()
        if any(job.covers(job.phase, version) for version in hook_versions(member, job.phase))
    }
    return len(kinds) > 1


def hook_progress(snapshot: Snapshot, now_ms: int) -> list[HookProgress]:
    """Return the progress of every due hook that has begun, at the store's time `now_ms`."""
    due = begun_hooks(snapshot)
    return [
        HookProgress(hook, _remaining_s(hook, now_ms))
        for hook in sorted(due, key=lambda hook: (hook.version, hook.started_at_ms, hook.name))
    ]


def _remaining_s(state: HookState, now_ms: int) -> float | None:
    if not 0 < state.done <= state.total:
        return None
    took_s = max(0, now_ms - state.started_at_ms) / 1000
    return (state.total - state.done) * took_s / state.done
