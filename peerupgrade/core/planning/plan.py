"""Plan of an upgrade: what it would do, and what would block it.

Theory of operation: a plan is calculated from one snapshot and changes nothing. It says "go" if the
command to start would be accepted, and if the rollout of a good release and the raise would then
get through without an operator. An operator's hold or freeze always means "no-go".

The migrations, other run-once functions and data formats of a new version are unknown until one
member has it installed.
"""

from __future__ import annotations

from statistics import fmean

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.data.readers import unreadable_by_release
from peerupgrade.core.model.groups import names_where
from peerupgrade.core.model.holders import holds_of, is_of_abort
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.record import has_formed
from peerupgrade.core.model.rollout_kinds import RolloutPhase
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.service import fails_requests
from peerupgrade.core.model.snapshot import Snapshot, is_formed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.planning import capacity, migrations
from peerupgrade.core.planning import expected_blockers as blockers
from peerupgrade.core.planning.capacity import PlannedNode, Zone
from peerupgrade.core.planning.expected_blockers import IntermediateVersion
from peerupgrade.core.planning.migrations import PlannedConversion, PlannedHooks
from peerupgrade.core.planning.request import PlanRequest
from peerupgrade.core.planning.risks import (
    condition_warnings,
    install_warnings,
    platform_warnings,
    rejection_warnings,
    soak_warnings,
)
from peerupgrade.core.raising.undisturbed import failed_totals
from peerupgrade.core.reasons.cluster_reasons import hold
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.reasons.data_reasons import format_missing
from peerupgrade.core.reasons.rollout_reasons import nothing_to_do
from peerupgrade.core.rollout.commands import StartRollout, apply_command, new_rollout
from peerupgrade.core.rollout.forecast import Batch, forecast_rollout
from peerupgrade.core.rollout.members import lacks_release, takes_part
from peerupgrade.errors import RefusedError

ANY_VERSION = Version("0", "0")  # for an unknown lowest supported version


class Plan(Struct, frozen=True):
    """The plan of an upgrade: what it would do, and what would block it.

    Attributes:
        lowest: The lowest version that it supports; None if that is unknown.
        acting, data: The acting and the data version; None before the cluster has formed.
        intermediate: A version that the cluster must reach first, if there is one.
        order: The members to upgrade, first to last.
        batches: The same members in the groups that are taken down together; empty without a
            cluster or without members to upgrade.
        opens_at_ms: When the first batch may begin; None if there is none.
        turn_s: The average duration of a node upgrade in the last rollout; None if there was none.
        lasts_s: The estimated duration including the wait before the acting version rises, without
            pauses for operators. If `turn_s` is None, it includes the waits that the nodes'
            settings ask for, but not their steps. None if there is no batch.
        done: The members that have the version or a newer one.
        skipped: The members that would be left out.
        zones: How many members each zone has, and how many serve or may be down, sorted by name.
        steps: The hooks that would run, as far as members have announced them.
        conversions: The conversion to new formats of each non-empty collection of shared data.
        current_blockers: What blocks the upgrade in progress.
        blockers: What would block the planned upgrade, or only delay it.
        warnings: Warnings about missing safeguards, such as a soak time, or too few serving
            nodes.
        ok: Whether the upgrade would get through without an operator.
        is_rejected: Whether the release was aborted or rolled back before.
    """

    version: Version
    lowest: Version | None
    acting: Version | None
    data: Version | None
    intermediate: IntermediateVersion | None
    strategy: Strategy
    order: tuple[PlannedNode, ...]
    batches: tuple[Batch, ...]
    opens_at_ms: int | None
    turn_s: float | None
    lasts_s: float | None
    done: tuple[PlannedNode, ...]
    skipped: tuple[str, ...]
    zones: tuple[Zone, ...]
    hold: Hold | None
    steps: tuple[PlannedHooks, ...]
    conversions: tuple[PlannedConversion, ...]
    current_blockers: tuple[Blocker, ...]
    blockers: tuple[Blocker, ...]
    warnings: tuple[str, ...]
    ok: bool
    is_rejected: bool = False


def make_plan(snapshot: Snapshot, request: PlanRequest) -> Plan:
    """Predict an upgrade and its blockers. Skipping an unknown node raises `UnknownMemberError`."""
    record, version, strategy = snapshot.record, request.version, request.strategy
    announced = (
        member.lowest for member in snapshot.members.values() if member.installed == version
    )
    lowest = request.lowest or max(announced, default=None)
    rollout = refusal = None
    if is_formed(snapshot):
        start = StartRollout(version, "", strategy=strategy, skip=request.skip, lowest=lowest)
        start = replace(start, unchosen=request.unchosen)
        rollout = new_rollout(snapshot, snapshot.record, start)
        strategy = rollout.strategy
        try:
            apply_command(snapshot, start)
        except RefusedError as error:
            refusal = error
    is_rollback = rollout is not None and rollout.phase is RolloutPhase.ROLLING_BACK
    nodes, skip = capacity.planned_nodes(snapshot, request), set(request.skip)
    lacking, done = list[PlannedNode](), list[PlannedNode]()
    for node in nodes:
        installed = node.member.installed
        lacks = installed > version if is_rollback else lacks_release(node.member, version)
        (lacking if lacks else done).append(node)
    order = [node for node in lacking if node.member.id not in skip]

    batches: tuple[Batch, ...] = ()
    opens_at_ms = turn_ms = lasts_s = None
    if is_formed(snapshot) and rollout is not None and order:
        last = snapshot.record.rollout_end
        turn_ms = last.turns_duration_ms / last.turns_done if last and last.turns_done else None
        wait_ms = fmean(node.member.turn_wait_ms for node in order)
        forecast = forecast_rollout(snapshot, rollout, round(turn_ms or wait_ms))
        batches, opens_at_ms = forecast.batches, forecast.batches[0].begins_at_ms
        lasts_s = (forecast.ends_at_ms - opens_at_ms) / 1000
    groups, budget = capacity.overlapping(nodes, batches), strategy.budget_for(len(nodes))

    supported = lowest or ANY_VERSION
    intermediate = blockers.intermediate_version(record, version, supported) if order else None
    own = list(blockers.visible_failures(request, nodes))
    own += [format_missing(version, one, 0) for one in unreadable_by_release(snapshot, version)]
    skipped = tuple(node.member.id for node in lacking if node.member.id in skip)
    if refusal is not None and refusal.rule == Rule.NOTHING_TO_DO:
        own = own or [nothing_to_do(version, skipped)]
    elif refusal is not None and has_formed(record):
        own.insert(0, blockers.refusal_blocker(record, refusal, version, supported, intermediate))
    found, ok = blockers.plan_blockers(snapshot, request, own, None if refusal else rollout)
    left_alone = [
        member.id
        for member in snapshot.members.values()
        if not takes_part(member) and not member.installed.satisfies(version)
    ]
    holds = sorted(holds_of(record) if record else (), key=is_of_abort)  # that of an abort may end
    upgraded = () if is_rollback else [node.member for node in order]
    rejected = rejection_warnings(record, version)
    return Plan(
        version=version,
        lowest=lowest,
        acting=record.acting if record is not None else None,
        data=record.data if record is not None else None,
        intermediate=intermediate,
        strategy=strategy,
        order=tuple([node for group in groups for node in group] or order),
        batches=batches,
        opens_at_ms=opens_at_ms,
        turn_s=turn_ms / 1000 if turn_ms is not None else None,
        lasts_s=lasts_s,
        done=tuple(done),
        skipped=skipped,
        zones=capacity.zone_summaries(nodes, groups, budget),
        hold=holds[0] if any(one.code is hold.code for one in found) else None,
        steps=migrations.planned_hooks(snapshot, version),
        conversions=migrations.planned_conversions(snapshot, request),
        current_blockers=tuple(request.current_blockers),
        blockers=found,
        ok=ok,
        is_rejected=bool(rejected),
        warnings=(
            *filter(None, [failed_totals(snapshot, names_where(snapshot, fails_requests))]),
            *condition_warnings(nodes),
            *install_warnings([node.member for node in order], version),
            *capacity.capacity_warnings(nodes, groups, budget),
            *soak_warnings(upgraded, strategy),
            *platform_warnings(left_alone if order else (), version),
            *rejected,
        ),
    )
