"""Chooses the rollout that a command with `--wait` follows; the core judges its outcome."""

from __future__ import annotations

from collections.abc import Collection

from peerupgrade.api.assessing import seen_in
from peerupgrade.api.structs.upgrade import Rollout, Upgrade
from peerupgrade.core.assessment.assess import assess
from peerupgrade.core.assessment.outcome import Goal, Outcome, is_outdated

__all__ = ["Goal", "goal_of", "identified", "is_doing_it", "judge"]


def goal_of(upgrade: Upgrade) -> Goal:
    """Return the rollout that `--wait` should follow after this response.

    That is the rollout of the command. For a mere question, it is the running one, or else the
    last. If the rollout is rolling back, the goal is the end of that rollback. Otherwise a rollback
    counts as a failure.
    """
    if upgrade.accepted is not None:
        return Goal(upgrade.accepted.id, upgrade.accepted.rollback)
    if is_outdated(seen_in(upgrade)):
        return Goal(None)
    if upgrade.rollout is not None:
        return Goal(upgrade.rollout.id, upgrade.rollout.rollback)
    ended = [one for one in (upgrade.last_rollout, upgrade.last_task) if one is not None]
    last = max(ended, key=lambda one: one.ended_at_ms or 0, default=None)
    return Goal(last.id if last is not None else "")


def identified(goal: Goal, upgrade: Upgrade) -> Goal:
    """Return the goal, with the rollout of this response if it has none yet."""
    if goal.rollout_id is not None:
        return goal
    return Goal(goal_of(upgrade).rollout_id, goal.rolls_back)


def judge(goal: Goal, upgrade: Upgrade) -> Outcome | None:
    """Return the outcome of the awaited rollout by this response alone, or None to wait on."""
    return assess(seen_in(upgrade), goal).outcome


def is_doing_it(rollout: Rollout, version: str, left_out: Collection[str]) -> bool:
    """True if a running rollout already does what a command asks: install `version`.

    The rollout must not be aborted or rolling back. It may skip only the nodes in `left_out`, and
    those that have failed.
    """
    if rollout.version != version or rollout.kind.keeps_versions or not rollout.phase.goes_forward:
        return False
    skipped = {member.name for member in rollout.members if member.state == "skipped"}
    return skipped <= {*left_out, *rollout.failed}
