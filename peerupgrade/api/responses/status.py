"""Responses about a node and its cluster."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import asdict, replace

from peerupgrade.api.responses.common import blocker_of, freshness, hold_of, newest_record, text
from peerupgrade.api.responses.conversion import collection_progress, step_progress
from peerupgrade.api.responses.members import member_list
from peerupgrade.api.structs.members import Member
from peerupgrade.api.structs.status import (
    Acting,
    Cluster,
    ClusterRecord,
    CompletedUpgrade,
    DegradedMember,
    Doctor,
    Event,
    Finding,
    Freeze,
    History,
    HistoryEntry,
    NodeInfo,
    Output,
    OutputLine,
    Raise,
    Raises,
    Repartition,
    RequestedDowngrade,
    SlowMember,
    UpgradeInProgress,
    Why,
)
from peerupgrade.api.view import ClusterReport, NodeEvent
from peerupgrade.api.view import Finding as CoreFinding
from peerupgrade.api.view import OutputLine as CoreOutputLine
from peerupgrade.core.data import progress
from peerupgrade.core.explain.raise_timeline import RaiseTimeline
from peerupgrade.core.explain.status import NodeStatus
from peerupgrade.core.gossip.view import GossipView
from peerupgrade.core.model import record as core
from peerupgrade.core.raising.blockers import has_settled


def node_response(status: NodeStatus) -> NodeInfo:
    """Make the response of `/v1/node`."""
    return NodeInfo(
        name=status.name,
        state=str(status.state),
        ready=status.ready,
        reason=status.reason,
        installed=str(status.installed),
        lowest_supported=str(status.lowest),
        operating=text(status.operating),
        acting=text(status.acting),
        revision=status.record.revision if status.record else 0,
        incarnation=status.incarnation,
        master=status.epoch > 0,
        epoch=status.epoch,
        store_failure=status.store_failure,
        quorum_lost=status.quorum_lost,
        callback_failure=status.failure,
        step_failure=status.step_failure,
        master_last_contact_s=status.since_heartbeat_s,
    )


def acting_response(status: NodeStatus, record: core.ClusterRecord) -> Acting:
    """Make the response of `/v1/acting`."""
    return Acting(
        acting=text(record.acting),
        operating=text(status.operating),
        provisional=text(status.provisional),
        state=str(status.state),
        settled=record.is_settled,
        data=text(record.data),
        generation=record.generation,
        revision=record.revision,
    )


def cluster_response(
    report: ClusterReport,
    status: NodeStatus,
    gossip: GossipView | None,
    members: Iterable[Member] | None = None,
) -> Cluster:
    """Make the response of `/v1/cluster`; without the store, it has only what the node knows.

    Args:
        report: state of the cluster.
        status: status of the node.
        gossip: state of its gossip.
        members: the result of `member_list`, if the caller needs it as well.
    """
    record, snapshot = newest_record(report, status), report.snapshot
    shown = cluster_record(record)
    if snapshot is None:
        return Cluster(
            **asdict(shown) | freshness(report),
            answered_by=status.name,
            blocker_count=len(report.blockers),
        )
    if shown.repartition is not None and snapshot.unmoved is not None:
        left = sum(snapshot.unmoved.values())
        shown = replace(shown, repartition=replace(shown.repartition, records_left=left))
    if not has_settled(snapshot):  # a member that joined later may not have confirmed yet
        shown = replace(shown, settled=False)
    by_version = Counter(member.installed for member in snapshot.members.values())
    return Cluster(
        **asdict(shown) | freshness(report),
        answered_by=status.name,
        verified=snapshot.verified,
        member_count=len(snapshot.members),
        members_by_installed={
            str(version): by_version[version] for version in sorted(by_version, reverse=True)
        },
        degraded=tuple(
            DegradedMember(
                name=one.name,
                state=one.state,
                state_since_ms=one.state_since_ms,
                drained=one.drained,
                health=one.health,
            )
            for one in (members if members is not None else member_list(report, record, gossip))
            if one.registered and one.state != "serving"
        ),
        collections=tuple(
            map(collection_progress, progress.conversion_progress(snapshot, snapshot.now_ms))
        ),
        steps=tuple(map(step_progress, progress.step_progress(snapshot, snapshot.now_ms))),
        blocker_count=len(report.blockers),
    )


def cluster_record(record: core.ClusterRecord | None) -> ClusterRecord:
    """Convert the cluster record. Before there is one, all fields have their defaults."""
    known = record if record is not None else core.ClusterRecord(generation="")
    return ClusterRecord(
        live=True,
        generation=known.generation,
        revision=known.revision,
        master=known.master,
        epoch=known.epoch,
        acting=text(known.acting),
        raising_to=text(known.floor if known.is_raising else None),
        provisional=text(known.probation.version if known.probation is not None else None),
        settled=known.is_settled,
        data=text(known.data),
        lowest_supported=text(known.lowest),
        raised_at_ms=known.raised_at_ms,
        bootstrap_expect=known.bootstrap_expect,
        hold=hold_of(known.hold),
        data_pause=hold_of(known.pause),
        freezes=tuple(Freeze(**asdict(freeze)) for freeze in known.freezes),
        upgrade=_upgrade(known.upgrade),
        last_upgrade=_last_upgrade(known.completion),
        downgrade=_downgrade(known.downgrade),
        downgrades=known.downgrades,
        partitions=known.partitions,
        repartition=_repartition(known),
    )


def _upgrade(upgrade: core.UpgradeInProgress | None) -> UpgradeInProgress | None:
    if upgrade is None:
        return None
    return UpgradeInProgress(before=upgrade.before, started_at_ms=upgrade.started_at_ms)


def _last_upgrade(completion: core.CompletedUpgrade | None) -> CompletedUpgrade | None:
    if completion is None:
        return None
    return CompletedUpgrade(
        before=completion.before,
        version=completion.version,
        started_at_ms=completion.started_at_ms,
        ended_at_ms=completion.ended_at_ms,
        duration_s=completion.duration_s,
    )


def _downgrade(downgrade: core.Downgrade | None) -> RequestedDowngrade | None:
    if downgrade is None:
        return None
    return RequestedDowngrade(
        version=str(downgrade.version),
        by=downgrade.by,
        reason=downgrade.reason,
        at_ms=downgrade.at_ms,
        started=downgrade.formats_enforced,
    )


def _repartition(record: core.ClusterRecord) -> Repartition | None:
    change = record.repartition
    if change is None:
        return None
    return Repartition(
        before=change.before,
        to=change.to,
        by=change.by,
        reason=change.reason,
        at_ms=change.at_ms,
        moving=record.is_moving,
    )


def why_response(report: ClusterReport, refused: Sequence[str] = ()) -> Why:
    """Make the response of `/v1/why`; `refused`: what receivers of notifications have answered."""
    blockers = tuple(map(blocker_of, report.blockers))
    return Why(**freshness(report), blockers=blockers, refused_notifications=tuple(refused))


def history_response(entries: Iterable[Mapping[str, str]]) -> History:
    """Make the response of `/v1/history`; entries of older releases may have fewer fields."""
    return History(
        entries=tuple(
            HistoryEntry(
                id=entry.get("id", ""),
                at_ms=int(entry.get("at_ms", 0)),
                kind=entry.get("kind", ""),
                by=entry.get("by", ""),
                epoch=int(entry.get("epoch", 0)),
                revision=int(entry.get("revision", 0)),
                before=entry.get("before") or None,
                after=entry.get("after") or None,
                inputs=entry.get("inputs", ""),
            )
            for entry in entries
        )
    )


def raises_response(timelines: Iterable[RaiseTimeline]) -> Raises:
    """Make the response of `/v1/raises`."""
    return Raises(
        raises=tuple(
            Raise(
                version=one.version,
                before=one.before,
                master=one.master,
                at_ms=one.at_ms,
                nodes=one.nodes,
                acknowledged_ms=one.acknowledged_ms,
                raised_ms=one.raised_ms,
                persisted_ms=one.persisted_ms,
                switched_ms=one.switched_ms,
                confirmed_ms=one.confirmed_ms,
                settled_ms=one.settled_ms,
                slowest=tuple(SlowMember(name=name, confirmed_ms=ms) for name, ms in one.slowest),
            )
            for one in timelines
        )
    )


def output_response(lines: Iterable[CoreOutputLine]) -> Output:
    """Make the response of `/v1/output`."""
    return Output(
        lines=tuple(
            OutputLine(id=one.id, at_ms=one.id // 1000, source=one.source, text=one.text)
            for one in lines
        )
    )


def event_response(event: NodeEvent) -> Event:
    """Convert an event."""
    return Event(
        at_ms=event.at_ms,
        node=event.node,
        event=event.event,
        detail=event.detail,
        revision=event.revision,
    )


def doctor_response(findings: Iterable[CoreFinding]) -> Doctor:
    """Make the response of `/v1/doctor`."""
    return Doctor(
        findings=tuple(
            Finding(level=one.level, subject=one.subject, text=one.text, hint=one.hint)
            for one in findings
        )
    )
