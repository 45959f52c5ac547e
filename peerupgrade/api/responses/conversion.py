"""Responses about shared data and the application's own steps."""

from __future__ import annotations

from collections.abc import Sequence

from peerupgrade.api.structs.conversion import (
    CollectionProgress,
    CollectionRehearsal,
    Rehearsal,
    RehearsalFailure,
    StepProgress,
)
from peerupgrade.core.data import progress, rehearsal


def collection_progress(one: progress.CollectionProgress) -> CollectionProgress:
    """Convert the progress of one collection."""
    return CollectionProgress(
        name=one.collection,
        format=one.target or None,
        records=one.total,
        records_by_format=dict(one.view.counts),
        to_convert=one.left,
        progress=one.share,
        remaining_s=one.remaining_s if one.left else None,
        converter=one.view.converter or None,
        parked=len(one.view.parked),
        skipped=one.view.skipped,
    )


def step_progress(one: progress.StepProgress) -> StepProgress:
    """Convert the progress of one step."""
    state = one.state
    return StepProgress(
        phase=state.phase,
        version=str(state.version),
        name=state.name,
        units=state.total,
        units_done=state.done,
        progress=one.share,
        finished=state.finished,
        failure=state.failure,
        remaining_s=None if state.finished else one.remaining_s,
        started_at_ms=state.started_at_ms,
        saved_at_ms=state.saved_at_ms,
    )


def rehearsal_response(found: Sequence[rehearsal.Rehearsal]) -> Rehearsal:
    """Make the response of `/v1/upgrade/rehearse`."""
    return Rehearsal(
        ok=not any(one.failed for one in found),
        collections=tuple(map(collection_rehearsal, found)),
    )


def collection_rehearsal(one: rehearsal.Rehearsal) -> CollectionRehearsal:
    """Convert the rehearsal of one collection."""
    return CollectionRehearsal(
        name=one.collection,
        format=one.target,
        records=sum(one.records.values()),
        records_by_format=one.records,
        to_convert=one.to_convert,
        sampled=one.sampled,
        converted=one.converted,
        failed=one.failed,
        failures=tuple(
            RehearsalFailure(key=failure.key, format=failure.format, error=failure.error)
            for failure in one.failures
        ),
        reversible=one.is_reversible,
        unkept=tuple(sorted(one.unkept)),
        before_bytes=one.bytes_before,
        after_bytes=one.bytes_after,
        codec_s=one.codec_s,
        estimated_s=one.estimated_s,
    )
