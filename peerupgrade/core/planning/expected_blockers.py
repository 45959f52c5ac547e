"""What would block a planned upgrade. `apply_command` and `dry_run` decide; this names it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.admission import decide_admission
from peerupgrade.core.data.readers import unreadable_by_release
from peerupgrade.core.explain.why import explain, find_blockers, offered
from peerupgrade.core.model.holders import holds_of, is_of_abort
from peerupgrade.core.model.record import ClusterRecord, FormedRecord, has_formed
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import Snapshot, has_rollout, is_formed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import Act, Refusal, fix
from peerupgrade.core.planning.capacity import PlannedNode
from peerupgrade.core.planning.dry_run import dry_run
from peerupgrade.core.planning.request import PlanRequest
from peerupgrade.core.raising.blockers import raise_blockers
from peerupgrade.core.raising.hearsay import unproven_before_raise
from peerupgrade.core.reasons import data_reasons, rollout_reasons
from peerupgrade.core.reasons.cluster_reasons import (
    bake_time,
    frozen,
    hold,
    is_blocker_of,
    no_worker,
)
from peerupgrade.core.reasons.codes import Blocker, Code, Trait
from peerupgrade.core.reasons.evidence_reasons import release_unproven
from peerupgrade.core.reasons.member_reasons import (
    lowest_supported,
    older_version,
    suspended,
    too_new,
    unreachable,
)
from peerupgrade.core.refusals import version_message
from peerupgrade.core.rollout.changes import with_rollout
from peerupgrade.core.rollout.members import (
    lacks_release,
    members_not_back,
    pending_names,
    takes_part,
)
from peerupgrade.errors import RefusedError

_REFUSALS: dict[str, Code] = {
    Rule.INSTALLED_BELOW_ACTING: older_version.code,
    Rule.LOWEST_ABOVE_ACTING: lowest_supported.code,
    Rule.LOWEST_ABOVE_DATA: lowest_supported.code,
    Rule.EPHEMERAL: rollout_reasons.nothing_to_do.code,
    Rule.BLIND: rollout_reasons.blind.code,
}
_NO_TURN = (rollout_reasons.member_down.code, rollout_reasons.unhealthy_before.code)


class IntermediateVersion(Struct, frozen=True):
    """A version that the cluster must reach first, because the upgrade skips too many versions.

    It is `at_least` the planned release's lowest supported version, and `below` that release. It
    `must_support` the oldest version in use.
    """

    at_least: Version
    below: Version
    must_support: Version

    @property
    def exists(self) -> bool:
        """True if the planned release supports any older version, which could be a step to it."""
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


def refusal_blocker(
    record: FormedRecord,
    refusal: RefusedError,
    version: Version,
    lowest: Version,
    intermediate: IntermediateVersion | None,
) -> Blocker:
    """Return the blocker that says why the start of a rollout would be refused."""
    code = _REFUSALS.get(refusal.rule, rollout_reasons.under_way.code)
    if code not in (older_version.code, lowest_supported.code):
        ways = refusal.ways if isinstance(refusal, Refusal) else (fix(refusal.hint),)
        return Blocker(code, "", 0, refusal.message, ways)
    rule = decide_admission(record, version, lowest, is_member=True).rule
    evidence, way = version_message(rule, record, f"a node with {version}", version, lowest)
    remedy = way.words
    if rule == Rule.INSTALLED_BELOW_FLOOR:
        remedy = f"install {record.floor} or newer"  # a rollout cannot withdraw a raise
    if intermediate is not None:
        oldest = intermediate.must_support
        remedy = f"no version can come in between: make {version} support {oldest} or newer, too"
        if intermediate.exists:
            remedy = (
                f"first bring the cluster to {intermediate.at_least} or newer, below {version},"
                f" that still supports {oldest}"
            )
    return Blocker(code, "", 0, evidence, (fix(remedy),))


def visible_failures(request: PlanRequest, nodes: Iterable[PlannedNode]) -> Iterator[Blocker]:
    """Yield blockers for problems that the node making a plan knows of, but the store does not.

    These are upgrade commands that cannot run, unreachable members, and shared data that failed to
    convert in a dry run.
    """
    yield from (blocker for blocker in request.failing if blocker.subject not in request.skip)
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
    """Return the blocker for a node that cannot run a command of its turn, such as install."""
    evidence = f"the upgrade would fail on {node}: {problem}"
    return Blocker(rollout_reasons.step_failed.code, node, 0, evidence, (fix(remedy),))


def plan_blockers(
    snapshot: Snapshot, request: PlanRequest, own: Iterable[Blocker], rollout: Rollout | None
) -> tuple[tuple[Blocker, ...], bool]:
    """Return what would block or delay an upgrade, and whether it would get through by itself.

    `own` has the blockers that the caller has found. `rollout` is None if it would not start.
    """
    now_ms, found = snapshot.now_ms, dict[tuple[Code, str], Blocker]()
    # During a rollout, its own blockers explain the members better.
    raising = () if has_rollout(snapshot) else raise_blockers(snapshot, now_ms)
    for blocker in (*own, *request.current_blockers, *offered(raising, snapshot, request.liveness)):
        if not _is_superseded(snapshot, request.version, blocker):
            found.setdefault((blocker.code, blocker.subject), blocker)
    if rollout is None or not is_formed(snapshot) or not snapshot.verified:
        return tuple(found.values()), False
    end = dry_run(snapshot, rollout, request.liveness)
    is_stuck = bool(pending_names(end) or members_not_back(end))
    after = replace(end, record=snapshot.record)
    resolved = _keys(snapshot) - _keys(after)
    # The answering node may be suspended because of the release that it has now.
    resolved |= {(suspended.code, name) for name in pending_names(with_rollout(snapshot, rollout))}
    left = [blocker for key, blocker in found.items() if key not in resolved]
    if is_stuck:
        reasons = list(map(_before_start, find_blockers(end, now_ms, request.liveness)))
        named = {blocker.subject for blocker in left}
        left += [one for one in reasons if one.code in _NO_TURN and one.subject not in named]
        # A used-up budget follows from members that are down, so it is listed only by itself.
        if all(map(_passes, left)):
            left += [one for one in reasons if one.code is rollout_reasons.budget_spent.code]
        return tuple(left), False
    # Containers are replaced by their platform. A rollback or a skip does not lead to a raise.
    excused = {name for name, member in snapshot.members.items() if not takes_part(member)}
    is_forward, skipped = rollout.phase.goes_forward, map(end.members.get, rollout.skipped)
    if not is_forward or any(one and lacks_release(one, request.version) for one in skipped):
        excused, of_raise = set(snapshot.members), _keys(after)
        of_raise -= {key for key in of_raise if key[0] is frozen.code and is_forward}
        left = [one for one in left if (one.code, one.subject) not in of_raise]
    if is_forward and not excused.issuperset(snapshot.members):
        left += (
            release_unproven(member, None).without(Act.ROLLBACK)
            for member in unproven_before_raise(end)
        )
    left = [one for one in left if not (one.subject in excused and one.code.has(Trait.MEMBER))]
    return tuple(left), all(map(_passes, left))


def _before_start(blocker: Blocker) -> Blocker:
    """Return a blocker of a rollout with options in place of the commands that steer it."""
    ways = []
    for way in blocker.ways:
        if way.act == Act.CHANGE:
            ways.append(fix(f"raise the {' to '.join(way.arguments)}"))
        elif way.act == Act.SKIP:
            ways.append(fix("leave {nodes} out with --skip", *way.nodes))
        elif way.act not in (Act.ABORT, Act.ROLLBACK):
            ways.append(way)
    return replace(blocker, ways=tuple(ways))


def _keys(snapshot: Snapshot) -> set[tuple[Code, str]]:
    blockers = *explain(snapshot, snapshot.now_ms), *raise_blockers(snapshot, snapshot.now_ms)
    return {(blocker.code, blocker.subject) for blocker in blockers}


def _passes(blocker: Blocker) -> bool:
    """True if the cluster is working on a blocker. A node that has just vanished may not return."""
    return blocker.in_progress and not blocker.code.has(Trait.PASSING)


def _is_superseded(snapshot: Snapshot, version: Version, blocker: Blocker) -> bool:
    """True if a blocker concerns only the release that `version` replaces."""
    if not is_formed(snapshot):
        return False
    record, member = snapshot.record, snapshot.members.get(blocker.subject)
    of_abort = filter(is_of_abort, holds_of(record))
    return {
        older_version.code: bool(blocker.subject),
        bake_time.code: True,
        no_worker.code: True,
        hold.code: any(is_blocker_of(held, blocker) for held in of_abort),
        data_reasons.before_step.code: version != record.floor,
        data_reasons.migration.code: version != record.acting,
        data_reasons.format_missing.code: not unreadable_by_release(snapshot, version),
        # The member is on standby until the cluster has that version.
        too_new.code: member is not None and member.lowest <= version,
    }.get(blocker.code, False)
