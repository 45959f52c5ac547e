"""What the assessment reads in a report, worked out once for all its rules."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct

from peerupgrade.core.assessment.concerns import Groupable
from peerupgrade.core.assessment.member_states import state_of
from peerupgrade.core.assessment.report import ClusterReport
from peerupgrade.core.explain.caution import failing_members
from peerupgrade.core.explain.failed_starts import failed_starts
from peerupgrade.core.explain.late_hosts import taken_back_by_hosts
from peerupgrade.core.explain.missing_members import last_heard_ms
from peerupgrade.core.gossip.view import GossipView
from peerupgrade.core.liveness.conditions import MemberCondition, condition_of
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.core.model.rollout import EndedRollout
from peerupgrade.core.model.rollout_kinds import RolloutPhase
from peerupgrade.core.model.service import failure_text
from peerupgrade.core.model.snapshot import has_rollout
from peerupgrade.core.model.versions import Version
from peerupgrade.core.rollout.progress import rollout_states


class Standing(Struct, frozen=True):
    """A member with its `MemberState`, and since when it has had that state."""

    member: Member
    state: str
    since_ms: int
    has_slot: bool = False

    @property
    def name(self) -> str:
        """The name of the member."""
        return self.member.id


class Progress(Struct, frozen=True):
    """How far the running rollout is."""

    phase: RolloutPhase
    done: int
    total: int


class Facts(Struct, frozen=True, kw_only=True):
    """Everything that the assessment judges.

    Attributes:
        members: None if the store has never answered.
        failed_starts: A clause for each node that has failed to start.
        failed_jobs: A clause for each master job that needs an operator.
        failing: A clause for each member that is in service although its program fails, by name.
        taken_back: The members that have taken each removed release off their own disks.
    """

    now_ms: int
    live: bool = True
    blockers: Sequence[Groupable] = ()
    rollout: Progress | None = None
    last_rollout: EndedRollout | None = None
    members: tuple[Standing, ...] | None = None
    failed_starts: tuple[str, ...] = ()
    failed_jobs: tuple[str, ...] = ()
    failing: dict[str, str] = {}
    taken_back: Mapping[Version, Sequence[str]] = {}

    @property
    def current_members(self) -> tuple[Standing, ...]:
        """The members, but none while the store does not answer and their states are outdated."""
        return (self.members or ()) if self.live else ()


def facts_of(report: ClusterReport, gossip: GossipView | None = None) -> Facts:
    """Return the facts in a report. `gossip` knows better since when a member has been silent."""
    snapshot, now_ms = report.snapshot, report.now_ms
    if snapshot is None:
        return Facts(now_ms=now_ms, live=report.live, blockers=report.blockers)
    rollout = None
    if has_rollout(snapshot) and (states := rollout_states(snapshot)) is not None:
        rollout = Progress(snapshot.record.rollout.phase, states["done"], states.total())
    members = (snapshot.members[name] for name in sort_naturally(snapshot.members))
    failing = [] if report.has_outdated_members else failing_members(snapshot, report.liveness)
    return Facts(
        now_ms=now_ms,
        live=report.live,
        blockers=report.blockers,
        rollout=rollout,
        last_rollout=snapshot.record.rollout_end if snapshot.record is not None else None,
        members=tuple(standing_of(member, report, gossip) for member in members),
        failed_starts=tuple(failed_starts(snapshot, now_ms, report.liveness.is_alive)),
        failed_jobs=tuple(job.problem for job in report.jobs if job.needs_operator),
        failing={member.id: f"{member.id} {failure_text(member)}" for member in failing},
        taken_back=taken_back_by_hosts(snapshot),
    )


def standing_of(member: Member, report: ClusterReport, gossip: GossipView | None) -> Standing:
    """Return the state of a member of the report's snapshot."""
    snapshot, since_ms = report.snapshot, member.changed_at_ms
    assert snapshot is not None
    condition = condition_of(snapshot.record, member, report.liveness, snapshot.now_ms)
    if condition.is_missing:
        since_ms = last_heard_ms(member, gossip, report.now_ms) or member.lease_until_ms
    elif condition is MemberCondition.UNHEALTHY:
        since_ms = member.health_since_ms or since_ms
    return Standing(member, state_of(condition), since_ms, member.id in snapshot.slots)
