"""Refuses a command if the cluster has moved on from the rollout that its operator has seen.

Theory of operation: a dialog of the live page may stay open for an hour, and a frozen node carries
out a request whenever it wakes. By then, "the rollout" may be another one. So a command can name
the rollout that it is meant for. The name is compared with the same snapshot from which the command
is worked out, and the store refuses the result if the record has changed since.

The id alone would not do, because a rollback keeps the id of its rollout. To skip a node in an
upgrade leaves it with the old release, but in the rollback it would leave it with the bad one.
"""

from __future__ import annotations

from typing import NamedTuple

from peerupgrade.core.model.rollout_kinds import NamedState, RolloutPhase
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.ways import Refusal, look

_LOOK_AGAIN = look("nothing was changed; peerupgrade upgrade status shows the present state")


class NamedRollout(NamedTuple):
    """The running rollout, or else the last one that was no task. Without any, `id` is ""."""

    id: str
    state: NamedState


def check_is_latest(snapshot: Snapshot, named: NamedRollout) -> None:
    """Raise `RefusedError` unless the latest rollout is still the named one, in the same state."""
    latest, sentence = _latest(snapshot)
    if latest != named:
        cause = "another rollout" if named.id and named.id != latest.id else "an earlier state"
        message = f"this was meant for {cause}; meanwhile, {sentence}"
        raise Refusal(message, Rule.OTHER_ROLLOUT, _LOOK_AGAIN)


def _latest(snapshot: Snapshot) -> tuple[NamedRollout, str]:
    """Return the name of the latest rollout, and a clause that says what has become of it."""
    record = snapshot.record
    if record is not None and (running := record.rollout) is not None:
        if running.phase is RolloutPhase.ROLLING_BACK:
            return NamedRollout(running.id, "rolling_back"), f"{running.title} is being rolled back"
        return NamedRollout(running.id, "running"), f"{running.by} has started {running.title}"
    last = record.rollout_end if record is not None else None
    return NamedRollout(last.id if last else "", "ended"), "the latest rollout has ended"
