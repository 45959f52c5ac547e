"""Plan of a downgrade with its rollout."""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.model.snapshot import Snapshot, is_formed
from peerupgrade.core.planning.forecast import forecast_rollout
from peerupgrade.core.planning.risks import monitoring_warnings, platform_warnings
from peerupgrade.core.raising.downgrade import Obstacle
from peerupgrade.core.rollout.downgrade import (
    StartDowngrade,
    as_rollback,
    new_downgrade,
    rollout_obstacles,
)
from peerupgrade.core.rollout.members import takes_part


class DowngradePlan(Struct, frozen=True):
    """The prediction of what returning the cluster to an older release would do.

    Attributes:
        obstacles: Everything that forbids the downgrade.
        order: The members that get the older version, first to last.
        warnings: Warnings about missing safeguards, such as health checks.
    """

    obstacles: tuple[Obstacle, ...]
    order: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


def plan_downgrade(snapshot: Snapshot, command: StartDowngrade) -> DowngradePlan:
    """Predict what installing an older release on the members would do, and what forbids it.

    Nothing is changed.

    Raises:
        RefusedError: One of the command's options would have no effect.
        UnknownMemberError: The command asks to skip a node that is not a member.
    """
    obstacles = tuple(rollout_obstacles(snapshot, command))
    if not is_formed(snapshot):
        return DowngradePlan(obstacles)
    record = snapshot.record
    rollout = as_rollback(snapshot, command) or new_downgrade(snapshot, record, command)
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
    warnings = (
        *monitoring_warnings(snapshot, members, rollout.strategy, None),
        *platform_warnings(left_alone if order else (), command.version),
    )
    return DowngradePlan(obstacles, order, warnings)
