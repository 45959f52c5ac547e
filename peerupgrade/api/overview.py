"""Gathers all that a node knows about its cluster, for the responses that assess it."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from peerupgrade.api import responses
from peerupgrade.api.assessing import as_findings, assess_answers, seen_members
from peerupgrade.api.node_view import ClusterReport, NodeView
from peerupgrade.api.structs.members import Member
from peerupgrade.api.structs.status import Finding, Why
from peerupgrade.core.assessment.assess import Assessment
from peerupgrade.core.assessment.unchecked import unchecked_of
from peerupgrade.core.data.open_jobs import possible_backlogs
from peerupgrade.core.data.put_back import put_back_warnings
from peerupgrade.core.explain.gossip_faults import gossip_faults
from peerupgrade.core.reasons.migration_reasons import missed_warning


async def read_remarks(view: NodeView, report: ClusterReport) -> Why:
    """Read the warnings that take further requests to the store."""
    missed = await view.missed_migrations(report)
    warnings = [Finding("warning", *missed_warning(migration)) for migration in missed]
    if report.live and report.snapshot is not None and possible_backlogs(report.snapshot):
        jobs = await view.shared_data.endangered_jobs(report.snapshot, report.liveness)
        warnings += [Finding("warning", "jobs", one.evidence, one.remedy) for one in jobs]
    return Why(
        refused_notifications=tuple(await view.refused_notifications()), warnings=tuple(warnings)
    )


def why_of(view: NodeView, report: ClusterReport, remarks: Why, members: Iterable[Member]) -> Why:
    """Build the whole response of `/v1/why`, with the result of `read_remarks`."""
    warnings = (*remarks.warnings, *_put_back_findings(report), *_gossip_findings(view, report))
    why = responses.why_response(report, remarks.refused_notifications, warnings)
    return replace(why, unchecked=unchecked_in(report, members))


def members_in(view: NodeView, report: ClusterReport) -> list[Member]:
    """Return the members as `/v1/members` lists them."""
    record = responses.newest_record(report, view.status())
    return responses.member_list(report, record, view.gossip())


def unchecked_in(report: ClusterReport, members: Iterable[Member]) -> tuple[Finding, ...]:
    """Return the field `unchecked` of a response."""
    return as_findings(unchecked_of(seen_members(members))) if report.live else ()


async def read_assessment(view: NodeView, report: ClusterReport) -> Assessment:
    """Assess the cluster as a command would that asks this node."""
    members = members_in(view, report)
    why = why_of(view, report, await read_remarks(view, report), members)
    return assess_answers(responses.upgrade_response(report, view.gossip()), members, why)


def _put_back_findings(report: ClusterReport) -> list[Finding]:
    """Warn about the queued jobs that living workers leave to another release."""
    if not report.live or report.snapshot is None or report.snapshot.record is None:
        return []
    members = report.snapshot.members.values()
    workers = [one for one in members if one.process.put_back and report.liveness.is_alive(one.id)]
    found = put_back_warnings(report.snapshot.record.scheme, workers)
    return [Finding("warning", "jobs", evidence, remedy) for evidence, remedy in found]


def _gossip_findings(view: NodeView, report: ClusterReport) -> list[Finding]:
    """Warn about members that reach the store, but that this node does not reach by gossip."""
    gossip, traffic = view.gossip(), view.traffic()
    if not report.live or report.snapshot is None or gossip is None or traffic is None:
        return []
    faults = gossip_faults(report.snapshot, report.liveness, gossip, wrong_keys=traffic.wrong_keys)
    return [Finding("warning", "gossip", text, hint) for text, hint in faults]
