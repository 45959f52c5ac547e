"""The upgrade of this node in a rollout: its steps in order, each at most once.

Theory of operation: the current step is saved to disk before it begins, and again once it has
ended. So a completed step never runs again, even after a crash. If the disk shows a running step
that this process has not started, the step was interrupted. Then the node checks whether it was
completed. If that cannot be determined, an operator decides.

    drain -> leave -> install -> restart -> verify -> return -> undrain

`leave` and `return` concern the membership: the node goes out of service (R26), and is admitted
again. Nothing is installed before the store has recorded that the node is out of service. If its
program is monitored, the node has returned only once the program is healthy.

An upgrade that was given up ("abandoned") ends even if the program is unhealthy or the node cannot
be undrained. Then the node stays drained and reports so. It is undrained once its program is
healthy. A failed undrain is repeated after growing pauses, and immediately after a restart of the
agent.

A task, such as a restart, takes the place of `install` and `restart`. The node keeps its version.

In a rollback, the node first installs the last good release. If an installation has begun, it does
so whatever is installed now: a failed installation can leave any version, or one that nobody can
read.

If a new release starts beside the one that serves, and the upgrade is abandoned before it has taken
over, the node undoes the installation (R43). Otherwise its next start would run that release. It
also does so if the serving release is gone while the failed upgrade waits for an operator.

Any node undoes an abandoned installation that has changed its version without succeeding (R66). If
that fails, too, the node stays out of service, which also keeps the acting version from rising.
"""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from peerupgrade.base.backoff import Backoff
from peerupgrade.core.membership.following import Follower
from peerupgrade.core.membership.health import EXITS_MAX, Prober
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
from peerupgrade.core.model.good_release import is_given_up, way_back
from peerupgrade.core.model.member import Health, HealthState, MembershipState, is_healthy
from peerupgrade.core.model.record import has_formed
from peerupgrade.core.model.rollout import Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_kinds import RolloutPhase, TurnKind
from peerupgrade.core.model.versions import Version
from peerupgrade.core.rollout.node_preparation import NodePreparation
from peerupgrade.core.rollout.turns import drain_waits, is_stopped, short_note, step_event

_STEPS = tuple(step for step in TurnStep if step is not TurnStep.PREPARE)  # see `NodePreparation`
_AFTER_INSTALL = (TurnStep.RETURN, TurnStep.UNDRAIN)
_GETS_WORK = (TurnStep.DRAIN, TurnStep.UNDRAIN)
_UNDRAIN_RETRY = Backoff(5.0, 300.0)
_PREPARES = "it waits for the prepare step"


@dataclass(slots=True)
class NodeUpgrade:
    """Carries out this node's upgrade in a rollout, once the master has ordered it.

    It runs steps such as drain, install, restart and verify in order. The progress is saved to
    disk, so that a completed step does not run again after a crash.
    """

    membership: Membership
    prober: Prober
    preparation: NodePreparation
    _is_turn_known: bool = False  # whether `_turn` was read from the store
    _turn: Turn | None = None
    _started_here: tuple[str, TurnStep, int] | None = None  # the step that this process has started
    running: TurnStepOrder | None = None
    _interrupts_seen: int = 0  # interrupts of the turn that precede the running step
    _ends_wait: bool = False  # whether the running step was interrupted because it only waits
    _waits_until_s: float | None = None  # for a healthy program, or for the next attempt
    # State of the node when it last requested admission.
    _requested_return_as: tuple[object, ...] | None = None

    def reconcile(self, now: float) -> list[Effect]:
        """Take the next step of this node's upgrade, if its turn calls for one."""
        self._read_turn()
        membership, turn = self.membership, self._turn
        progress = membership.disk.saved.turn_progress
        if progress is None and turn is None:
            return []
        # Act only on an order from a verified store, and only on progress that is on disk.
        # mutant: turn disk
        if not self._is_turn_known or membership.saving or not membership.registered:
            return []
        if progress is None or progress.is_over:
            return self._begin_turn(now, turn, progress)
        if self._must_restore(progress):
            return [] if membership.learned_by_gossip else self._restore(progress)  # R57
        abandoned = progress.is_abandoned(self._turn)
        if abandoned and self._must_undo(progress):  # mutant: R43
            return self._undo(progress)
        if abandoned and self._has_half(progress):  # mutant: R66 skip
            return self._replace_half(progress)
        if self._has_lost_program(progress):  # mutant: R43 pause
            return [] if membership.learned_by_gossip else self._undo(progress, is_running=False)
        if progress.state in (TurnState.FAILED, TurnState.UNKNOWN):
            if abandoned:
                return self._return_early(progress)
            assert turn is not None
            return self._retry(progress, turn) if turn.attempt > progress.attempt else []
        if progress.state is TurnState.WAITING:
            if abandoned:
                return self._return_early(progress)
            return self._next_step(progress, abandoned=False) if self._is_done(progress) else []
        return self._continue(now, progress, abandoned=abandoned)

    def _retry(self, progress: TurnProgress, turn: Turn) -> list[Effect]:
        """Run the failed step of this node's upgrade again.

        If the step failed because the right release is not installed, the node goes back far enough
        to repeat the installation. `turn` has the number of the new attempt.
        """
        step = progress.step
        if step is TurnStep.VERIFY and not self._is_installed(progress):
            step = TurnStep.INSTALL
        elif step is TurnStep.RETURN and self._waits_for_software:
            step = TurnStep.LEAVE
        if progress.is_out_of_service and self.preparation.failure(progress.version):
            step = TurnStep.LEAVE  # the way back has gone on without the prepare step
        retried = replace(progress, step=step, attempt=turn.attempt, note="")
        return self._save(self._with_initial_state(retried))

    def _with_initial_state(self, progress: TurnProgress) -> TurnProgress:
        """Mark the step as running, or as waiting for an operator if the node has no command."""
        config = self.membership.config
        if progress.step is TurnStep.INSTALL:
            waits = not config.installs and not self._is_installed(progress)
        else:
            runs_task = progress.step is TurnStep.RESTART and progress.kind.keeps_version
            waits = runs_task and not config.restarts
        return replace(progress, state=TurnState.WAITING if waits else TurnState.RUNNING)

    def _is_done(self, progress: TurnProgress) -> bool:
        """True if an operator has installed the version or, for a task, has restarted the node."""
        if progress.kind.keeps_version:
            return self._started_here != _attempt_key(progress)
        return self._is_installed(progress)

    def _must_restore(self, progress: TurnProgress) -> bool:
        """True if this node's upgrade was given up, and it must now install the last good release.

        The master must have ordered a rollback, and the node must have something else (R40).
        """
        turn, installed = self._turn, self.membership.config.installed
        if turn is None or turn.id != progress.turn or not (turn.abandoned and turn.restores):
            return False
        if progress.is_restoring or self.running is not None:
            return False
        good = self._way_back(progress)
        # A node that may lack the release keeps working, and gets another turn once it has it.
        may_stay = self._may_lack(good) and not progress.partly_installed  # mutant: R76 turn
        # mutant: R40 begun
        return not may_stay and (progress.partly_installed or not installed.is_same_build(good))

    def _may_lack(self, version: Version) -> bool:
        """True if the program works, and only a prepare step can show that it has this release."""
        preparation = self.preparation
        return self.membership.config.prepares and not (
            preparation.has_had(version) or preparation.is_down
        )

    def _has_half(self, progress: TurnProgress) -> bool:
        """True if an installation has stopped halfway, and is not being repeated or undone."""
        is_repeated = progress.step is TurnStep.INSTALL and progress.state is TurnState.RUNNING
        return not is_repeated and progress.is_half(self.membership.config.installed)

    def _replace_half(self, progress: TurnProgress) -> list[Effect]:
        """Go back to the last whole release. An operator cannot give that up, only retry it."""
        if not progress.replaces_half:
            return self._undo(progress, is_running=False)
        if self._turn is not None and self._turn.id == progress.turn:  # mutant: R66 stays
            return self._save(replace(progress, undo_began=self._turn.interrupts))
        # Without an order nobody can retry, so each start of the node does.
        return [] if self._started_here == _attempt_key(progress) else self._start_over(progress)

    def _start_over(self, progress: TurnProgress) -> list[Effect]:
        again = replace(progress, attempt=progress.attempt + 1, note="")
        if self._turn is None or self._turn.id != progress.turn:
            again = replace(again, undo_began=0)
        return self._save(replace(again, step=TurnStep.LEAVE, state=TurnState.RUNNING))

    def _way_back(self, progress: TurnProgress) -> Version:
        view = self.membership.view
        record = view.record if view is not None else None
        if not has_formed(record) or record.rollout is None or record.rollout.last_good is None:
            return progress.before  # as a master of an older release expects
        return way_back(record, record.rollout, progress.before)

    def _restore(self, progress: TurnProgress) -> list[Effect]:
        """Begin to roll this node back, by installing the last good release."""
        if progress.step is TurnStep.RETURN:
            self.membership.registration.withdraw_admission()  # mutant: R40 late
        restoring = replace(
            progress,
            version=self._way_back(progress),
            before=self.membership.config.installed,
            step=TurnStep.DRAIN if progress.step in _GETS_WORK else TurnStep.LEAVE,
            state=TurnState.RUNNING,
            attempt=progress.attempt + 1,
            note="",
            restores=True,
            undo_began=None,
            stops_first=self._is_program_broken,
            replaces_half=progress.is_half(self.membership.config.installed),
        )
        return self._go_back(restoring)

    def _must_undo(self, progress: TurnProgress) -> bool:
        """True if giving up this node's upgrade requires reinstalling the previous release.

        That applies to a node that starts the new release beside the running program, and then
        hands the clients over. If the handover never happened, the new release may still be on the
        disk, and would run at the next start.
        """
        record = self.membership.persisted_state.record
        takes_over = self.membership.config.takes_over
        if not takes_over or progress.kind.keeps_version or self.running is not None:
            return False
        if progress.stops_first and progress.step is TurnStep.RESTART:
            return False
        return (
            progress.partly_installed
            and progress.undo_began is None
            and progress.step in (TurnStep.LEAVE, TurnStep.INSTALL, TurnStep.RESTART)
            and record is not None
            and record.acting is not None
            and progress.before >= record.acting
        )

    def _has_lost_program(self, progress: TurnProgress) -> bool:
        """True if a release that has failed to take over is all that is left, as after a reboot.

        The rollout must have paused, or the master would never learn of the failure.
        """
        view, turn = self.membership.view, self._turn
        rollout = view.record.rollout if view is not None and view.record is not None else None
        if turn is None or rollout is None or rollout.pause is None or progress.is_restoring:
            return False
        return is_stopped(progress, turn) and self.prober.is_stopped and self._must_undo(progress)

    @property
    def _is_program_broken(self) -> bool:
        health = self.membership.health
        return health is not None and health.state is HealthState.UNHEALTHY and not health.by_checks

    def _undo(self, progress: TurnProgress, *, is_running: bool = True) -> list[Effect]:
        """Begin to reinstall the release that was serving, because the new one must not run.

        Unless that release `is_running` still, it is not brought back if it was given up.
        """
        record = self.membership.persisted_state.record
        is_wanted = is_running or record is None or not is_given_up(record, progress.before)
        undoing = replace(
            progress,
            version=progress.before if is_wanted else self._way_back(progress),
            before=progress.version,
            step=TurnStep.LEAVE,
            state=TurnState.RUNNING,
            attempt=max(progress.attempt, self._turn.attempt if self._turn else 0) + 1,
            note="",
            restores=not progress.is_restoring,
            undo_began=self._turn.interrupts if self._turn is not None else 0,
            replaces_half=progress.is_half(self.membership.config.installed),
        )
        return self._go_back(undoing)

    def _go_back(self, progress: TurnProgress) -> list[Effect]:
        back = f"back from {progress.before} to {progress.version}"
        return [Emit(EventName.TURN, back, f"Rolling this node {back}."), *self._save(progress)]

    def _read_turn(self) -> None:
        """Remember this node's turn from the record, or its absence, if the store is verified."""
        view, me = self.membership.view, self.membership.config.id
        if view is None or not view.verified or view.record is None:
            return
        rollout = view.record.rollout
        self._is_turn_known, self._turn = True, rollout.turn_of(me) if rollout is not None else None

    # --- beginning and end of a turn --------------------------------------------------------------

    def _begin_turn(self, now: float, turn: Turn | None, last: TurnProgress | None) -> list[Effect]:
        drained = last if last is not None and last.state is TurnState.DRAINED else None
        if turn is None or (last is not None and last.turn == turn.id):
            # mutant: turn drained
            return self._undrain(now, drained) if drained is not None else []
        membership, record = self.membership, self.membership.persisted_state.record
        progress = TurnProgress(
            turn.id,
            membership.config.installed if turn.kind.keeps_version else turn.version,
            self._version_before(last, turn.kind),
            attempt=turn.attempt,
            restores=turn.restores and not turn.abandoned,
            partly_installed=last is not None and last.partly_installed,
            task=turn.task,
            stops_first=turn.restores and self._is_program_broken,
            verify_failure=last.verify_failure if last is not None else "",
        )
        if self._has_passed(turn) and not progress.partly_installed:
            progress = replace(progress, before=turn.version)  # else it would look like a rollback
        has_it = self._is_installed(progress) and not progress.partly_installed  # mutant: R40 same
        if turn.abandoned or (has_it and not turn.kind.keeps_version):
            if drained is not None:
                progress = replace(progress, step=drained.step, note=drained.note)
            state = TurnState.ENDED if drained is None else TurnState.DRAINED
            return self._save(replace(progress, state=state))
        # R17: the turn must be on this disk first, so that this node can restore it in the store.
        known = record.rollout.turn_of(turn.node) if record is not None and record.rollout else None
        # mutant: R17t
        operates = membership.operating is not None and known is not None and known.id == turn.id
        if not operates and not self._waits_for_software:
            return []
        # A node that is cut off from the store would stop its program, and get no further (R57).
        if membership.learned_by_gossip:  # mutant: R57
            return []
        change = f"from {progress.before} to {progress.version}"
        sentence = f"Upgrading this node {change}."
        if turn.kind.keeps_version:
            change, sentence = turn.task, f"Running the task {turn.task!r} on this node."
        elif progress.version < progress.before:
            sentence = f"Rolling this node back {change}."
        return [Emit(EventName.TURN, change, sentence), *self._save(progress)]

    def _has_passed(self, turn: Turn) -> bool:
        """True if `turn` is an upgrade, and the installed version is newer already."""
        view = self.membership.view
        rollout = view.record.rollout if view is not None and view.record is not None else None
        if rollout is None or turn.kind.keeps_version or turn.restores:
            return False
        # Turns that release 0.1 has stored do not say that they restore.
        rolls_back = (
            rollout.phase is RolloutPhase.ROLLING_BACK or turn.node in rollout.rolling_back_set
        )
        return not rolls_back and self.membership.config.installed > turn.version

    def _version_before(self, last: TurnProgress | None, kind: TurnKind) -> Version:
        """Return the last release that was completely installed before the node's next turn.

        `last` is the progress of the node's previous upgrade. If that installation was not
        completed, the result is the version from before it, unless that is below the acting
        version. A task, such as a restart, keeps the version from before the last upgrade, with
        which masters of older releases roll that upgrade back.
        """
        installed, record = self.membership.config.installed, self.membership.persisted_state.record
        is_upgraded = last is not None and not last.is_restoring and not last.partly_installed
        is_current = last is not None and last.version.is_same_build(installed)
        if kind.keeps_version and last is not None and is_upgraded and is_current:
            return last.before
        if last is None or not last.partly_installed or record is None or record.acting is None:
            return installed
        earlier = last.version if last.is_restoring else last.before
        return earlier if earlier >= record.acting else installed  # mutant: R40 half

    @property
    def _waits_for_software(self) -> bool:
        """True while the node cannot serve, because its release is below the acting version."""
        membership = self.membership
        record = membership.view.record if membership.view is not None else None
        acting = record.acting if record is not None else None
        below = acting is not None and membership.config.installed < acting
        return below and membership.member_state is MembershipState.STANDBY

    def _undrain(self, now: float, drained: TurnProgress) -> list[Effect]:
        """Let a node that stayed drained after its upgrade get work again, once it is healthy.

        This begins the undrain step, and repeats a failed one with growing pauses. `drained` is the
        saved progress of that upgrade.
        """
        if self.membership.operating is None or not is_healthy(self.membership.health):
            return []
        failed = drained.step is TurnStep.UNDRAIN
        if failed and self._started_here == _attempt_key(drained):  # mutant: turn again
            if self._waits_until_s is None:
                return self._wait_until(now + _UNDRAIN_RETRY.pause_s(drained.attempt))
            if now < self._waits_until_s:  # mutant: turn never again
                return []
        attempt = drained.attempt + failed
        retried = replace(drained, step=TurnStep.UNDRAIN, attempt=attempt, note="")
        return self._save(self._with_initial_state(retried))

    def _is_installed(self, progress: TurnProgress) -> bool:
        return progress.is_installed(self.membership.config.installed)

    # --- the steps --------------------------------------------------------------------------------

    def _continue(self, now: float, progress: TurnProgress, *, abandoned: bool) -> list[Effect]:
        if abandoned and progress.note == _PREPARES:
            return self._return_early(replace(progress, note=""))
        if progress.begins_way_back and self.running is None and not abandoned:
            waits = self._await_release(progress)  # mutant: R76 wait
            if waits is not None:
                return waits
        match progress.step:
            case TurnStep.LEAVE:
                if self.membership.is_out_of_service:  # mutant: R26t
                    return self._next_step(progress, abandoned=abandoned)
                return Session(self.membership).set_away(now, True, DRAINED)
            case TurnStep.RETURN:
                return self._return(now, progress, abandoned=abandoned)
            case _:
                return self._run_step(progress, abandoned=abandoned)

    def _await_release(self, progress: TurnProgress) -> list[Effect] | None:
        """Keep the way back from going on before its prepare step has ended; None once it may."""
        # The note also tells the next process that the drain step has not begun.
        if self.preparation.running is not None:
            is_new = self._started_here == _attempt_key(progress) and progress.note != _PREPARES
            return self._save(replace(progress, note=_PREPARES)) if is_new else []
        if progress.note == _PREPARES:
            return self._save(replace(progress, note=""))
        failure = self.preparation.failure(progress.version)
        # The master has weighed the failure of its own order before it gave the turn.
        is_unjudged = failure and failure.turn == progress.turn and progress.step is TurnStep.DRAIN
        if failure and is_unjudged and self._may_lack(progress.version):  # mutant: R76 older
            note = short_note(f"{progress.version} could not be prepared: {failure.note}")
            return self._save(replace(progress, state=TurnState.FAILED, note=note))
        return None

    def _run_step(self, progress: TurnProgress, *, abandoned: bool) -> list[Effect]:
        if self.running is not None:
            if abandoned and (drain_waits(progress) or self._waits_to_take_over(progress)):
                return self._end_wait()
            return self._interrupt_step(progress)
        if self.preparation.running is not None:  # mutant: R34p
            # The preparation must end first, so that none of its processes interferes (R34).
            return []
        # Software is replaced only once the store knows that the node is away (R26).
        if progress.is_out_of_service and not self.membership.is_out_of_service:  # mutant: R26u
            return []
        begun = self._started_here == _attempt_key(progress)
        if abandoned and not begun and progress.step in (TurnStep.DRAIN, TurnStep.VERIFY):
            return self._return_early(progress)  # interrupted, and no longer needed
        if abandoned and self._waits_to_take_over(progress):
            return self._return_early(progress)
        # mutant: turn check
        self.running, self._ends_wait = TurnStepOrder(progress, check_only=not begun), False
        self._interrupts_seen = self._turn.interrupts if self._turn is not None else 0
        return [RunTurnStep(self.running)]

    def _waits_to_take_over(self, progress: TurnProgress) -> bool:
        """True if the current step starts a new process of the program beside the running one.

        Such a restart step waits until the new process is healthy, and then hands it the clients.
        """
        restarts = progress.step is TurnStep.RESTART and progress.kind.restarts_program
        has_done_so = not progress.kind.keeps_version and self._is_installed(progress)
        takes_over = self.membership.config.takes_over and not progress.stops_first
        # mutant: R43 late
        return restarts and takes_over and not has_done_so

    def _end_wait(self) -> list[Effect]:
        """Interrupt a waiting step that is no longer wanted, since a drain could wait for days."""
        if self._ends_wait:
            return []
        self._ends_wait = True
        return [StopTurnStep()]

    def _interrupt_step(self, progress: TurnProgress) -> list[Effect]:
        """Interrupt the running step if an operator has asked for it since the step began."""
        turn = self._turn
        # mutant: command now
        if turn is None or turn.id != progress.turn or turn.interrupts <= self._interrupts_seen:
            return []
        if turn.abandoned and not progress.is_abandoned(turn):
            return []  # it was to end the upgrade, not the rollback that has followed
        self._interrupts_seen = turn.interrupts
        return [StopTurnStep("stopped by an operator")]

    def _return(self, now: float, progress: TurnProgress, *, abandoned: bool) -> list[Effect]:
        membership = self.membership
        if membership.member_state is not MembershipState.AWAY:
            if self._waits_for_software:
                return self._cannot_return(progress, abandoned=abandoned)
            # A program that does not run cannot be told the acting version either.
            cannot_switch = membership.switch.failures and not is_healthy(membership.health)
            if membership.operating is None and not cannot_switch:
                return []
            return self._await_health(now, progress, abandoned=abandoned)
        assert membership.view is not None
        now_as = (membership.view.record, membership.config.installed)
        if self._requested_return_as == now_as:
            return []  # already requested, and nothing has changed since
        self._requested_return_as = now_as
        return Session(membership).set_away(now, False)

    def _cannot_return(self, progress: TurnProgress, *, abandoned: bool) -> list[Effect]:
        """End this node's upgrade unsuccessfully, because its release is below the acting version.

        The node cannot serve with that release, and stays drained. Normally that is a failure,
        which the rollout must deal with. If an operator or the master has already given this
        upgrade up (`abandoned`), the rollout goes on without the node. The effects save the result.
        """
        note = f"{self.membership.config.installed} is installed, older than the acting version"
        state = TurnState.DRAINED if abandoned else TurnState.FAILED
        return self._save(replace(progress, state=state, note=note))

    def _await_health(self, now: float, progress: TurnProgress, *, abandoned: bool) -> list[Effect]:
        """Continue this node's upgrade once its program is healthy, so that it gets work again.

        The step fails if the program does not become healthy in time, or keeps exiting. If the
        upgrade was given up (`abandoned`) and the program is unhealthy, the upgrade ends, but the
        node gets no work.
        """
        health, wait_s = self.membership.health, self.prober.wait_s
        if health is None or wait_s is None or is_healthy(health):  # mutant: health back
            return self._next_step(progress, abandoned=False)
        note = self._health_problem(now, health)
        if abandoned and health.state is HealthState.UNHEALTHY:
            return self._save(replace(progress, state=TurnState.DRAINED, note=note))
        if self.prober.exits >= EXITS_MAX:
            return self._save(
                replace(progress, state=TurnState.FAILED, note=f"not healthy: {note}")
            )
        if self._waits_until_s is None:
            return self._wait_until(now + wait_s)
        if now < self._waits_until_s:
            return []
        note = f"not healthy within {wait_s:g} s, {note}"
        return self._save(replace(progress, state=TurnState.FAILED, note=note))

    def _health_problem(self, now: float, health: Health) -> str:
        if self.prober.exits:
            return self.prober.newest_note(now)
        return (
            f"its probes fail: {health.note}" if health.note else "its probes have not answered yet"
        )

    def _wait_until(self, at_s: float) -> list[Effect]:
        self._waits_until_s = at_s
        return [self.prober.timers.set(Timer.TURN, at_s)]

    def step_waits(self, order: TurnStepOrder, reason: str) -> list[Effect]:
        """Report what `order` waits for, if it is the running step; "" means that it continues."""
        progress, note = self.membership.disk.newest.turn_progress, short_note(reason)
        if order != self.running or progress is None or progress.note == note:
            return []
        waits = f"{progress.step} waits: {note}"
        event = [Emit(EventName.STEP, waits, f"The step {waits}")] if note else []
        return [*event, *Follower(self.membership).save_turn_progress(replace(progress, note=note))]

    def step_ended(
        self, now: float, order: TurnStepOrder, outcome: StepOutcome, note: str
    ) -> list[Effect]:
        """Handle the result of a step of this node's upgrade, such as drain or install.

        The result can also come from a check of whether an interrupted step had already been
        carried out. `note` is the step's output. Nothing happens unless `order` is the running
        step.
        """
        if order != self.running:
            return []
        self.running = None
        progress = replace(order.progress, note=short_note(note))
        event = step_event(progress.step, outcome, progress.note)
        if progress.step is TurnStep.VERIFY and outcome in (StepOutcome.DONE, StepOutcome.FAILED):
            failure = "" if outcome is StepOutcome.DONE else progress.note or "it has failed"
            progress = replace(progress, verify_failure=failure)
        match outcome:
            case StepOutcome.DONE:
                return [event, *self._step_done(progress)]
            case StepOutcome.NOT_DONE if progress.step is TurnStep.INSTALL:
                return [event, *self._after_interrupted_install(progress)]
            case StepOutcome.NOT_DONE:
                self._started_here = _attempt_key(progress)
                return [event, *self.reconcile(now)]
            case StepOutcome.FAILED if self._was_hasty(progress):
                return [event, *self._start_over(progress)]
            case StepOutcome.FAILED:
                return [event, *self._save(replace(progress, state=TurnState.FAILED))]
            case StepOutcome.UNKNOWN:
                return [event, *self._save(replace(progress, state=TurnState.UNKNOWN))]

    def _was_hasty(self, progress: TurnProgress) -> bool:
        """True if the way back has gone on without waiting for the end of its prepare step."""
        is_wanted = progress.is_out_of_service and not progress.is_abandoned(self._turn)
        return is_wanted and self.preparation.was_too_slow(progress.version)  # mutant: R76 again

    def _after_interrupted_install(self, progress: TurnProgress) -> list[Effect]:
        """Repeat an installation that was not completed, unless it is no longer wanted.

        If the version has changed, even an upgrade that was given up completes it, because the node
        would otherwise return with half a release (R66).
        """
        abandoned = progress.is_abandoned(self._turn)  # mutant: turn abandoned
        if abandoned and self._must_undo(progress):
            return self._undo(progress)
        if self._is_installed(progress):
            return self._save(replace(progress, repeated_attempt=progress.attempt))
        if abandoned and not progress.is_half(self.membership.config.installed):
            return self._return_early(progress)
        return self._save(progress)

    def _step_done(self, progress: TurnProgress) -> list[Effect]:
        if progress.step is TurnStep.VERIFY and not self._is_installed(progress):
            installed = self.membership.config.installed
            note = f"expected {progress.version}, found {installed} installed"
            return self._save(replace(progress, state=TurnState.FAILED, note=note))
        if progress.step is TurnStep.VERIFY and not progress.kind.keeps_version:
            progress = replace(progress, partly_installed=False)
        return self._next_step(progress, abandoned=progress.is_abandoned(self._turn))

    def _next_step(self, progress: TurnProgress, *, abandoned: bool) -> list[Effect]:
        if progress.step is TurnStep.UNDRAIN:
            return self._save(replace(progress, state=TurnState.ENDED))
        # mutant: turn both
        if abandoned and progress.step not in (TurnStep.INSTALL, *_AFTER_INSTALL):
            return self._return_early(progress)
        step = _STEPS[_STEPS.index(progress.step) + 1]
        if step is TurnStep.INSTALL and progress.kind.keeps_version:
            step = TurnStep.RESTART
        return self._save(self._with_initial_state(replace(progress, step=step)))

    def _return_early(self, progress: TurnProgress) -> list[Effect]:
        """Cut this node's upgrade short, and return to service with the version that it has."""
        over = progress.step is TurnStep.RETURN and progress.state is TurnState.FAILED
        if over and self.membership.operating is not None and is_healthy(self.membership.health):
            return self._next_step(progress, abandoned=False)
        if over or progress.step is TurnStep.UNDRAIN:
            return self._save(replace(progress, state=TurnState.DRAINED))
        # mutant: turn half
        newer = progress.step is TurnStep.INSTALL and self._is_installed(progress)
        step = TurnStep.RESTART if newer else TurnStep.RETURN
        return self._save(replace(progress, step=step, state=TurnState.RUNNING))

    def _save(self, progress: TurnProgress) -> list[Effect]:
        if progress.step is TurnStep.INSTALL and progress.state is TurnState.RUNNING:
            progress = replace(progress, partly_installed=self.membership.config.installs)
        self._started_here, self._requested_return_as, self._waits_until_s = (
            _attempt_key(progress),
            None,
            None,
        )
        comes_back = progress.step is TurnStep.RETURN and progress.state is TurnState.RUNNING
        probes = self.prober.reset() if comes_back else []  # the program may have been replaced
        return [*probes, *Follower(self.membership).save_turn_progress(progress)]


def _attempt_key(progress: TurnProgress) -> tuple[str, TurnStep, int]:
    return (progress.turn, progress.step, progress.attempt)
