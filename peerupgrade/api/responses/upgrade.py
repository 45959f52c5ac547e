"""Responses about rollouts, plans and downgrades."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import structs

from peerupgrade.api.responses.common import blocker_of, freshness, health_of, hold_of, text
from peerupgrade.api.responses.conversion import collection_rehearsal
from peerupgrade.api.structs.strategy import options_of
from peerupgrade.api.structs.upgrade import (
    Admission,
    Batch,
    Capacity,
    Deployment,
    DowngradePlan,
    EndedRollout,
    IntermediateVersion,
    Obstacle,
    PlannedConversion,
    PlannedNode,
    PlannedSteps,
    Rollout,
    RolloutMember,
    Timeline,
    TimelineNode,
    TimelinePart,
    Upgrade,
    UpgradePlan,
)
from peerupgrade.api.view import ClusterReport
from peerupgrade.core import admission
from peerupgrade.core.explain.releases import releases_text
from peerupgrade.core.explain.rollout_timeline import Part, RolloutTimeline
from peerupgrade.core.gossip.view import GossipView
from peerupgrade.core.model import rollout as rollouts
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.core.planning import blockers as plan_blockers
from peerupgrade.core.planning import deployment as deployments
from peerupgrade.core.planning import downgrade, migrations
from peerupgrade.core.planning import nodes as plan_nodes
from peerupgrade.core.planning import plan as core
from peerupgrade.core.planning.risks import monitoring_warnings
from peerupgrade.core.rollout.progress import MemberProgress, RolloutView, outcome, rollout_view


def upgrade_response(report: ClusterReport, gossip: GossipView | None) -> Upgrade:
    """Make the response of `/v1/upgrade`."""
    snapshot = report.snapshot
    record = snapshot.record if snapshot is not None else None
    view = None
    if snapshot is not None:  # which may have been read a while ago
        view = rollout_view(structs.replace(snapshot, now_ms=report.now_ms))
    return Upgrade(
        **freshness(report),
        acting=text(record.acting if record is not None else None),
        rollout=_rollout(view, gossip) if view is not None else None,
        last_rollout=_ended(record.rollout_end if record is not None else None),
        last_task=_ended(record.task_end if record is not None else None),
        warnings=(*_mixed_releases(snapshot), *(_warnings(view) if view is not None else ())),
        blockers=tuple(map(blocker_of, report.blockers)),
    )


def _mixed_releases(snapshot: Snapshot | None) -> Iterator[str]:
    found, differ = releases_text(snapshot.members.values() if snapshot is not None else ())
    if differ:
        yield f"peerupgrade itself is being upgraded: {found}"


def _warnings(view: RolloutView) -> tuple[str, ...]:
    """Warn about failures that the rollout would not detect."""
    if view.rollout.rollback or view.rollout.aborted or view.rollout.prepare_only:
        return ()
    members = (part.member for part in view.members if part.state in ("waiting", "in_progress"))
    version = view.rollout.version if view.rollout.can_be_rolled_back else None
    return tuple(monitoring_warnings(members, view.rollout.strategy, version))


def _rollout(view: RolloutView, gossip: GossipView | None) -> Rollout:
    rollout = view.rollout
    return Rollout(
        id=rollout.id,
        version=str(rollout.version),
        by=rollout.by,
        reason=rollout.reason,
        started_at_ms=rollout.started_at_ms,
        strategy=options_of(rollout.strategy),
        failed=rollout.failed,
        pause=hold_of(rollout.pause),
        aborted=rollout.aborted,
        rollback=rollout.rollback,
        rolling_back=rollout.rolling_back,
        cause=rollout.cause,
        prepare_only=rollout.prepare_only,
        task=rollout.task,
        downgrade=rollout.downgrade,
        done=view.done,
        total=len(view.members),
        remaining_s=view.remaining_s,
        members=tuple(_rollout_member(part, gossip) for part in view.members),
    )


def _rollout_member(part: MemberProgress, gossip: GossipView | None) -> RolloutMember:
    member, work = part.member, part.turn_progress
    return RolloutMember(
        name=member.id,
        zone=member.zone,
        installed=str(member.installed),
        membership=str(member.membership),
        reachable=None if gossip is None else member.id not in gossip.unreachable,
        state=part.state,
        step=str(work.step) if work else None,
        step_state=str(work.state) if work else None,
        attempt=work.attempt if work else None,
        note=work.note if work else "",
        health=health_of(member),
        changed_at_ms=member.changed_at_ms,
    )


def timeline_response(timeline: RolloutTimeline | None) -> Timeline:
    """Make the response of `/v1/upgrade/timeline`."""
    if timeline is None:
        return Timeline()
    return Timeline(
        title=timeline.title,
        started_at_ms=timeline.started_at_ms,
        outcome=timeline.outcome,
        duration_s=timeline.lasted_s,
        pauses=_parts(timeline.pauses),
        nodes=tuple(
            TimelineNode(name=name, parts=_parts(parts)) for name, parts in timeline.nodes.items()
        ),
    )


def _parts(parts: Iterable[Part]) -> tuple[TimelinePart, ...]:
    return tuple(TimelinePart(what=one.what, from_s=one.from_s, to_s=one.to_s) for one in parts)


def _ended(end: rollouts.EndedRollout | None) -> EndedRollout | None:
    if end is None:
        return None
    return EndedRollout(
        id=end.id,
        version=str(end.version),
        outcome=outcome(end),
        skipped=end.skipped,
        cause=end.cause,
        task=end.task,
        started_at_ms=end.started_at_ms,
        ended_at_ms=end.ended_at_ms,
        duration_s=(end.ended_at_ms - end.started_at_ms) / 1000,
    )


def plan_response(report: ClusterReport, plan: core.Plan, no_rehearsal: str) -> UpgradePlan:
    """Make the response of `/v1/upgrade/plan`."""
    return UpgradePlan(
        **freshness(report),
        ok=plan.ok,
        version=str(plan.version),
        lowest_supported=text(plan.lowest),
        acting=text(plan.acting),
        data=text(plan.data),
        intermediate=_intermediate(plan.intermediate),
        strategy=options_of(plan.strategy),
        order=tuple(map(_planned_node, plan.order)),
        batches=tuple(
            Batch(nodes=one.members, after=str(one.after), starts_at_ms=one.begins_at_ms)
            for one in plan.batches
        ),
        starts_at_ms=plan.opens_at_ms,
        turn_s=plan.turn_s,
        duration_s=plan.lasts_s,
        done=tuple(map(_planned_node, plan.done)),
        skipped=plan.skipped,
        zones=tuple(
            Capacity(zone=one.name, members=one.members, serving=one.serving, down_max=one.down_max)
            for one in plan.zones
        ),
        hold=hold_of(plan.hold),
        steps=tuple(
            PlannedSteps(phase=str(one.phase), version=str(one.version), nodes=one.members)
            for one in plan.steps
        ),
        collections=tuple(map(_planned_conversion, plan.conversions)),
        no_rehearsal=no_rehearsal,
        blockers=tuple(map(blocker_of, plan.blockers)),
        current_blockers=tuple(map(blocker_of, plan.current_blockers)),
        warnings=plan.warnings,
    )


def _intermediate(between: plan_blockers.IntermediateVersion | None) -> IntermediateVersion | None:
    if between is None:
        return None
    return IntermediateVersion(
        exists=between.exists,
        at_least=str(between.at_least),
        below=str(between.below),
        must_support=str(between.must_support),
    )


def _planned_node(turn: plan_nodes.PlannedNode) -> PlannedNode:
    member = turn.member
    return PlannedNode(
        name=member.id,
        installed=str(member.installed),
        zone=member.zone,
        membership=str(member.membership),
        reachable=turn.is_reachable,
        master=turn.is_master,
        resigns=turn.hands_over,
        slot_by=turn.slot_by or None,
    )


def _planned_conversion(change: migrations.PlannedConversion) -> PlannedConversion:
    one = change.progress
    return PlannedConversion(
        name=one.collection,
        format=one.target or None,
        records=one.total,
        records_by_format=dict(one.view.counts),
        to_convert=one.left if one.target else None,
        estimated_s=change.estimated_s,
        rehearsal=None if change.rehearsal is None else collection_rehearsal(change.rehearsal),
    )


def downgrade_response(
    report: ClusterReport,
    version: Version,
    plan: downgrade.DowngradePlan,
    strategy: Strategy | None,
) -> DowngradePlan:
    """Make the response of `/v1/downgrade/plan`; `strategy`: None if nothing is to be installed."""
    snapshot = report.snapshot
    record = snapshot.record if snapshot is not None else None
    acting = record.acting if record is not None else None
    collections = snapshot.whole_collections.values() if snapshot is not None else ()
    obstacles = tuple(
        Obstacle(rule=one.rule, evidence=one.evidence, remedy=one.remedy) for one in plan.obstacles
    )
    return DowngradePlan(
        **freshness(report),
        ok=not obstacles,
        version=str(version),
        acting=text(acting),
        obstacles=obstacles,
        lowers=acting is not None and version < acting,
        records=sum(sum(view.counts.values()) for view in collections),
        order=plan.order,
        strategy=options_of(strategy) if strategy is not None else None,
        warnings=plan.warnings,
    )


def deployment_response(
    report: ClusterReport, versions: tuple[Version, Version], deployment: deployments.Deployment
) -> Deployment:
    """Make the response of `/v1/can-deploy`."""
    record = report.snapshot.record if report.snapshot is not None else None
    installed, lowest = versions
    refusal = deployment.refusal
    return Deployment(
        **freshness(report),
        ok=deployment.ok,
        version=str(installed),
        lowest_supported=str(lowest),
        acting=text(record.acting if record is not None else None),
        data=text(record.data if record is not None else None),
        new_node=_admission(deployment.newcomer),
        member=_admission(deployment.member),
        error=refusal.message if refusal is not None else "",
        hint=refusal.hint if refusal is not None else "",
    )


def _admission(entry: admission.Admission) -> Admission:
    return Admission(membership=entry.membership and str(entry.membership), rule=entry.rule)
