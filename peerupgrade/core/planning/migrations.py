"""The run-once functions ("hooks") and data conversions that a planned upgrade would run."""

from __future__ import annotations

from collections import defaultdict

from msgspec import Struct

from peerupgrade.core.data.progress import (
    CollectionProgress,
    conversion_progress_to,
    has_command,
    hook_versions,
)
from peerupgrade.core.data.rehearsal import Rehearsal
from peerupgrade.core.model.hooks import HookPhase, Job
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import Snapshot, is_formed, members_by_name
from peerupgrade.core.model.versions import Version
from peerupgrade.core.planning.request import PlanRequest

_LAG_MS = 1000  # how far the master's estimate of the store's clock may be behind


class PlannedHooks(Struct, frozen=True):
    """The hooks that a planned upgrade would run in one phase, for one version."""

    phase: HookPhase
    version: Version
    members: tuple[str, ...]


class PlannedConversion(Struct, frozen=True):
    """The conversion of a collection of shared data to new formats in a planned upgrade.

    Attributes:
        progress: The progress towards the formats of the planned version. The format to convert to
            is "" if no member knows them.
        estimated_s: The estimated duration; None if it is unknown.
        rehearsal: The result of a trial conversion of a sample; None if there was none.
    """

    progress: CollectionProgress
    estimated_s: float | None
    rehearsal: Rehearsal | None


def planned_hooks(snapshot: Snapshot, version: Version) -> tuple[PlannedHooks, ...]:
    """Return the hooks that an upgrade to `version` would run, as far as members report them."""
    if not is_formed(snapshot):
        return ()
    record = snapshot.record
    jobs = (
        Job(HookPhase.BEFORE, max(record.acting, record.prepared), version),
        Job(HookPhase.MIGRATION, record.data, version),
    )
    planned = []
    for job in jobs:
        names = defaultdict[Version, list[str]](list)
        for member in members_by_name(snapshot):
            runs_command = has_command(member, job.phase)
            for of in (version,) if runs_command else hook_versions(member, job.phase):
                names[of].append(member.id)
        due = sorted(of for of in names if job.covers(job.phase, of))
        planned += [PlannedHooks(job.phase, of, tuple(names[of])) for of in due]
    return tuple(planned)


def planned_conversions(snapshot: Snapshot, request: PlanRequest) -> tuple[PlannedConversion, ...]:
    """Predict how and how long a planned upgrade would convert each collection with documents."""
    rehearsed = {rehearsal.collection: rehearsal for rehearsal in request.rehearsals}
    conversions = []
    for collection in conversion_progress_to(snapshot, request.version, snapshot.now_ms):
        rehearsal = rehearsed.get(collection.collection)
        estimated_s = rehearsal.estimated_s if rehearsal is not None else None
        if estimated_s is None and snapshot.record is not None and collection.target:
            estimated_s = _estimate_by_last_conversion(collection, snapshot.record)
        conversions.append(PlannedConversion(collection, estimated_s, rehearsal))
    return tuple(conversions)


def _estimate_by_last_conversion(
    collection: CollectionProgress, record: ClusterRecord
) -> float | None:
    """Estimate a collection's seconds from the speed of its latest conversion; None without one."""
    if not collection.left:
        return 0.0
    if record.data != record.acting:
        return collection.remaining_s
    last, view = record.completion, collection.view
    if last is None or not view.started_at_ms or not view.converted:
        return None
    took_ms = last.ended_at_ms - view.started_at_ms
    if took_ms < -_LAG_MS:  # that upgrade ended before the conversion
        return None
    return collection.left * max(1, took_ms) / 1000 / view.converted
