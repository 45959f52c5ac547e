"""How this node gets a rollout's release ready, for example by downloading it, while it serves.

Theory of operation: the master's order to prepare is part of the cluster record. A preparation
changes nothing that runs, so it may be interrupted and repeated: after a restart, the node simply
prepares again. A turn can also ask for one, while it is in the phase `PREPARING`.

A node that goes back to a release that it has had faces two risks (R76). Its prepare step may be
slow, or delete the only copy while the source is gone. But without that step, the install step may
take the newer code from a staging folder, and report success. So the step is skipped only where
such a result would be seen, or where no working program is at stake; see `may_skip`. The node then
answers the master's order at once, and prepares later if the release does not come up.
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
from peerupgrade.core.model.rollout_kinds import RolloutKind
from peerupgrade.core.model.versions import Version
from peerupgrade.core.rollout.members import parse_id
from peerupgrade.core.rollout.turn_states import Phase, state_of
from peerupgrade.core.rollout.turns import short_note, step_event

_NOT_NEEDED = "skipped, so this node installs what is on its disk"
_BEFORE_START = (TurnStep.LEAVE, TurnStep.INSTALL)
_STARTS = (TurnStep.RESTART, TurnStep.RETURN)


@dataclass(slots=True)
class NodePreparation:
    """Runs this node's prepare step, such as a download, when a rollout asks for it.

    Attributes:
        asked: The release that the node's turn wants prepared before it changes course.
    """

    membership: Membership
    asked: Turn | None = None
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
        if rollout is not None and order in rollout.preparing and self._is_needless(rollout, order):
            answer = replace(progress, state=TurnState.ENDED, note=_NOT_NEEDED, has_had=True)
            membership.preparation = answer
            return Follower(membership).request_next(membership.now_s)
        self.running, self._is_stopping = TurnStepOrder(progress), False
        return [RunTurnStep(self.running)]

    def ask(self, turn: str, version: Version) -> list[Effect]:
        """Prepare a release for the node's turn, unless that has begun already."""
        self.asked = Turn(turn, self.membership.config.id, version, 0)
        return self.reconcile()

    def _own_order(self) -> Turn | None:
        """Return an order for the release that this node's turn waits for, if any."""
        work = self.membership.disk.saved.turn_progress
        # A node that starts a rollback within its turn gets no order to prepare from the master, so
        # it gives itself one. Without that, its turn would wait for a step that never runs.
        if work is None or state_of(work).phase is not Phase.PREPARING:  # mutant: R76 own
            return self.asked
        return Turn(work.turn, self.membership.config.id, work.version, 0, work.attempt)

    @property
    def _rollout(self) -> Rollout | None:
        view = self.membership.view
        record = (view.record if view else None) or self.membership.persisted_state.record
        return record.rollout if record is not None else None

    def _is_needless(self, rollout: Rollout, order: Turn) -> bool:
        """True if the node can answer the master's order without running its prepare step."""
        if not rollout.takes_all_back:
            return False
        # A downgrade changes nothing if a check fails, so a working host runs such a step, too.
        is_check = self.membership.config.prepare_only_checks and not self.is_down
        needs_step = is_check or self._may_be_mistyped(order.version)  # mutant: R76 typed
        if rollout.kind is RolloutKind.DOWNGRADE and needs_step and not self._is_waived:
            return False
        # A needless prepare step could prolong an outage, or delete the only good copy (R76).
        return self.may_skip(order.version)  # mutant: R76 first

    def _may_be_mistyped(self, version: Version) -> bool:
        """True if only a prepare step can show that a release which an operator named exists.

        That is so in a downgrade to any but the node's previous release (R45).
        """
        rollout, last = self._rollout, self.membership.disk.newest.turn_progress
        is_known = last is not None and version in (last.before, last.version)
        return rollout is not None and rollout.kind is RolloutKind.DOWNGRADE and not is_known

    def may_skip(self, version: Version) -> bool:
        """True if the node may go back to a release without running its prepare step (R76)."""
        config = self.membership.config
        # A program that fails would fail again with the same code, and a version probe names it.
        # mutant: R76 seen
        would_be_seen = self.is_down or self._has_not_come_up or config.asks_version
        # A step that fetches nothing cannot change which code is installed.
        is_safe = would_be_seen or config.prepare_only_checks or self._still_runs(version)
        # A release that the node has never had is not on its disk, and must be fetched first.
        return self._is_waived or (is_safe and self.has_had(version))  # mutant: R76 safe

    @property
    def _is_waived(self) -> bool:
        """True if an operator has told this node to install what is on its disk."""
        rollout = self._rollout
        # Without this, a node whose prepare step keeps failing could never be rolled back.
        # mutant: R76 waived
        return rollout is not None and self.membership.config.id in rollout.prepare_waived

    @property
    def _has_not_come_up(self) -> bool:
        """True if the node's turn has stopped because its program did not start in time."""
        work = self.membership.disk.newest.turn_progress
        return work is not None and work.state is TurnState.FAILED and work.step in _STARTS

    def _still_runs(self, version: Version) -> bool:
        """True if the node's turn has started no other release in place of this one.

        Its process has then never stopped, and a prepare step could delete its files. Or the turn
        has stopped it, and the program is down.
        """
        work = self.membership.disk.newest.turn_progress
        if work is None or work.before != version:
            return False
        takes_over = self.membership.config.takes_over and not work.stops_first
        # mutant: R76 running
        return work.step in _BEFORE_START or (takes_over and work.step is TurnStep.RESTART)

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
        if last is None or last.version != version:
            return None
        return None if last.has_had and last.state is TurnState.ENDED else last

    def result_in_rollout(self, version: Version) -> TurnProgress | None:
        """Return `result`, unless it is from before the current rollout."""
        result, rollout = self.result(version), self._rollout
        is_current = result and rollout and parse_id(result.turn) > parse_id(rollout.id)
        return result if is_current else None

    def has_prepared(self, version: Version) -> bool:
        """True if the prepare step has fetched this release during the current rollout."""
        result = self.result_in_rollout(version)
        # After a failed step, the node would otherwise leave service for a release that it lacks.
        return result is not None and result.state is TurnState.ENDED  # mutant: R76 failed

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
        version = order.progress.version
        is_known = self.has_had(version) and not self._may_be_mistyped(version)
        has_had = state is TurnState.FAILED and is_known
        result = replace(order.progress, state=state, note=note, has_had=has_had)
        # A rollback would otherwise hold this node back, as if it could not get the release (R76).
        self.membership.preparation = None if is_withdrawn else result  # mutant: R76 withdrawn
        event = step_event(TurnStep.PREPARE, outcome, note)
        return [event, *Follower(self.membership).request_next(now)]


def _is_for(progress: TurnProgress | None, turn: Turn | None) -> bool:
    """True if `progress` is about the current attempt of the preparation `turn`."""
    if progress is None or turn is None:
        return False
    return (progress.turn, progress.attempt) == (turn.id, turn.attempt)
