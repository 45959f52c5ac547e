"""Decides whether an abort that names a version has anything to do.

Theory of operation: a pipeline runs its failure handler without knowing what has failed. Its start
may have been refused, or the rollout may have rolled itself back, and the current rollout may be
that of another pipeline. So such an abort concerns only an upgrade to the version that it names,
and if it names an owner, only one that this operator has started, and that no other has paused or
aborted since. It never orders a second time what has been ordered already, because that would undo
the pauses and skips since then.
"""

from __future__ import annotations

from typing import NamedTuple

from peerupgrade.core.model.holds import Hold, HoldCause
from peerupgrade.core.model.rollout_kinds import RolloutPhase
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.core.rollout.decisions import BY_CANARY, BY_FAILURES, BY_STAGE


class LatestRollout(NamedTuple):
    """What an abort must know about the running rollout, or else about the last one.

    Attributes:
        is_named: Whether it is an upgrade to the version that the abort names.
        by: The operator who has started it; "" if that is not known.
        can_interrupt: Whether it has a turn whose step no operator has interrupted yet.
        stopped_by: The operator who has aborted or paused it; "" if none is known to have.
    """

    title: str
    is_named: bool
    by: str
    phase: RolloutPhase
    is_running: bool = False
    can_interrupt: bool = False
    stopped_by: str = ""


def latest_rollout(snapshot: Snapshot, version: Version) -> LatestRollout | None:
    """Describe the rollout that an abort would act on; None if there has been none."""
    record = snapshot.record
    if record is None or (latest := record.rollout or record.rollout_end) is None:
        return None
    is_named = latest.kind.can_be_rolled_back and latest.version.is_same_build(version)
    stopped_by = latest.aborted_by if latest.aborted else ""
    if (running := record.rollout) is None:
        title = f"the {'rollout' if latest.kind.can_be_rolled_back else 'downgrade'} to"
        title += f" {latest.version}"
        return LatestRollout(title, is_named, latest.by, latest.phase, stopped_by=stopped_by)
    if running.pause is not None and _is_ordered(running.pause, snapshot):
        stopped_by = running.pause.by
    can_interrupt = any(not turn.interrupts for turn in running.turns)
    return LatestRollout(
        running.title, is_named, running.by, running.phase, True, can_interrupt, stopped_by
    )


def why_nothing_to_abort(
    latest: LatestRollout | None, version: str, owner: str, *, rollback: bool, now: bool
) -> str:
    """Say why an abort of `version` must change nothing; return "" if it has to act."""
    if latest is None:
        return "there has been no rollout"
    title = latest.title
    if not latest.is_named:
        state = f"is in progress, started by {latest.by}" if latest.is_running else "was the last"
        return f"no upgrade to {version} is in progress; {title} {state}"
    if latest.phase is RolloutPhase.ROLLING_BACK:
        return f"{title} {'is being' if latest.is_running else 'was'} rolled back already"
    if owner and latest.by != owner:
        return f"{title} was started by {latest.by or 'an unknown operator'}, not by {owner}"
    if owner and latest.stopped_by not in ("", owner):
        return f"{latest.stopped_by} has stopped {title}, and decides how it goes on"
    if rollback:
        return ""
    if latest.phase is RolloutPhase.ABORTED and not (now and latest.can_interrupt):
        return f"{title} was aborted already"
    return "" if latest.is_running else f"{title} has ended already"


def _is_ordered(pause: Hold, snapshot: Snapshot) -> bool:
    """True if an operator has paused the rollout."""
    if pause.stated_cause is not None:
        return pause.stated_cause is HoldCause.ORDER
    # In 0.6.0, a rollout that pauses by itself only does so in the name of a node or of an option.
    master = snapshot.record.master if snapshot.record is not None else ""
    own = {BY_CANARY, BY_FAILURES, BY_STAGE, master, *snapshot.members, *snapshot.excluded}
    return pause.by not in own
