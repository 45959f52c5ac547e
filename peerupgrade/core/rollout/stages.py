"""Stages of a rollout. After each stage, the rollout waits for some time or for an operator."""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.stages import RolloutStage, parse_stages
from peerupgrade.core.rollout.members import (
    pending_names,
    rollout_names,
    upgraded_names,
)


def current_stage(rollout: Rollout) -> RolloutStage | None:
    """Return the stage that the rollout is in; None if it has no stages or all are over."""
    stages = parse_stages(rollout.strategy.stages)
    return stages[rollout.stages_done] if rollout.stages_done < len(stages) else None


def upgrades_left(snapshot: Snapshot, rollout: Rollout) -> int:
    """Return how many more members the current stage may upgrade; all if no stage is left."""
    stage, members = current_stage(rollout), len(rollout_names(snapshot))
    if stage is None:
        return len(snapshot.members)
    return max(0, stage.size_for(members) - len(upgraded_names(snapshot)))


def completed_stage(snapshot: Snapshot, rollout: Rollout) -> RolloutStage | None:
    """Return the current stage if its turns are done and members are left; otherwise None."""
    if not rollout.phase.is_careful or rollout.turns or upgrades_left(snapshot, rollout):
        return None
    return current_stage(rollout) if pending_names(snapshot) else None


def begin_next_stage(snapshot: Snapshot, rollout: Rollout) -> Rollout:
    """Return the rollout advanced past every stage whose number of upgrades has been reached."""
    have, members = len(upgraded_names(snapshot)), len(rollout_names(snapshot))
    stages = parse_stages(rollout.strategy.stages)
    done = rollout.stages_done
    while done < len(stages) and stages[done].size_for(members) <= have:
        done += 1
    return replace(rollout, stages_done=done)
