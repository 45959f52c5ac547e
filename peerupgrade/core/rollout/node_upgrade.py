"""Runs this node's turn in a rollout: its steps in order, each at most once.

Theory of operation: `turn_table` decides what comes next, and this module carries that out. The
current step is saved to disk before it begins, and again once it has ended. So a completed step
never runs again, even after a crash. If the disk shows a running step that this process has not
started, the step was interrupted. Then the node checks whether it was completed.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from msgspec.structs import replace

from peerupgrade.base.backoff import Backoff
from peerupgrade.core.membership.following import Follower
from peerupgrade.core.membership.health import Prober
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.membership.session import DRAINED, Session
from peerupgrade.core.messages.effects import (
    Effect,
    Emit,
    RunTurnStep,
    StopTurnStep,
    Timer,
    TurnStepOrder,
)
from peerupgrade.core.messages.inputs import StepOutcome
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.rollout import Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.rollout import turn_moves as moves
from peerupgrade.core.rollout.node_preparation import NodePreparation
from peerupgrade.core.rollout.turn_facts import Attempt, Facts, attempt_key
from peerupgrade.core.rollout.turn_table import FACTS_CHANGED, Action, transition
from peerupgrade.core.rollout.turns import short_note, step_event

_RETRY = Backoff(5.0, 300.0)
# How long a node in its turn waits for the store before it goes on alone (R83). That is enough for
# a short outage, and for a restarted store to be verified unless a member is dead.
_STORE_WAIT_S = 10.0
_REVERSING_MOVES = (moves.roll_back, moves.undo, moves.undo_stopped)


@dataclass(slots=True)
class NodeUpgrade:
    """Carries out this node's turn in a rollout, once the master has ordered it.

    Attributes:
        running: The step that is running now.
    """

    membership: Membership
    prober: Prober
    preparation: NodePreparation
    running: TurnStepOrder | None = None
    _is_turn_known: bool = False  # whether `_turn` was read from the store
    _turn: Turn | None = None
    _lacks_store_since_s: float | None = None
    _attempt: Attempt = field(default_factory=Attempt)

    def reconcile(self, now: float) -> list[Effect]:
        """Take the next step of this node's turn, if one is due."""
        self._read_turn()
        membership, progress = self.membership, self.membership.disk.saved.turn_progress
        is_idle = self._turn is None and (progress is None or progress.state is TurnState.ENDED)
        if is_idle and not membership.needs_other_release:
            self._lacks_store_since_s = None
            return []
        self._watch_store(now)
        is_informed = self._is_turn_known and membership.registered
        # A step begins only once it is on disk. Otherwise the next process, after a crash, would
        # not know that the step may have run.
        if membership.saving or not (is_informed or self._is_cut_off(now)):  # mutant: turn disk
            return []
        return self._follow_table(now, FACTS_CHANGED, progress)

    def step_waits(self, order: TurnStepOrder, reason: str) -> list[Effect]:
        """Report what `order` waits for, if it is the running step; "" means that it continues."""
        progress, note = self.membership.disk.newest.turn_progress, short_note(reason)
        if order != self.running:
            return []
        assert progress is not None
        if progress.note == note:
            return []
        waits = f"{progress.step} waits: {note}"
        event = [Emit(EventName.STEP, waits, f"The step {waits}")] if note else []
        return [*event, *Follower(self.membership).save_turn_progress(replace(progress, note=note))]

    def step_ended(
        self, now: float, order: TurnStepOrder, outcome: StepOutcome, note: str
    ) -> list[Effect]:
        """Handle the result of a step, or of the check whether an interrupted step was completed.

        `note` is the step's output. Nothing happens unless `order` is the running step.
        """
        if order != self.running:
            return []
        self.running = None
        progress = replace(order.progress, note=short_note(note))
        if progress.step is TurnStep.VERIFY:
            progress = self._with_verdict(progress, outcome)
        event = step_event(progress.step, outcome, progress.note)
        return [event, *self._follow_table(now, outcome, progress)]

    def _with_verdict(self, progress: TurnProgress, outcome: StepOutcome) -> TurnProgress:
        """Return the progress with the result of its verify step.

        A successful verify step is what shows that an installation is complete.
        """
        if outcome is StepOutcome.FAILED:
            return replace(progress, verify_failure=progress.note or "it has failed")
        if outcome is not StepOutcome.DONE:
            return progress
        has_release = progress.is_installed(self.membership.config.installed)
        if has_release and not progress.kind.keeps_version:
            progress = replace(progress, partly_installed=False)
        return replace(progress, verify_failure="")

    def _read_turn(self) -> None:
        """Remember this node's turn as a verified store has it.

        Until the node has read a verified store, the record on its disk is used. An unverified
        store is ignored, because it may have lost the turn.
        """
        view, record = self.membership.view, self.membership.persisted_state.record
        if view is not None and view.verified:
            self._is_turn_known, record = True, view.record
        elif self._is_turn_known:
            return
        rollout = record.rollout if record is not None else None
        self._turn = rollout.turn_of(self.membership.config.id) if rollout is not None else None

    def _watch_store(self, now: float) -> None:
        """Note since when the node has been without a working, verified store."""
        view = self.membership.view
        if view is not None and view.verified and self.membership.store_failed_s is None:
            self._lacks_store_since_s = None
        elif self._lacks_store_since_s is None:
            self._lacks_store_since_s = now

    def _is_cut_off(self, now: float) -> bool:
        """True if the node has waited long enough for the store, and may go on alone (R83)."""
        since_s = self._lacks_store_since_s
        # Without this limit, a drained node would stay out of service for as long as the store is
        # down.
        has_waited = since_s is not None and now >= since_s + _STORE_WAIT_S  # mutant: R83
        return has_waited and self.membership.may_finish_turn_alone

    def _follow_table(
        self, now: float, event: StepOutcome | None, progress: TurnProgress | None
    ) -> list[Effect]:
        facts = Facts(
            self.membership,
            self.prober,
            self.preparation,
            self._turn,
            progress,
            self.running,
            self._attempt,
            now,
            self._is_cut_off(now),
        )
        row = transition(event, facts)
        self.preparation.asked = None  # it lasts only while its row applies
        if row is None:
            return []
        if isinstance(row.then, Action):
            return self._act(row.then, facts)
        following = row.then(facts)
        was_returning = progress is not None and progress.step is TurnStep.RETURN
        if was_returning and following.step is TurnStep.LEAVE:
            # The node has asked to be admitted, and now has to install another release. A late
            # answer to that request would let it serve during the installation.
            Session(self.membership).stay_away()  # mutant: R40 late
        if row.then in (moves.begin, moves.catch_up, moves.follow_order):
            return [_turn_event(following), *self._save(following)]
        if row.then in _REVERSING_MOVES:
            return [_reversal_event(following), *self._save(following)]
        return self._save(following)

    def _act(self, action: Action, facts: Facts) -> list[Effect]:
        attempt, interrupts = self._attempt, self._turn.interrupts if self._turn else 0
        match action:
            case Action.WAIT:
                return []
            case Action.RUN_STEP:
                # If an earlier process has begun the step, it may have run already. It is then only
                # checked, because running it twice could do harm.
                # mutant: turn check
                self.running = TurnStepOrder(facts.progress, check_only=not facts.has_begun_here)
                self._attempt = replace(attempt, interrupts=interrupts, ends_wait=False)
                return [RunTurnStep(self.running)]
            case Action.REPEAT_STEP:
                self._attempt = replace(attempt, key=attempt_key(facts.progress))
                return self.reconcile(facts.now)
            case Action.END_WAIT:
                self._attempt = replace(attempt, ends_wait=True)
                return [] if attempt.ends_wait else [StopTurnStep()]
            case Action.INTERRUPT_STEP:
                self._attempt = replace(attempt, interrupts=interrupts)
                return [StopTurnStep("stopped by an operator")]
            case Action.LEAVE:
                return Session(self.membership).set_away(facts.now, True, DRAINED)
            case Action.ASK_TO_RETURN:
                # The node asks only once for each record and release, because the store would give
                # the same answer until one of them changes.
                self._attempt = replace(attempt, returns_as=(facts.record, facts.installed))
                has_asked = self._attempt == attempt
                return [] if has_asked else Session(self.membership).set_away(facts.now, False)
            case Action.SERVE_UNCONFIRMED:
                return Session(self.membership).return_unconfirmed(facts.now)
            case Action.READ_CLUSTER:
                self.membership.wants_snapshot = facts.fresh_snapshot is None
                return Follower(self.membership).request_next(facts.now)
            case Action.PREPARE_ROLLBACK:
                return self.preparation.ask(facts.progress.turn, facts.good_release)
            case Action.AWAIT_HEALTH | Action.BACK_OFF:
                pause_s = _RETRY.pause_s(facts.progress.attempt)
                wait_s = pause_s if action is Action.BACK_OFF else self.prober.wait_s
                return self._wait_until(facts.now + (wait_s or 0.0))

    def _wait_until(self, at_s: float) -> list[Effect]:
        """Set the timer for the current step, unless it is set already."""
        if self._attempt.waits_until_s is not None:
            return []
        self._attempt = replace(self._attempt, waits_until_s=at_s)
        return [self.prober.timers.set(Timer.TURN, at_s)]

    def _save(self, progress: TurnProgress) -> list[Effect]:
        is_running = progress.state is TurnState.RUNNING
        # The flag is saved before the install step runs, because a crash would leave no chance to
        # set it. The verify step clears it.
        if is_running and progress.step is TurnStep.INSTALL:
            progress = replace(progress, partly_installed=self.membership.config.installs)
        self._attempt = Attempt(attempt_key(progress))
        comes_back = is_running and progress.step is TurnStep.RETURN
        probes = self.prober.reset() if comes_back else []  # the program may have been replaced
        return [*probes, *Follower(self.membership).save_turn_progress(progress)]


def _turn_event(progress: TurnProgress) -> Emit:
    """Return the log event for the beginning of a turn."""
    if progress.kind.keeps_version:
        task = progress.task
        return Emit(EventName.TURN, task, f"Running the task {task!r} on this node.")
    change = progress.change_text
    if progress.catches_up and not progress.restores:
        return Emit(
            EventName.TURN, change, f"This node has missed a rollout. Upgrading it {change}."
        )
    does = "Rolling this node back" if progress.version < progress.before else "Upgrading this node"
    return Emit(EventName.TURN, change, f"{does} {change}.")


def _reversal_event(progress: TurnProgress) -> Emit:
    """Return the log event for a node that starts to roll back in the middle of its turn."""
    back = f"back {progress.change_text}"
    return Emit(EventName.TURN, back, f"Rolling this node {back}.")
