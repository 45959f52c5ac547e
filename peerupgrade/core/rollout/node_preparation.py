"""How this node gets a rollout's release ready, for example by downloading it, while it serves.

Theory of operation: the master's order to prepare is part of the cluster record. A preparation
changes nothing that runs, so it may be interrupted and repeated: after a restart, the node simply
prepares again.
"""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from peerupgrade.core.membership.following import Follower
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.messages.effects import Effect, RunTurnStep, StopTurnStep, TurnStepOrder
from peerupgrade.core.messages.inputs import StepOutcome
from peerupgrade.core.model.rollout import Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.rollout.turns import short_note, step_event


@dataclass(slots=True)
class NodePreparation:
    """Runs this node's prepare step, such as a download, when a rollout asks for it."""

    membership: Membership
    running: TurnStepOrder | None = None
    _is_stopping: bool = False

    def reconcile(self) -> list[Effect]:
        """Start or stop getting a release ready on this node, as the rollout's orders require."""
        membership, view = self.membership, self.membership.view
        if view is None or view.record is None:
            return []
        rollout = view.record.rollout
        if rollout is None and self.running is None:
            return []
        if not view.verified or not membership.registered:
            return []
        turn = rollout.preparation_of(membership.config.id) if rollout is not None else None
        if self.running is not None:
            return [] if _is_for(self.running.progress, turn) else self._stop()
        if turn is None or _is_for(membership.preparation, turn):
            return []
        progress = TurnProgress(
            turn.id,
            turn.version,
            membership.config.installed,
            step=TurnStep.PREPARE,
            attempt=turn.attempt,
        )
        self.running, self._is_stopping = TurnStepOrder(progress), False
        return [RunTurnStep(self.running)]

    def _stop(self) -> list[Effect]:
        if self._is_stopping:
            return []
        self._is_stopping = True
        return [StopTurnStep()]

    def ended(
        self, now: float, order: TurnStepOrder, outcome: StepOutcome, note: str
    ) -> list[Effect]:
        """Report to the store whether this node has got a release ready.

        This is called when the step that `order` started has ended, and `note` is the step's
        output. The result of an order that is no longer running is ignored.
        """
        if order != self.running:
            return []
        self.running, note = None, short_note(note)
        state = TurnState.ENDED if outcome is StepOutcome.DONE else TurnState.FAILED
        self.membership.preparation = replace(order.progress, state=state, note=note)
        event = step_event(TurnStep.PREPARE, outcome, note)
        return [event, *Follower(self.membership).request_next(now)]


def _is_for(progress: TurnProgress | None, turn: Turn | None) -> bool:
    """True if `progress` is about the master's order `turn` to get a release ready.

    It must also be about the order's current attempt, and not an earlier one.
    """
    if progress is None or turn is None:
        return False
    return (progress.turn, progress.attempt) == (turn.id, turn.attempt)
