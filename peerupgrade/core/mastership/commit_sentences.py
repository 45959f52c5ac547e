"""What the log says about each decision that the master has written to the store."""

from __future__ import annotations

from peerupgrade.core.messages.requests import Commit
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.raising.acting import DecisionKind

_KINDS = {str(kind): kind for kind in DecisionKind}
# Every node logs these changes when it applies the record, so the master only says who has decided.
_RECORDED = {
    DecisionKind.VERIFIED: "the store can be trusted again",
    DecisionKind.BEGAN: "a member has a newer release than {acting}",
    DecisionKind.FLOOR: "{floor} is the next acting version",
    DecisionKind.PROBATION: "the probation of {floor} begins",
    DecisionKind.PROBATION_WITHDRAWN: "the probation is taken back",
    DecisionKind.RAISED: "the acting version rises to {acting}",
    DecisionKind.LOWERED: "the acting version falls to {acting}",
    DecisionKind.SETTLED: "every member has confirmed {acting}",
    DecisionKind.COMPLETED: "nothing is left to do for {acting}",
    DecisionKind.HOLD_ENDED: "the hold is over",
}
# Their inputs say why, in words.
_WITH_REASON = {
    DecisionKind.MIGRATIONS_LOST: (
        "The store has lost the record of finished migrations. See `peerupgrade why`, and decide"
        " whether they run again"
    ),
    DecisionKind.CLOCK_STEPPED: "The store's clock was set, so running waits were moved with it",
    DecisionKind.AWAITING: "The raise waits up to five minutes for stopped nodes to return",
    DecisionKind.VANISHED: (
        "A container has vanished while a gate was closed. It may still write the old form, so the"
        " migration of that change will wait for it"
    ),
    DecisionKind.DOWNGRADE_REFUSED: "The requested downgrade is not possible",
    DecisionKind.ROLLOUT_ADJUSTED: "The rollout has changed its plan",
    DecisionKind.ROLLOUT_PAUSED: "The rollout has paused itself",
    DecisionKind.ROLLOUT_ENDED: "The rollout has ended",
}


def commit_sentence(commit: Commit) -> str:
    """Describe a decision that the master has committed, in a sentence for the log."""
    kind, record = _KINDS[commit.kind], commit.record
    if kind in _RECORDED:
        fact = _RECORDED[kind].format(acting=record.acting, floor=record.floor)
        return f"As master, this node has recorded that {fact}."
    if kind in _WITH_REASON:
        return f"{_WITH_REASON[kind]} ({commit.inputs})."
    if kind is DecisionKind.FORMED:
        return f"The cluster has formed and acts at {record.acting}."
    if kind is DecisionKind.CONVERTED:
        return f"All shared data is in the format of {record.data}."
    about_rollout = _rollout_sentence(kind, record.rollout) if record.rollout is not None else ""
    return about_rollout or kind.meaning


def _rollout_sentence(kind: DecisionKind, rollout: Rollout) -> str:
    if kind is DecisionKind.TURN_GIVEN and rollout.turns:
        newest_ms = max(turn.at_ms for turn in rollout.turns)
        turns = [turn for turn in rollout.turns if turn.at_ms == newest_ms]
        names = names_in_prose([turn.node for turn in turns])
        if rollout.kind.keeps_versions:
            return f"Running the task {rollout.task!r} on {names}."
        if turns[0].restores:
            return f"Rolling {names} back to {turns[0].version}."
        return f"Installing {turns[0].version} on {names}, as the next part of the rollout."
    what = rollout.title if rollout.phase.goes_forward else "the rollback"
    if kind is DecisionKind.PREPARING and rollout.preparing:
        names = names_in_prose([turn.node for turn in rollout.preparing])
        return f"Preparing {what} on {names}. No node is taken down for that."
    if kind is DecisionKind.PREPARING:
        return f"No node is preparing {what} any longer."
    return ""
