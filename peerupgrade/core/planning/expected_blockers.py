"""What would block a planned upgrade."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import Struct

from peerupgrade.core.admission import WAITING_RULES, decide_admission
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.model.record import ClusterRecord, has_formed
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_kinds import RolloutPhase
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import Snapshot, is_formed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import fix
from peerupgrade.core.planning.capacity import PlannedNode
from peerupgrade.core.planning.request import PlanRequest
from peerupgrade.core.raising.blockers import raise_blockers
from peerupgrade.core.reasons import data_reasons, rollout_reasons
from peerupgrade.core.reasons.codes import Blocker, Code
from peerupgrade.core.reasons.member_reasons import (
    lowest_supported,
    older_version,
    too_new,
    unreachable,
)
from peerupgrade.core.refusals import version_message
from peerupgrade.core.rollout.budget import rollout_budget
from peerupgrade.core.rollout.changes import with_rollout
from peerupgrade.core.rollout.members import names_in_maintenance, pending_names

# Members with one of these blockers are not upgraded.
_NO_TURN = (rollout_reasons.member_down.code, rollout_reasons.unhealthy_before.code)


class IntermediateVersion(Struct, frozen=True):
    """A version that the cluster must reach first, because the upgrade skips too many versions.

    The planned release does not support the current acting version.

    Attributes:
        at_least: The oldest version that the planned release supports.
        below: The planned version.
        must_support: The oldest version in use, which the intermediate one has to support.
    """

    at_least: Version
    below: Version
    must_support: Version

    @property
    def exists(self) -> bool:
        """True if any version could serve as an intermediate step towards the planned release.

        The intermediate version must be older than the planned release, and supported by that
        release. There is none if the planned release supports no older version at all.
        """
        return self.at_least < self.below


def intermediate_version(
    record: ClusterRecord | None, version: Version, lowest: Version
) -> IntermediateVersion | None:
    """Return the version that the cluster must reach before the planned one; or None.

    `lowest` is the oldest version that the planned release supports. The result is None if `lowest`
    is not above the acting version. Whether the release can read all shared data is not checked.
    """
    if not has_formed(record) or lowest <= record.acting:
        return None
    return IntermediateVersion(lowest, version, min(record.acting, record.data))


def refusal_blockers(
    record: ClusterRecord | None,
    version: Version,
    lowest: Version,
    intermediate: IntermediateVersion | None,
    *,
    waits: bool,
) -> list[Blocker]:
    """Return a blocker if the cluster would refuse members with the planned version.

    The list is empty if there is none. `lowest` is the oldest version that the planned release
    supports. `waits` says whether there are any members to upgrade. If there are none, a blocker is
    returned only for a version that is too old. `intermediate` describes a version that the cluster
    must reach first, for the remedy.
    """
    rule = decide_admission(record, version, lowest, is_member=True).rule
    too_old = rule in (Rule.INSTALLED_BELOW_ACTING, Rule.INSTALLED_BELOW_FLOOR)
    if rule in ("", *WAITING_RULES) or not (too_old or waits):
        return []
    code = older_version.code if too_old else lowest_supported.code
    evidence, way = version_message(rule, record, f"a node with {version}", version, lowest)
    remedy = way.words
    if rule == Rule.INSTALLED_BELOW_FLOOR and record is not None:
        remedy = f"install {record.floor} or newer"  # a rollout cannot withdraw a raise
    if intermediate is not None:
        oldest = intermediate.must_support
        remedy = f"no version can come in between: make {version} support {oldest} or newer, too"
        if intermediate.exists:
            remedy = (
                f"first bring the cluster to {intermediate.at_least} or newer, below {version},"
                f" that still supports {oldest}"
            )
    return [Blocker(code, "", 0, evidence, (fix(remedy),))]


def visible_failures(request: PlanRequest, nodes: Iterable[PlannedNode]) -> Iterator[Blocker]:
    """Yield blockers for problems that the node making a plan knows of, but the store does not.

    These are upgrade commands that cannot run, unreachable members, and shared data that failed to
    convert in a dry run.
    """
    yield from request.failing
    yield from (unreachable(node.member.id, 0) for node in nodes if not node.is_reachable)
    for rehearsal in (item for item in request.rehearsals if item.failed):
        first = "".join(f": {item.key}: {item.error}" for item in rehearsal.failures[:1])
        yield Blocker(
            data_reasons.parked.code,
            rehearsal.collection,
            0,
            f"{rehearsal.failed} of {rehearsal.sampled} sampled records of {rehearsal.collection}"
            f" cannot be converted to format {rehearsal.target} and back{first}",
            (fix(f"fix the codec; see: peerupgrade upgrade rehearse {request.version}"),),
        )


def command_fails(node: str, problem: str, remedy: str) -> Blocker:
    """Return the blocker that says a planned upgrade would fail on a node, and why.

    `problem` describes an upgrade command, such as install, that the node cannot run.
    """
    evidence = f"the upgrade would fail on {node}: {problem}"
    return Blocker(rollout_reasons.step_failed.code, node, 0, evidence, (fix(remedy),))


def plan_blockers(
    snapshot: Snapshot, request: PlanRequest, own: Iterable[Blocker], rollout: Rollout | None
) -> tuple[Blocker, ...]:
    """Combine everything that would block a planned upgrade, without duplicates.

    The result has three sources: the blockers in `own`, which the caller has found; those present
    blockers of the cluster that the upgrade would not remove; and the blockers that the planned
    `rollout` would run into.
    """
    unique: dict[tuple[Code, str], Blocker] = {}
    today = [
        blocker
        for blocker in request.current_blockers
        if not _is_resolved_by_plan(snapshot, request.version, blocker)
    ]
    # A rollback also undrains members.
    if rollout is not None and rollout.phase is RolloutPhase.ROLLING_BACK:
        today = [blocker for blocker in today if blocker.code is not rollout_reasons.drained.code]
    raising = raise_blockers(snapshot, snapshot.now_ms)
    for blocker in (*own, *today, *raising):
        unique.setdefault((blocker.code, blocker.subject), blocker)
    if rollout is None or not is_formed(snapshot):
        return tuple(unique.values())
    begun = with_rollout(snapshot, rollout)
    rollout_blockers = find_blockers(begun, snapshot.now_ms, request.liveness)
    named = {blocker.subject for blocker in unique.values()}
    more = [
        blocker
        for blocker in rollout_blockers
        if blocker.code in _NO_TURN and blocker.subject not in named
    ]
    # A used-up budget follows from members that are down, so it is listed only by itself.
    spent = [
        blocker
        for blocker in rollout_blockers
        if blocker.code is rollout_reasons.budget_spent.code and not (unique or more)
    ]
    held = names_in_maintenance(snapshot)
    if len(held) < rollout_budget(begun) and pending_names(begun) - held:  # others go first
        spent = [blocker for blocker in spent if blocker.subject not in held]
    return (*unique.values(), *more, *spent)


def _is_resolved_by_plan(snapshot: Snapshot, version: Version, blocker: Blocker) -> bool:
    """True if an upgrade to `version` would remove this present blocker of the cluster."""
    if blocker.code is older_version.code:
        return True  # the member is upgraded
    if blocker.code is data_reasons.before_step.code and is_formed(snapshot):
        return version != snapshot.record.floor  # another release supersedes that raise
    member = snapshot.members.get(blocker.subject)
    # The member is on standby until the cluster has that version.
    return blocker.code is too_new.code and member is not None and member.lowest <= version
