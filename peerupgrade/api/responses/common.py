"""Parts that several responses share."""

from __future__ import annotations

from typing import Any

from msgspec.structs import asdict

from peerupgrade.api.structs.base import Freshness
from peerupgrade.api.structs.status import Blocker, Health, Hold
from peerupgrade.api.view import ClusterReport
from peerupgrade.core.explain.status import NodeStatus
from peerupgrade.core.model import holds
from peerupgrade.core.model import member as core_member
from peerupgrade.core.model import record as core
from peerupgrade.core.model.versions import Version
from peerupgrade.core.reasons import codes as reasons


def text(version: Version | None) -> str | None:
    """Return the text of a version."""
    return None if version is None else str(version)


def freshness(report: ClusterReport) -> dict[str, Any]:
    """Make the fields of `Freshness`."""
    return asdict(
        Freshness(
            live=report.live,
            note=report.note,
            now_ms=report.now_ms,
            as_of_ms=report.now_ms if report.live else report.as_of_ms,
        )
    )


def newest_record(report: ClusterReport, status: NodeStatus) -> core.ClusterRecord | None:
    """Return the record of the store, or that of the node if it is newer."""
    stored = report.snapshot.record if report.snapshot is not None else None
    if stored is None or status.record is None:
        return stored or status.record
    return status.record if core.is_same_and_newer(status.record, stored) else stored


def hold_of(hold: holds.Hold | None) -> Hold | None:
    """Convert a hold or a pause."""
    if hold is None:
        return None
    return Hold(by=hold.by, reason=hold.reason, at_ms=hold.at_ms, until_ms=hold.until_ms)


def health_of(member: core_member.Member) -> Health | None:
    """Convert the health of a member's program; None if it is not probed."""
    health = member.health
    if health is None:
        return None
    return Health(
        state=str(health.state),
        note=health.note,
        required=health.required,
        restarts=health.restarts,
        since_ms=member.health_since_ms,
    )


def blocker_of(blocker: reasons.Blocker) -> Blocker:
    """Convert a blocker."""
    return Blocker(
        code=str(blocker.code),
        subject=blocker.subject,
        since_ms=blocker.since_ms,
        evidence=blocker.evidence,
        remedy=blocker.remedy,
        in_progress=blocker.in_progress,
        urgent=blocker.is_urgent,
    )
