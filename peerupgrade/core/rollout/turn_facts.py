"""The conditions that the rows of `turn_table` test. Nothing here has side effects."""

from __future__ import annotations

from dataclasses import dataclass

from msgspec import Struct

from peerupgrade.core.membership.health import EXITS_MAX, Prober
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.membership.reports import may_catch_up
from peerupgrade.core.messages.effects import TurnStepOrder
from peerupgrade.core.model.good_release import (
    is_removed_release,
    is_too_late,
    release_to_restore,
)
from peerupgrade.core.model.member import HealthState, MembershipState, fails_probes, is_healthy
from peerupgrade.core.model.record import ClusterRecord, has_formed
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.core.rollout.catching_up import catch_up_release
from peerupgrade.core.rollout.node_preparation import NodePreparation
from peerupgrade.core.rollout.turns import RELEASE_STEPS, drain_waits

_BEFORE_TAKEOVER = (TurnStep.LEAVE, TurnStep.INSTALL, TurnStep.RESTART)
_BEFORE_RESTART = (TurnStep.DRAIN, TurnStep.LEAVE, TurnStep.INSTALL)
_FRESH_S = 4.0  # less than the time between check-ins, so that each one reads the cluster again


class Attempt(Struct, frozen=True):
    """What this process knows about the current step, beyond the progress on its disk.

    Attributes:
        key: The step that this process has started; see `attempt_key`.
        waits_until_s: The end of the wait for a healthy program, or for the next attempt.
        returns_as: The record and the release with which the node last asked for admission.
        interrupts: How often operators had interrupted the turn when the running step began.
        ends_wait: Whether the running step was interrupted because it only waits.
    """

    key: tuple[str, TurnStep, int] | None = None
    waits_until_s: float | None = None
    returns_as: tuple[ClusterRecord | None, Version] | None = None
    interrupts: int = 0
    ends_wait: bool = False


def attempt_key(progress: TurnProgress) -> tuple[str, TurnStep, int]:
    """Return what identifies one attempt at one step."""
    return (progress.turn, progress.step, progress.attempt)


@dataclass(slots=True)
class Facts:
    """The situation of a node at one moment.

    Attributes:
        turn: The master's order for this node, as last read from a verified store.
        last: The progress of the node's latest turn; None if it has had none.
        running: The step that is running now.
        is_cut_off: Whether the node has lacked a verified store for so long that it goes on alone.
    """

    membership: Membership
    prober: Prober
    preparation: NodePreparation
    turn: Turn | None
    last: TurnProgress | None
    running: TurnStepOrder | None
    attempt: Attempt
    now: float
    is_cut_off: bool = False

    @property
    def progress(self) -> TurnProgress:
        """The progress of a node that has had a turn."""
        assert self.last is not None
        return self.last

    @property
    def step(self) -> TurnStep:
        """The current step, or the one at which the turn has stopped."""
        return self.progress.step

    @property
    def installed(self) -> Version:
        """The release that the node reports."""
        return self.membership.config.installed

    @property
    def record(self) -> ClusterRecord | None:
        """The cluster record that the node has read last, or else the one on its disk."""
        view = self.membership.view
        return (view.record if view else None) or self.membership.persisted_state.record

    @property
    def rollout(self) -> Rollout | None:
        """The rollout in `record`, if there is one."""
        return record.rollout if (record := self.record) else None

    # --- the master's order -----------------------------------------------------------------------

    @property
    def own_turn(self) -> Turn | None:
        """The order that `progress` belongs to; None if the master has withdrawn it."""
        turn, last = self.turn, self.last
        return turn if turn is not None and last is not None and turn.id == last.turn else None

    @property
    def has_new_turn(self) -> bool:
        """True if the master has given a turn that the node has not begun."""
        return self.turn is not None and self.own_turn is None

    @property
    def is_from_gossip(self) -> bool:
        """True if the node has its order only from another node, and not from the store."""
        # Such a node may be cut off from the store. It would stop its program, and then be unable
        # to go on.
        return self.membership.learned_by_gossip  # mutant: R57

    @property
    def may_begin(self) -> bool:
        """True if the node may begin its new turn.

        The turn must be on its disk, and the node must be in service and in touch with the store. A
        node whose release may not serve has nothing to lose, and may always begin.
        """
        record, turn = self.membership.persisted_state.record, self.turn
        assert turn is not None
        saved = record.rollout.turn_of(turn.node) if record is not None and record.rollout else None
        # If the store loses the turn, the node can restore it only from the record on its disk.
        is_saved = saved is not None and saved.id == turn.id  # mutant: R17t
        is_in_service = not (self.is_away or self.is_switching)
        return (is_saved and is_in_service and not self.is_cut_off) or self.cannot_serve

    @property
    def has_passed_turn(self) -> bool:
        """True if the new turn is an upgrade, and the installed version is newer already."""
        rollout, turn = self.rollout, self.turn
        assert turn is not None
        if rollout is None or turn.kind.keeps_version or turn.restores:
            return False
        return self.installed > turn.version

    @property
    def is_abandoned(self) -> bool:
        """True if the turn was abandoned, so that the node should serve without finishing it."""
        # This is more than the flag in the order: the order may be gone, or the node may have
        # abandoned the turn by itself.
        return self.progress.is_abandoned(self.turn)  # mutant: turn abandoned

    @property
    def is_retried(self) -> bool:
        """True if the order asks for another attempt."""
        return self.turn is not None and self.turn.attempt > self.progress.attempt

    @property
    def is_interrupted(self) -> bool:
        """True if an operator has asked to end the running step since it began."""
        turn = self.own_turn
        # The count is compared with its value at the start of the step. An earlier interruption
        # must not also end the later steps, which bring the node back into service.
        # mutant: command now
        if turn is None or turn.interrupts <= self.attempt.interrupts:
            return False
        # `rollback --now` is meant to end the upgrade, and not the rollback that follows it.
        return self.is_abandoned

    # --- rollback ---------------------------------------------------------------------------------

    @property
    def good_release(self) -> Version:
        """The release that a rollback installs on this node."""
        record, before = self.record, self.progress.before
        if not has_formed(record) or record.rollout is None or record.rollout.last_good is None:
            return before  # only an upgrade names a good release
        return release_to_restore(record, record.rollout, before)

    @property
    def must_roll_back(self) -> bool:
        """True if the master has ordered a rollback in this turn, and the node must install."""
        turn, progress = self.own_turn, self.progress
        if turn is None or not (turn.abandoned and turn.restores):
            return False
        if self.running is not None or self._is_heading_back:
            return False
        good = self.good_release
        if self.prepares_first:
            # If the step has failed, the node serves with the new release, and gets another turn.
            return self._preparation_in_turn is None  # mutant: R76 keeps
        # A failed installation can leave any version behind, or an unreadable one. So the node
        # installs again even if it reports the good release.
        if progress.partly_installed:  # mutant: R40 begun
            return True
        # A node that may lack the good release keeps its working one for now. It gets another turn
        # once it has prepared the good release.
        return not (self.installed.is_same_build(good) or self.may_lack(good))  # mutant: R76 turn

    @property
    def prepares_first(self) -> bool:
        """True if the node could serve with its new release, and must prepare before it goes back.

        It stays at its step meanwhile. So it gets no work with a rejected release, and can still
        return to service if the prepare step fails.
        """
        progress, good = self.progress, self.good_release
        is_whole = self.has_release and progress.step not in _BEFORE_RESTART
        if not is_whole or self.has_release_failed or self.preparation.has_prepared(good):
            return False
        # Before its restart, a program may fail its probes only because the turn has stopped it.
        # Starting it is safer than installing what a failed prepare step has left.
        has_failed = self._preparation_in_turn is not None
        return self.may_lack(good) or (has_failed and progress.step is TurnStep.RESTART)

    @property
    def _preparation_in_turn(self) -> TurnProgress | None:
        """The result of preparing the good release in this turn; None until that has ended."""
        result = self.preparation.result(self.good_release)
        return result if result is not None and result.turn == self.progress.turn else None

    @property
    def _is_heading_back(self) -> bool:
        """True if the node is already installing the release that the rollback asks for."""
        progress, rollout = self.progress, self.rollout
        # An undo leads to what the node had, which may be a release that was rejected earlier.
        if progress.undo_began is not None and rollout is not None and rollout.last_good:
            return progress.version == self.good_release  # mutant: R40 undo
        return progress.is_restoring

    def may_lack(self, version: Version) -> bool:
        """True if the program works, and only a prepare step can show that the release is there."""
        preparation = self.preparation
        may_go = preparation.is_down or preparation.may_skip(version)
        return self.membership.config.prepares and not (may_go or preparation.has_prepared(version))

    @property
    def has_untried_release(self) -> bool:
        """True if a new release may be on the disk, while the old one still serves the clients."""
        progress, record = self.progress, self.membership.persisted_state.record
        # This happens only where a new release starts beside the old one and then takes over. If
        # the turn ended here, the next start would run a release that has never served.
        if not self.membership.config.takes_over or self.running is not None:  # mutant: R43
            return False
        if progress.kind.keeps_version or progress.step not in _BEFORE_TAKEOVER:
            return False
        if progress.stops_first and progress.step is TurnStep.RESTART:
            return False  # the old release was stopped, so there is nothing to keep
        may_serve = has_formed(record) and progress.before >= record.acting
        return progress.partly_installed and may_serve

    @property
    def has_lost_program(self) -> bool:
        """True if the old program has ended, and only a release that failed to take over is left.

        That happens when the host reboots while the rollout is paused for the failure.
        """
        rollout = self.rollout
        # The node waits until the rollout has paused. If it undid the installation earlier, the
        # master might never see the failed step.
        if rollout is None or rollout.pause is None:  # mutant: R43 pause
            return False
        is_down = self.prober.is_stopped and not self.is_retried
        return is_down and self.has_untried_release

    @property
    def is_partly_installed(self) -> bool:
        """True if the install step has failed, or has changed the version without succeeding."""
        # Without this check, a skip or an abort would put a partial install into service.
        return self.progress.is_partly_installed(self.installed)  # mutant: R66 skip

    @property
    def may_return_as_is(self) -> bool:
        """True if an operator has accepted the node's partial install."""
        return self.own_turn is not None and self.own_turn.as_is and self.is_partly_installed

    @property
    def may_have_left_files(self) -> bool:
        """True if the install step that has just failed did so by itself, and works on this disk.

        Only the version judges a step that a restart or an operator has interrupted.
        """
        was_stopped = self.own_turn is not None and self.own_turn.interrupts and self.is_abandoned
        return self.has_begun_here and not (was_stopped or self.membership.config.replaces_pod)

    @property
    def is_preparing(self) -> bool:
        """True while the prepare step runs."""
        # No step of the turn may run beside it, because both may write the release's files.
        return self.preparation.running is not None  # mutant: R34p

    @property
    def prepared(self) -> TurnProgress | None:
        """The result of the prepare step that the turn has asked for; None until it has ended."""
        progress = self.progress
        result = self.preparation.result(progress.version)
        is_own = result and (result.turn, result.attempt) == (progress.turn, progress.attempt)
        return result if is_own else None

    @property
    def has_failed_to_prepare(self) -> bool:
        """True if the prepare step that the turn has asked for has failed."""
        return self.prepared is not None and self.prepared.state is TurnState.FAILED

    @property
    def lacks_release(self) -> bool:
        """True if the turn's prepare step has failed, and the program still works."""
        is_serving = self.step is TurnStep.DRAIN and self.may_lack(self.progress.version)
        # The master has judged by the node's last report, and the program may have recovered
        # since. So the node refuses by itself, too.
        return self.has_failed_to_prepare and is_serving  # mutant: R76 serving

    @property
    def may_miss_files(self) -> bool:
        """True if a failure may be due to the prepare step that the node has left out."""
        # The release may have been deleted, or its download may never have been finished. A second
        # attempt, with the prepare step, can fix both.
        return self.progress.skipped_prepare and not self.is_abandoned  # mutant: R76 again

    # --- without a store (R83) --------------------------------------------------------------------

    @property
    def is_stranded(self) -> bool:
        """True if the node has stopped serving, and cannot tell the store so."""
        return self.is_cut_off and not self.has_left and self.membership.operating is None

    @property
    def has_no_working_release(self) -> bool:
        """True if the node has no complete, working release with which it could return."""
        progress = self.progress
        is_second_attempt = self.has_release and not progress.kind.keeps_version
        return progress.partly_installed or progress.stops_first or is_second_attempt

    @property
    def is_in_task(self) -> bool:
        """True at the step that runs an operator's task."""
        return self.step is TurnStep.RESTART and not self.progress.kind.restarts_program

    @property
    def has_release_failed(self) -> bool:
        """True if the release that the turn has installed does not come up."""
        progress = self.progress
        return progress.state is TurnState.FAILED and progress.step in RELEASE_STEPS

    @property
    def has_install_failed(self) -> bool:
        """True if the turn has stopped because its install step has failed."""
        return self.progress.state is TurnState.FAILED and self.step is TurnStep.INSTALL

    @property
    def would_be_rolled_back(self) -> bool:
        """True if the master would roll this node back if its release failed to come up."""
        record = self.record
        if not has_formed(record) or (rollout := record.rollout) is None:
            return False
        is_wanted = rollout.strategy.on_unhealthy is not OnUnhealthy.PAUSE
        return is_wanted and rollout.kind.can_be_rolled_back and not is_too_late(record, rollout)

    # --- catching up (R84, R100) ------------------------------------------------------------------

    @property
    def is_late(self) -> bool:
        """True if the node has missed a rollout or a rollback, and may make up for it itself."""
        membership = self.membership
        is_allowed = may_catch_up(membership.config, membership.persisted_state)
        return (is_allowed and self.is_too_old) or self.has_removed_release

    @property
    def may_go_on_catching_up(self) -> bool:
        """True unless an operator has ended the need for it, or installed a release by hand."""
        if self.progress.restores:
            record, before = self.record, self.progress.before
            is_outdated = has_formed(record) and before < record.acting
            return is_outdated or is_removed_release(record, before)
        is_untouched = self.step is TurnStep.DRAIN
        return self.membership.config.catches_up and (self.is_too_old or not is_untouched)

    @property
    def fresh_snapshot(self) -> Snapshot | None:
        """The node's snapshot of the cluster, if it is recent and has the current record."""
        snapshot = self.membership.snapshot
        is_fresh = self.now < self.membership.snapshot_s + _FRESH_S
        return snapshot if snapshot and is_fresh and snapshot.record == self.record else None

    @property
    def catch_up_release(self) -> Version | None:
        """The release to catch up with; None if the node has to wait, as in a freeze."""
        snapshot, last = self.fresh_snapshot, self.last
        goes_back = self.has_removed_release or bool(last and last.catches_up and last.restores)
        return catch_up_release(snapshot, goes_back=goes_back) if snapshot else None

    @property
    def has_newer_release_by_hand(self) -> bool:
        """True if an operator has installed a newer release than the one to catch up with."""
        return self.installed > self.progress.version and not self.progress.restores

    # --- the current step -------------------------------------------------------------------------

    @property
    def has_begun_here(self) -> bool:
        """True if this process began the step; False if a restart has interrupted the step."""
        return self.attempt.key == attempt_key(self.progress)

    @property
    def has_release(self) -> bool:
        """True if the node reports the release that its turn leads to."""
        return self.progress.is_installed(self.installed)

    @property
    def is_done_by_hand(self) -> bool:
        """True if an operator has installed the release or, for a task, has restarted the node."""
        return not self.has_begun_here if self.progress.kind.keeps_version else self.has_release

    @property
    def has_left(self) -> bool:
        """True once the store has recorded that the node is out of service."""
        # Until then, the acting version could rise past the release that is about to be installed.
        return self.membership.is_out_of_service  # mutant: R26t

    @property
    def awaits_takeover(self) -> bool:
        """True if the step starts a process beside the running one, and waits for its health."""
        progress = self.progress
        restarts = progress.step is TurnStep.RESTART and progress.kind.restarts_program
        # After a restart of the agent, the node reports the new release before that has taken over.
        is_on_trial = self.prober.is_stopped and not progress.is_restoring
        has_done_so = not progress.kind.keeps_version and self.has_release and not is_on_trial
        takes_over = self.membership.config.takes_over and not progress.stops_first
        # Such a step has changed nothing for clients yet. If the turn is abandoned, it has to be
        # stopped, or the unwanted release would still take over.
        return restarts and takes_over and not has_done_so  # mutant: R43 late

    @property
    def only_waits(self) -> bool:
        """True if the running step has changed nothing yet, so that it is safe to interrupt."""
        return drain_waits(self.progress) or self.awaits_takeover

    @property
    def is_wait_over(self) -> bool:
        """True once the time has come that the node has set its timer for."""
        until_s = self.attempt.waits_until_s
        # Only this ends a wait: a failed step is then retried, or an unhealthy program reported.
        return until_s is not None and self.now >= until_s  # mutant: turn never again

    @property
    def has_just_failed_undrain(self) -> bool:
        """True if the undrain step has failed in this process."""
        # Only then does the node pause before its next attempt, so that it does not retry in a
        # tight loop. After a restart, it retries at once.
        return self.progress.step is TurnStep.UNDRAIN and self.has_begun_here

    @property
    def is_returning(self) -> bool:
        """True at the step in which the node comes back into service."""
        return self.step is TurnStep.RETURN

    # --- the node and its program -----------------------------------------------------------------

    @property
    def is_away(self) -> bool:
        """True until the store has admitted the node again."""
        return self.membership.member_state is MembershipState.AWAY

    @property
    def is_too_old(self) -> bool:
        """True while the node cannot serve, because its release is below the acting version."""
        record = self.record
        is_below = has_formed(record) and self.installed < record.acting
        return is_below and self.membership.member_state is MembershipState.STANDBY

    @property
    def has_removed_release(self) -> bool:
        """True while the node is on standby, because a rollback has removed its release (R100)."""
        membership = self.membership
        is_standby = membership.member_state is MembershipState.STANDBY
        is_removed = is_removed_release(self.record, self.installed)
        return is_standby and membership.rule == Rule.RELEASE_REMOVED and is_removed

    @property
    def cannot_serve(self) -> bool:
        """True while the node is on standby until it gets another release."""
        return self.is_too_old or self.has_removed_release

    @property
    def is_switching(self) -> bool:
        """True until the program has been told the acting version, or cannot be told."""
        membership = self.membership
        # A program that does not run cannot be told the acting version either.
        cannot_switch = membership.switch.failures and not is_healthy(membership.health)
        return not (self._knows_version or cannot_switch)

    @property
    def _knows_version(self) -> bool:
        """True if the program has a version to serve at, even if that is unconfirmed."""
        membership = self.membership
        is_unconfirmed = membership.is_unconfirmed and membership.switch.switching is None
        return membership.operating is not None or (self.is_cut_off and is_unconfirmed)

    @property
    def passes_probes(self) -> bool:
        """True if the program is healthy, or nothing monitors it."""
        # A turn that ended before this would let the next node go down while this one is unhealthy.
        # mutant: health back
        return self.prober.wait_s is None or is_healthy(self.membership.health)

    @property
    def works(self) -> bool:
        """True if the program is healthy, and may serve."""
        # A node that was left drained gets work again as soon as this holds, without an operator.
        return self._knows_version and is_healthy(self.membership.health)  # mutant: turn drained

    @property
    def awaits_admission(self) -> bool:
        """True if the node neither operates nor serves unconfirmed."""
        return self.membership.operating is None and not self.membership.is_unconfirmed

    @property
    def is_unhealthy(self) -> bool:
        """True if the program is known to be unhealthy."""
        health = self.membership.health
        return health is not None and health.state is HealthState.UNHEALTHY

    @property
    def is_broken(self) -> bool:
        """True if the program fails its probes, and not merely a check such as its error rate."""
        return fails_probes(self.membership.health)

    @property
    def keeps_exiting(self) -> bool:
        """True if the program has crashed so often that waiting for it is pointless."""
        return self.prober.exits >= EXITS_MAX
