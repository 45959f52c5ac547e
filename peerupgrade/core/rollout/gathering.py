"""Lets the master end many turns with one commit.

Every node receives and saves each commit. If each turn had commits of its own, the cost of a
rollout would grow with the square of the cluster's size. So a finished turn waits for the other
turns, for up to a quarter of the time that it took. A wave of turns then needs only a few commits,
however many turns it has. In a small cluster, where commits are cheap, the wait is only a moment.
"""

from __future__ import annotations

from peerupgrade.core.liveness.roll_call import least_pause_s
from peerupgrade.core.model.snapshot import Snapshot, has_rollout, once_for_each
from peerupgrade.core.rollout.turns import is_over

_WAITS_PER_TURN = 4  # a turn waits for at most a quarter of its own duration


@once_for_each
def gathers_until_ms(snapshot: Snapshot) -> int:
    """Return until when the turns that are over keep their slots; 0 if they need not wait."""
    turns = snapshot.record.rollout.turns if has_rollout(snapshot) else ()
    over = [
        (turn.at_ms, member.changed_at_ms)
        for turn in turns
        if (member := snapshot.members.get(turn.node)) is not None and is_over(member, turn)
    ]
    # There is nothing to gather if no turn is over, and nothing to wait for if all are.
    if len(over) in (0, len(turns)):
        return 0
    longest_ms = round(1000 * least_pause_s(snapshot))
    return min(
        ended_ms + min(longest_ms, (ended_ms - began_ms) // _WAITS_PER_TURN)
        for began_ms, ended_ms in over
    )
