"""Decides whether the rollout that a command with `--wait` follows has succeeded or failed.

Theory of operation: pipelines take exit code 0 as permission for their next stage. So a command
remembers which rollout it has started or joined, and whether that should upgrade the nodes or roll
them back. The command succeeds only if the rollout ends in that way, whatever other operators do
meanwhile, and only once every node has confirmed the resulting acting version.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from peerupgrade.api.structs.upgrade import EndedRollout, Rollout, Upgrade
from peerupgrade.core.reasons import member_reasons

# A switch may be slow without being wrong; its command has a time limit of its own.
_ONLY_SLOW = (member_reasons.not_confirmed.code, member_reasons.still_running.code)
_RECOVERS_WITHIN_MS = 10_000  # failed callbacks and hooks are repeated by themselves


@dataclass(frozen=True, slots=True)
class Goal:
    """What a command with `--wait` waits for: that one rollout completes, or is rolled back.

    A rollout is an upgrade that the cluster runs by itself, node by node.

    Attributes:
        rollout_id: The id of the rollout, or "" if the cluster has never had one.
        rolls_back: Whether the nodes should get their previous version back.
    """

    rollout_id: str
    rolls_back: bool = False


@dataclass(frozen=True, slots=True)
class Verdict:
    """Whether the rollout that `--wait` followed has succeeded: `failure` is "", or the reason."""

    failure: str = ""


def goal_of(upgrade: Upgrade) -> Goal:
    """Return the rollout that `--wait` should follow: the running one, or else the last.

    If the running rollout is rolling back, the goal is the end of that rollback. Otherwise a
    rollback counts as a failure.
    """
    if upgrade.rollout is not None:
        return Goal(upgrade.rollout.id, upgrade.rollout.rollback)
    last = max(_ended(upgrade), key=lambda ended: ended.ended_at_ms or 0, default=None)
    return Goal(last.id if last is not None else "")


def judge(goal: Goal, upgrade: Upgrade) -> Verdict | None:
    """Return the outcome of waiting for a rollout to end, or None if the wait must continue.

    `goal` says which node-by-node upgrade (rollout) is awaited, and `upgrade` is a node's latest
    report on it. A paused rollout counts as a failure.
    """
    if upgrade.live is False:
        return None
    rollout = upgrade.rollout
    if rollout is not None and rollout.id == goal.rollout_id:
        return None if rollout.pause is None else Verdict("the rollout is paused")
    ended = next(
        (candidate for candidate in _ended(upgrade) if candidate.id == goal.rollout_id), None
    )
    if ended is None:
        if goal.rollout_id:
            return Verdict("another rollout has followed, so the end of this one is not known")
        return Verdict("there has been no rollout")
    failure = _why_missed(goal, ended)
    if failure or ended.task or not upgrade.switch_pending:
        return Verdict(failure)
    return _why_unconfirmed(upgrade)


def _ended(upgrade: Upgrade) -> list[EndedRollout]:
    return [ended for ended in (upgrade.last_rollout, upgrade.last_task) if ended is not None]


def _why_missed(goal: Goal, ended: EndedRollout) -> str:
    is_wanted_rollback = goal.rolls_back and not ended.cause
    if ended.outcome not in (("rolled back",) if is_wanted_rollback else ("done", "prepared")):
        return f"the rollout was {ended.outcome}"
    return "every node was left out" if ended.all_left_out else ""


def _why_unconfirmed(upgrade: Upgrade) -> Verdict | None:
    """Return a failure if a rollout has ended, but nodes cannot switch to its version.

    That is assumed only if a problem needs an operator, and has already lasted for a while.
    Otherwise return None, so that `--wait` keeps waiting.
    """
    before_ms = (upgrade.now_ms or 0) - _RECOVERS_WITHIN_MS
    for blocker in upgrade.blockers:
        has_lasted = blocker.since_ms is not None and 0 < blocker.since_ms <= before_ms
        if blocker.urgent and has_lasted and blocker.code not in _ONLY_SLOW:
            return Verdict("the nodes have the release, but have not all switched to it")
    return None


def is_doing_it(rollout: Rollout, version: str, left_out: Collection[str]) -> bool:
    """True if a running rollout already does what a command asks: install `version`.

    The rollout must not be aborted or rolling back. It may skip only the nodes in `left_out`, and
    those that have failed.
    """
    if rollout.version != version or rollout.task or rollout.rollback or rollout.aborted:
        return False
    skipped = {member.name for member in rollout.members if member.state == "skipped"}
    return skipped <= {*left_out, *rollout.failed}
