"""Plan of a downgrade with its rollout."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.data.open_jobs import (
    BacklogCount,
    JobGroup,
    OpenJobs,
    is_newer_job,
)
from peerupgrade.core.data.progress import format_version
from peerupgrade.core.data.workers import workers_of
from peerupgrade.core.liveness.verdicts import ALL_ALIVE, Liveness, Verdict
from peerupgrade.core.model.holders import holds_of
from peerupgrade.core.model.member import ANY_QUEUE, MembershipState
from peerupgrade.core.model.names import names_in_prose, sort_naturally
from peerupgrade.core.model.rollout import EndedRollout, Rollout
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot, is_formed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import ASK_WHY, exclude, in_words, start
from peerupgrade.core.planning.risks import platform_warnings, soak_warnings
from peerupgrade.core.raising.downgrade import obstacles
from peerupgrade.core.raising.obstacles import Obstacle
from peerupgrade.core.rollout.commands import IN_ROLLBACK
from peerupgrade.core.rollout.forecast import forecast_rollout
from peerupgrade.core.rollout.members import stopped_unplanned, takes_part
from peerupgrade.core.rollout.offers import Offers
from peerupgrade.core.rollout.rollback import failing_with_older
from peerupgrade.core.rollout.rollback_command import (
    StartDowngrade,
    as_rollback,
    new_downgrade,
    repeated_rollout,
    rollout_obstacles,
)


class DowngradePlan(Struct, frozen=True):
    """The prediction of what returning the cluster to an older release would do.

    Attributes:
        order: The members that get the older version, first to last.
        warnings: Warnings about missing safeguards, such as health checks.
        waits_for: The members that are down, and without which it cannot end.
        strategy: The options that apply; None if nothing is installed.
        gives_up: The release whose rollout is rolled back, if that is what the command does.
        repeats: The rollout that does this already, or has done it.
        open_jobs: The queued jobs of newer versions, which only a read of the backlogs can tell.
    """

    obstacles: tuple[Obstacle, ...]
    order: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    waits_for: tuple[str, ...] = ()
    strategy: Strategy | None = None
    gives_up: Version | None = None
    repeats: Rollout | EndedRollout | None = None
    open_jobs: tuple[OpenJobs, ...] = ()


def plan_lowering(
    snapshot: Snapshot, version: Version, liveness: Liveness, *, converts_back: bool = False
) -> DowngradePlan:
    """Predict what lowering only the acting version would do, and what forbids it."""
    plan = DowngradePlan(
        _offered(snapshot, obstacles(snapshot, version, converts_back=converts_back))
    )
    plan = replace(plan, warnings=_unwritable(snapshot, version))
    return plan if plan.obstacles else _with_dead(plan, snapshot, liveness, lowers=True)


def plan_downgrade(
    snapshot: Snapshot, command: StartDowngrade, liveness: Liveness = ALL_ALIVE
) -> DowngradePlan:
    """Predict what installing an older release on the members would do, and what forbids it.

    Nothing is changed.

    Raises:
        RefusedError: One of the command's options would have no effect.
        UnknownMemberError: The command asks to skip a node that is not a member.
    """
    found = _offered(snapshot, rollout_obstacles(snapshot, command))
    if not is_formed(snapshot):
        return DowngradePlan(found, strategy=command.strategy)
    record, rollback = snapshot.record, as_rollback(snapshot, command)
    if found and found[0].rule in (Rule.ROLLOUT_UNDER_WAY, Rule.NOTHING_TO_DO):
        repeats = repeated_rollout(snapshot, command)
        return DowngradePlan(found, strategy=command.strategy, repeats=repeats)
    rollout = rollback or new_downgrade(snapshot, record, command)
    lowered = replace(record, acting=min(record.acting, command.version))
    batches = forecast_rollout(replace(snapshot, record=lowered), rollout, 0).batches
    first = (turn.node for turn in rollout.turns if turn.restores and turn.node in snapshot.members)
    order = (*first, *(name for batch in batches for name in batch.members))
    members = [snapshot.members[name] for name in order]
    left_alone = [
        member.id
        for member in snapshot.members.values()
        if not takes_part(member) and member.installed > command.version
    ]
    strategy = rollout.strategy
    warnings = platform_warnings(left_alone if order else (), command.version)
    if rollback is None:
        warnings = (*soak_warnings(members, strategy), *warnings)
    else:
        strategy = Strategy(**{name: getattr(strategy, name) for name in IN_ROLLBACK})
    if failing := failing_with_older(snapshot, command.version):
        risk = "if it can no longer work, as after a migration, each node that gets it fails, too"
        warnings = (f"{command.version} fails on {names_in_prose(failing)}; {risk}", *warnings)
    warnings += _unwritable(snapshot, command.version)
    gives_up = rollback.version if rollback is not None else None
    plan = DowngradePlan(found, order, warnings, strategy=strategy, gives_up=gives_up)
    return _with_dead(plan, snapshot, liveness, lowers=command.version < record.acting)


def newer_jobs(
    name: str, count: BacklogCount, version: Version, snapshot: FormedSnapshot, liveness: Liveness
) -> OpenJobs | None:
    """Return what a backlog has of newer versions, and who may run it; None if it has nothing."""
    scheme = snapshot.record.scheme
    newer = [one for one in count.groups if one.open and is_newer_job(scheme, one.version, version)]
    schedules = sum(is_newer_job(scheme, sent_under, version) for _, sent_under in count.schedules)
    if not (newer or schedules) and count.is_exact:
        return None
    silent = liveness.names(Verdict.DOWN, Verdict.STOPPED, Verdict.CUT_OFF)

    def releases(queue: str) -> set[Version]:
        return {one.installed for one in workers_of(snapshot, name, queue) if one.id not in silent}

    def has_worker(group: JobGroup) -> bool:
        # No member has the release of a version that the cluster has forgotten.
        needed = format_version(scheme, group.version)
        return needed is not None and any(release >= needed for release in releases(group.queue))

    due = [group for group in newer if group.due]
    stranded = {group.queue for group in due if not has_worker(group)}
    if not (count.is_exact or any(release > version for release in releases(ANY_QUEUE))):
        stranded.add(ANY_QUEUE)
    return OpenJobs(
        name,
        version,
        jobs=sum(group.open for group in newer),
        due=sum(group.due for group in due),
        schedules=schedules,
        is_complete=count.is_exact,
        stranded=tuple(sorted(stranded)),
        has_older_workers=any(one <= version for group in due for one in releases(group.queue)),
        converts_back=any(one.rule == Rule.NEWER_DOCUMENTS for one in obstacles(snapshot, version)),
        may_rise=snapshot.record.acting <= version and not holds_of(snapshot.record),
    )


def _unwritable(snapshot: Snapshot, version: Version) -> tuple[str, ...]:
    """Warn of the collections that members can write now, but not at the lower acting version."""
    acting = snapshot.record.acting if is_formed(snapshot) else version
    names = {
        repr(name)
        for member in snapshot.members.values()
        for name, formats in member.collections.items()
        if formats and version < min(formats) <= acting
    }
    if not names:
        return ()
    return (f"writes to {names_in_prose(names)} will fail, for lack of a format of {version}",)


def _offered(snapshot: Snapshot, found: Iterable[Obstacle]) -> tuple[Obstacle, ...]:
    offers = Offers(snapshot)
    return tuple(replace(one, ways=offers.of(one.ways) or (ASK_WHY,)) for one in found)


def _with_dead(
    plan: DowngradePlan, snapshot: Snapshot, liveness: Liveness, *, lowers: bool
) -> DowngradePlan:
    """Return the plan with a warning about the members that cannot do their part.

    They are no obstacle, because they may return. A skip does not help if the acting version falls,
    since every serving member must confirm that before any is taken down (R13).
    """
    stopped = stopped_unplanned(snapshot)
    if stopped and plan.order:
        warning = f"it goes on without {names_in_prose(stopped)}, so fewer nodes serve meanwhile"
        order = tuple(name for name in plan.order if name not in stopped)
        plan = replace(plan, order=order, warnings=(warning, *plan.warnings))
    silent = liveness.names(Verdict.DOWN, Verdict.STOPPED, Verdict.CUT_OFF)
    serving = {n for n in silent if snapshot.members[n].membership is MembershipState.SERVING}
    names = tuple(sort_naturally(silent.intersection(plan.order).union(serving if lowers else ())))
    if not names:
        return plan
    stalls = "no node can get the older release" if lowers and serving else "it cannot end"
    ways = start(*names, words="start or reconnect {nodes}"), exclude(*names)
    warning = f"{stalls} without an answer from {names_in_prose(names)}: {in_words(ways)}"
    return replace(plan, waits_for=names, warnings=(warning, *plan.warnings))
