"""Decides whether the rollout that a command with `--wait` follows has succeeded or failed.

Theory of operation: pipelines take exit code 0 as permission for their next stage. So a command
remembers which rollout it has started or joined, and whether that should upgrade the nodes or roll
them back. The command succeeds only if the rollout ends in that way, whatever other operators do
meanwhile, and only once every node has confirmed the resulting acting version. It does not wait
for the end of a long migration, but never succeeds while one is in doubt. A success is no claim
that the upgrade is over, so it comes with whatever is still unfinished.

A node whose store does not answer reports its last known state, which may be older than the
command. So may a store that has lost writes. Such a report neither chooses the rollout nor decides
its outcome.

Unlike the verdict, the outcome is read from a node's response by the command. A deploy can update
peerupgrade itself, or take that update back, so the node may have 0.6.0 at any moment of a wait.
If the command failed for that, its pipeline would roll back a good release.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from peerupgrade.api.assessed import assessment_of
from peerupgrade.api.structs.status import Blocker
from peerupgrade.api.structs.upgrade import EndedRollout, Rollout, Upgrade
from peerupgrade.core.assessment.values import State
from peerupgrade.core.model.rollout_kinds import RolloutOutcome, TurnKind
from peerupgrade.core.reasons import cluster_reasons, data_reasons, member_reasons, rollout_reasons

# A switch may be slow without being wrong; its command has a time limit of its own.
_ONLY_SLOW = (
    member_reasons.not_confirmed.code,
    member_reasons.still_running.code,
    member_reasons.contraction_stuck.code,  # it hinders no switch
    rollout_reasons.verify_failed.code,  # neither does this, and an operator has skipped the node
)
_OF_MIGRATIONS = (data_reasons.migration.code, data_reasons.parked.code)
_ORDERS = (cluster_reasons.hold.code, cluster_reasons.frozen.code)
_COMPLETED = (RolloutOutcome.DONE, RolloutOutcome.PREPARED)
_RECOVERS_WITHIN_MS = 10_000  # failed callbacks and hooks are repeated by themselves
_STARTS_WITHIN_MS = 600_000  # the default time limit of a step


@dataclass(frozen=True, slots=True)
class Goal:
    """What a command with `--wait` waits for: that one rollout completes, or is rolled back.

    Attributes:
        rollout_id: The id of the rollout, or "" if the cluster has never had one. None stands
            for the rollout that the next current report shows.
        rolls_back: Whether the nodes should return to the last good release.
        for_any_cause: Whether that also counts as a success if the rollout has decided it itself.
    """

    rollout_id: str | None
    rolls_back: bool = False
    for_any_cause: bool = False


@dataclass(frozen=True, slots=True)
class Outcome:
    """How the rollout that `--wait` followed has ended.

    Attributes:
        failure: Why it has not succeeded; "" if it has.
        reservations: After a success, a clause for each thing that is still wrong or unfinished,
            such as a raise that a hold prevents.
        may_clear: Whether the cluster is working on all of them, and may be done in a moment.
    """

    failure: str = ""
    reservations: tuple[str, ...] = ()
    may_clear: bool = False


def goal_of(upgrade: Upgrade) -> Goal:
    """Return the rollout that `--wait` should follow after this response.

    That is the rollout of the command. For a mere question, it is the running one, or else the
    last. If the rollout is rolling back, the goal is the end of that rollback. Otherwise a rollback
    counts as a failure.
    """
    if upgrade.accepted is not None:
        return Goal(upgrade.accepted.id, upgrade.accepted.rollback)
    if upgrade.is_outdated:
        return Goal(None)
    if upgrade.rollout is not None:
        return Goal(upgrade.rollout.id, upgrade.rollout.rollback)
    last = max(_ended(upgrade), key=lambda one: one.ended_at_ms or 0, default=None)
    return Goal(last.id if last is not None else "")


def identified(goal: Goal, upgrade: Upgrade) -> Goal:
    """Return the goal, with the rollout of this response if it has none yet."""
    if goal.rollout_id is not None:
        return goal
    return Goal(goal_of(upgrade).rollout_id, goal.rolls_back)


def outcome_of(goal: Goal, upgrade: Upgrade) -> Outcome | None:
    """Return the outcome of the awaited rollout, or None to wait on. A pause is a failure."""
    outcome = _judge(goal, upgrade)
    if outcome != Outcome():
        return outcome
    assessment = assessment_of(upgrade)
    verdict, blockers = assessment.verdict, assessment.blockers
    if not blockers:  # a member may be down, or none may be left
        return Outcome(reservations=(verdict.evidence,) if verdict.evidence else ())
    faults = [one.evidence for one in blockers if one.is_fault]
    waits = [one for one in blockers if not one.is_fault]
    # Whatever else it waits for, a pipeline must learn that an order keeps the lower version.
    told = [one.evidence for one in waits if one.code in _ORDERS or one is waits[0]]
    acting = f" acts at {upgrade.acting} and" if upgrade.acting else ""
    unfinished = [f"the cluster{acting} is not done: {'; '.join(told)}"]
    return Outcome(
        reservations=(*faults, *(unfinished if told else ())),
        may_clear=verdict.state is State.IN_PROGRESS,
    )


def _judge(goal: Goal, upgrade: Upgrade) -> Outcome | None:
    if upgrade.is_outdated:
        return None
    rollout = upgrade.rollout
    if rollout is not None and rollout.id == goal.rollout_id:
        return _why_stopped(upgrade, rollout)
    ended = next(
        (candidate for candidate in _ended(upgrade) if candidate.id == goal.rollout_id), None
    )
    if ended is None:
        if goal.rollout_id:
            return Outcome("another rollout has followed, so the end of this one is not known")
        return Outcome("there has been no rollout")
    failure = _why_missed(goal, ended)
    if failure or TurnKind.of(ended.task).keeps_version:
        return Outcome(failure)
    migrated = outcome_of_migrations(upgrade) if ended.outcome == RolloutOutcome.DONE else Outcome()
    if upgrade.switch_pending and not (migrated and migrated.failure):
        return _why_unconfirmed(upgrade)
    if migrated == Outcome() and ended.outcome == RolloutOutcome.DONE:
        return _judge_programs(upgrade, ended.skipped)
    return migrated


def _why_stopped(upgrade: Upgrade, rollout: Rollout) -> Outcome | None:
    """Return a failure if a running rollout needs an operator."""
    if rollout.pause is not None:
        return Outcome("the rollout is paused")
    if stuck_conversion(upgrade):
        return Outcome("some records cannot be converted back")
    return _why_lost(upgrade, rollout)


def stuck_conversion(upgrade: Upgrade) -> Blocker | None:
    """Return a parked record that has kept a conversion back from ending for a while; or None.

    A missing converter does not count, because its program may only be restarting.
    """
    parked = (one for one in upgrade.blockers if one.code == data_reasons.parked.code)
    lasting = (one for one in parked if _needs_operator(one, upgrade))
    return next(lasting, None) if upgrade.converting_back_from else None


def _why_lost(upgrade: Upgrade, rollout: Rollout) -> Outcome | None:
    """Return a failure if a node in its turn has been gone for longer than any start takes."""
    in_turn = {member.name for member in rollout.members if member.state == "in_progress"}
    for blocker in upgrade.blockers:
        is_old = (blocker.since_ms or 0) + _STARTS_WITHIN_MS <= (upgrade.now_ms or 0)
        if (
            is_old
            and blocker.code == rollout_reasons.member_down.code
            and blocker.subject in in_turn
        ):
            return Outcome(f"{blocker.subject} has not come back from its restart")
    return None


def _judge_programs(upgrade: Upgrade, skipped: Collection[str]) -> Outcome | None:
    """Return whether the programs still work after their rollout; None while one may recover."""
    failing = [
        blocker
        for blocker in upgrade.blockers
        if blocker.code == member_reasons.program_unhealthy.code and blocker.subject not in skipped
    ]
    for blocker in failing:
        if _needs_operator(blocker, upgrade):
            return Outcome(
                f"the nodes have the release, but it is not healthy on {blocker.subject}"
            )
    return None if failing else Outcome()


def outcome_of_migrations(upgrade: Upgrade) -> Outcome | None:
    """Return whether the due migrations let a pipeline go on; None if it is too early to tell."""
    if upgrade.is_outdated:
        return None
    if not upgrade.migration_in_doubt:
        return Outcome()
    blockers = (blocker for blocker in upgrade.blockers if blocker.code in _OF_MIGRATIONS)
    if any(_needs_operator(blocker, upgrade) for blocker in blockers):
        return Outcome("the nodes have the release, but the migration of the data fails")
    return None


def _needs_operator(blocker: Blocker, upgrade: Upgrade) -> bool:
    """True if a problem has lasted for a while, even after the rollout that may have fixed it."""
    if not blocker.urgent or not blocker.since_ms:
        return False
    ended_ms = upgrade.last_rollout.ended_at_ms if upgrade.last_rollout is not None else None
    return max(blocker.since_ms, ended_ms or 0) + _RECOVERS_WITHIN_MS <= (upgrade.now_ms or 0)


def _ended(upgrade: Upgrade) -> list[EndedRollout]:
    return [ended for ended in (upgrade.last_rollout, upgrade.last_task) if ended is not None]


def _why_missed(goal: Goal, ended: EndedRollout) -> str:
    is_wanted_rollback = goal.rolls_back and (goal.for_any_cause or not ended.cause)
    if ended.outcome not in ((RolloutOutcome.ROLLED_BACK,) if is_wanted_rollback else _COMPLETED):
        return f"the rollout was {ended.outcome}"
    return "every node was left out" if ended.all_left_out else ""


def _why_unconfirmed(upgrade: Upgrade) -> Outcome | None:
    """Return a failure if a rollout has ended, but nodes cannot switch to its version.

    That is assumed only if a problem needs an operator, and has already lasted for a while.
    Otherwise return None, so that `--wait` keeps waiting.
    """
    for blocker in upgrade.blockers:
        if _needs_operator(blocker, upgrade) and blocker.code not in _ONLY_SLOW:
            return Outcome("the nodes have the release, but have not all switched to it")
    return None


def is_doing_it(rollout: Rollout, version: str, left_out: Collection[str]) -> bool:
    """True if a running rollout already does what a command asks: install `version`.

    The rollout must not be aborted or rolling back. It may skip only the nodes in `left_out`, and
    those that have failed.
    """
    if rollout.version != version or rollout.kind.keeps_versions or not rollout.phase.goes_forward:
        return False
    skipped = {member.name for member in rollout.members if member.state == "skipped"}
    return skipped <= {*left_out, *rollout.failed}
