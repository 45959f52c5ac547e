"""How this node gets a rollout's release ready, for example by downloading it, while it serves.

Theory of operation: the master's order to prepare is part of the cluster record. A preparation
changes nothing that runs, so it may be interrupted and repeated: after a restart, the node simply
prepares again.

A node that goes back also prepares without an order (R76), as in the middle of its turn, or under a
master of an older release. The source of releases may be gone by then, while the release is still
on the disk. So a node that has had the release, or whose program is down anyway, goes on after a
failure. It also stops a step that takes much longer than its earlier ones. If the installation then
fails, the download was needed after all, and gets all the time that a step may take.
"""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from peerupgrade.core.membership.following import Follower
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.messages.effects import (
    Effect,
    RunTurnStep,
    StopTurnStep,
    Timer,
    TurnStepOrder,
)
from peerupgrade.core.messages.inputs import StepOutcome
from peerupgrade.core.model.member import HealthState
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_kinds import RolloutPhase
from peerupgrade.core.model.versions import Version
from peerupgrade.core.rollout.members import parse_id
from peerupgrade.core.rollout.turns import short_note, step_event

# How long the way back waits for a prepare step, beyond twice the longest that has succeeded.
_DOWN_WAIT_S, _SERVING_WAIT_S = 10.0, 20.0
_FIRST_WAIT_S = 60.0  # if no step has succeeded since the node's start
_TOO_SLOW = StopTurnStep("stopped, because it takes too long and the release may be here already")


@dataclass(slots=True)
class NodePreparation:
    """Runs this node's prepare step, such as a download, when a rollout asks for it."""

    membership: Membership
    running: TurnStepOrder | None = None
    _stopping: StopTurnStep | None = None
    _began_s: float = 0.0
    _stops_at_s: float | None = None
    _longest_s: float | None = None  # of the steps that have succeeded in this process
    _is_patient: bool = False  # whether the running step repeats one that was too slow

    def reconcile(self) -> list[Effect]:
        """Start or stop getting a release ready on this node, as the rollout's orders require."""
        membership, view = self.membership, self.membership.view
        is_trusted = view is not None and view.verified and view.record is not None
        # A turn goes on while the store may have lost writes, and so must its own preparation.
        record = view.record if view and is_trusted else membership.persisted_state.record
        rollout = record.rollout if record is not None else None
        turn = own = self._own_order(rollout) if membership.config.prepares else None
        if own is None and not (is_trusted and membership.registered):
            return []
        if own is None and rollout is not None:
            turn = rollout.preparation_of(membership.config.id)
        if self.running is not None:
            return self._watch(self.running.progress, rollout, turn, is_own=own is not None)
        if turn is None or _is_for(membership.preparation, turn):
            return []
        progress = TurnProgress(
            turn.id,
            turn.version,
            membership.config.installed,
            step=TurnStep.PREPARE,
            attempt=turn.attempt,
            has_had=self.has_had(turn.version),
        )
        self.running, self._stopping = TurnStepOrder(progress), None
        self._began_s, self._stops_at_s = membership.now_s, None
        self._is_patient = self.was_too_slow(turn.version)
        return [RunTurnStep(self.running), *self.reconcile()]

    def _own_order(self, rollout: Rollout | None) -> Turn | None:
        """Return an order for the release that this node is about to go back to, if one is due."""
        work, last = self.membership.disk.saved.turn_progress, self.membership.preparation
        if work is None or not work.begins_way_back:  # mutant: R76 own
            return None
        me = self.membership.config.id
        if work.is_abandoned(rollout.turn_of(me) if rollout is not None else None):
            return None
        if last is not None and last.version.is_same_build(work.version):
            is_recent = parse_id(last.turn) >= parse_id(rollout.id if rollout else work.turn)
            tried = last.attempt if last.turn == work.turn else 1  # each order counts its own
            if is_recent and (last.state is TurnState.ENDED or tried >= work.attempt):
                return None
        return Turn(work.turn, me, work.version, 0, work.attempt)

    def _watch(
        self, step: TurnProgress, rollout: Rollout | None, order: Turn | None, *, is_own: bool
    ) -> list[Effect]:
        """Stop the running step if nobody needs it, or if the way back cannot wait any longer."""
        membership = self.membership
        turn = rollout.turn_of(membership.config.id) if rollout is not None else None
        # The master's order ends when the turn is given, which is before the node has begun that.
        goes_on = turn is not None and turn.restores and not turn.abandoned
        order = turn if goes_on and order is None else order
        if order is None or order.version != step.version:
            return self._stop(StopTurnStep())
        if not (is_own or goes_on or _is_for(step, order)):
            return self._stop(StopTurnStep())
        goes_back = is_own or (rollout is not None and rollout.phase is RolloutPhase.ROLLING_BACK)
        is_down = self.is_down or membership.is_in_upgrade
        may_go_on = step.has_had or (is_down and is_own)
        if self._is_patient or not (goes_back and may_go_on):  # mutant: R76 hangs
            return []
        wait_s = _FIRST_WAIT_S if self._longest_s is None else _SERVING_WAIT_S
        wait_s = _DOWN_WAIT_S if is_down and step.has_had else wait_s
        at_s = self._began_s + wait_s + 2 * (self._longest_s or 0.0)  # mutant: R76 slow
        if membership.now_s >= at_s:
            return self._stop(_TOO_SLOW)
        is_set, self._stops_at_s = self._stops_at_s == at_s, at_s
        return [] if is_set else [membership.timers.set(Timer.TURN, at_s)]

    def _stop(self, stop: StopTurnStep) -> list[Effect]:
        if self._stopping is not None:
            return []
        self._stopping = stop
        return [stop]

    @property
    def is_down(self) -> bool:
        """True if the node's program serves nobody, so that trying a release costs nothing."""
        health = self.membership.health
        is_unhealthy = health and health.state is HealthState.UNHEALTHY and not health.by_checks
        return bool(is_unhealthy or self.membership.process.failed)

    def has_had(self, version: Version) -> bool:
        """True if this node has run a release, by its last upgrade or by its oldest admission."""
        state = self.membership.disk.newest
        last, oldest = state.turn_progress, state.oldest_release
        if last is not None and last.before <= version:  # an older one has jumped over it
            return last.before == version
        return oldest is not None and oldest <= version <= self.membership.config.installed

    def failure(self, version: Version) -> TurnProgress | None:
        """Return the node's latest prepare step if it was for this release, and has failed."""
        last = self.membership.preparation
        has_failed = last and last.state is TurnState.FAILED and last.version == version
        return last if has_failed else None

    def was_too_slow(self, version: Version) -> bool:
        """True if the way back has stopped waiting for this release to be prepared."""
        failure = self.failure(version)
        return failure is not None and failure.note == _TOO_SLOW.note

    def ended(
        self, now: float, order: TurnStepOrder, outcome: StepOutcome, note: str
    ) -> list[Effect]:
        """Report the end of a prepare step and its output `note`, if `order` is still running."""
        if order != self.running:
            return []
        self.running, note = None, short_note(note)
        state = TurnState.ENDED if outcome is StepOutcome.DONE else TurnState.FAILED
        if state is TurnState.ENDED:
            self._longest_s = max(self._longest_s or 0.0, now - self._began_s)
        # A step that was withdrawn says nothing about the source of releases.
        is_withdrawn = state is TurnState.FAILED and self._stopping == StopTurnStep()
        result = replace(order.progress, state=state, note=note)
        self.membership.preparation = None if is_withdrawn else result  # mutant: R76 withdrawn
        event = step_event(TurnStep.PREPARE, outcome, note)
        return [event, *Follower(self.membership).request_next(now)]


def _is_for(progress: TurnProgress | None, turn: Turn | None) -> bool:
    """True if `progress` is about the current attempt of the preparation `turn`."""
    if progress is None or turn is None:
        return False
    return (progress.turn, progress.attempt) == (turn.id, turn.attempt)
