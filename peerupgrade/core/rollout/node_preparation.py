"""How this node gets a rollout's release ready, for example by downloading it, while it serves.

Theory of operation: the master's order to prepare is part of the cluster record. A preparation
changes nothing that runs, so it may be interrupted and repeated: after a restart, the node simply
prepares again. A turn can also ask for one, while it is in the phase `PREPARING`.

A rollback does not prepare a release that the node has had (R76). That release is most likely still
on the disk, whereas its source may be slow or gone, and a prepare step that clears its folder first
would delete the only copy. The node answers the master's order at once, and prepares later if the
release does not come up; see `turn_table`.
"""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from peerupgrade.core.membership.following import Follower
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.messages.effects import Effect, RunTurnStep, StopTurnStep, TurnStepOrder
from peerupgrade.core.messages.inputs import StepOutcome
from peerupgrade.core.model.member import fails_probes
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.versions import Version
from peerupgrade.core.rollout.turn_states import Phase, state_of
from peerupgrade.core.rollout.turns import short_note, step_event

_NOT_NEEDED = "left out, because this node has had the release"


@dataclass(slots=True)
class NodePreparation:
    """Runs this node's prepare step, such as a download, when a rollout asks for it."""

    membership: Membership
    running: TurnStepOrder | None = None
    _is_stopping: bool = False

    def reconcile(self) -> list[Effect]:
        """Start or stop getting a release ready on this node, as the orders require."""
        membership, view = self.membership, self.membership.view
        record = view.record if view is not None and view.verified else None
        rollout, order = record.rollout if record is not None else None, self._own_order()
        if order is None:
            if record is None or not membership.registered:
                return []
            order = rollout.preparation_of(membership.config.id) if rollout is not None else None
        if self.running is not None:
            return [] if _is_for(self.running.progress, order) else self._stop()
        if order is None or _is_for(membership.preparation, order):
            return []
        progress = TurnProgress(
            order.id, order.version, membership.config.installed, TurnStep.PREPARE
        )
        progress = replace(progress, attempt=order.attempt)
        if rollout is not None and order in rollout.preparing and self._may_skip(rollout, order):
            answer = replace(progress, state=TurnState.ENDED, note=_NOT_NEEDED, has_had=True)
            membership.preparation = answer
            return Follower(membership).request_next(membership.now_s)
        self.running, self._is_stopping = TurnStepOrder(progress), False
        return [RunTurnStep(self.running)]

    def _own_order(self) -> Turn | None:
        """Return an order for the release that this node's turn waits for, if any."""
        work = self.membership.disk.saved.turn_progress
        # A node that starts a rollback within its turn gets no order to prepare from the master, so
        # it gives itself one. Without that, its turn would wait for a step that never runs.
        if work is None or state_of(work).phase is not Phase.PREPARING:  # mutant: R76 own
            return None
        return Turn(work.turn, self.membership.config.id, work.version, 0, work.attempt)

    def _may_skip(self, rollout: Rollout, order: Turn) -> bool:
        """True if the node can answer the master's order without running its prepare step."""
        if rollout.phase is RolloutPhase.ROLLING_BACK:
            # A prepare step that clears its folder first could delete the only copy.
            return self.has_had(order.version)  # mutant: R76 first
        # A downgrade follows a complete upgrade, so the older release may have been deleted long
        # ago, and the version may be mistyped. The step is therefore skipped only for the node's
        # previous release, and only if its program is down anyway (R45).
        last = self.membership.disk.saved.turn_progress
        is_previous = last is not None and last.before == order.version
        return rollout.kind is RolloutKind.DOWNGRADE and is_previous and self.is_down

    def _stop(self) -> list[Effect]:
        was_stopping, self._is_stopping = self._is_stopping, True
        return [] if was_stopping else [StopTurnStep()]

    @property
    def is_down(self) -> bool:
        """True if the node's program serves nobody, so that trying a release costs nothing."""
        return fails_probes(self.membership.health) or bool(self.membership.process.failed)

    def has_had(self, version: Version) -> bool:
        """True if this node has run a release before, as far as its disk shows.

        The evidence is the release that its last turn replaced. Any release between the oldest with
        which it was admitted and the installed one counts, too, unless that turn has skipped it.
        """
        state = self.membership.disk.newest
        last, oldest = state.turn_progress, state.oldest_release
        # If the last turn began below `version`, the node has jumped over that release.
        if last is not None and last.before <= version:
            return last.before == version
        return oldest is not None and oldest <= version <= self.membership.config.installed

    def result(self, version: Version) -> TurnProgress | None:
        """Return the node's latest prepare step if it was for this release, and has really run."""
        last = self.membership.preparation
        return last if last is not None and last.version == version and not last.has_had else None

    def ended(
        self, now: float, order: TurnStepOrder, outcome: StepOutcome, note: str
    ) -> list[Effect]:
        """Report the end of a prepare step and its output `note`, if `order` is still running."""
        if order != self.running:
            return []
        self.running, note = None, short_note(note)
        state = TurnState.ENDED if outcome is StepOutcome.DONE else TurnState.FAILED
        # A step that fails because its order was withdrawn says nothing about the source of
        # releases. Reporting that failure would make the release look unavailable.
        is_withdrawn = state is TurnState.FAILED and self._is_stopping
        result = replace(order.progress, state=state, note=note)
        self.membership.preparation = None if is_withdrawn else result  # mutant: R76 withdrawn
        event = step_event(TurnStep.PREPARE, outcome, note)
        return [event, *Follower(self.membership).request_next(now)]


def _is_for(progress: TurnProgress | None, turn: Turn | None) -> bool:
    """True if `progress` is about the current attempt of the preparation `turn`."""
    if progress is None or turn is None:
        return False
    return (progress.turn, progress.attempt) == (turn.id, turn.attempt)
