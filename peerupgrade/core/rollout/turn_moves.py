"""The moves of `turn_table`. Each returns the turn's next progress, which the node then saves."""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.core.model.good_release import is_rejected_release
from peerupgrade.core.model.notes import PREPARE_NOTE
from peerupgrade.core.model.record import has_formed
from peerupgrade.core.model.rollout import CATCH_UP_TURN, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.versions import Version
from peerupgrade.core.rollout.turn_facts import Facts
from peerupgrade.core.rollout.turns import short_note

_STEPS = tuple(TurnStep)
_STEPS_IN_SERVICE = (TurnStep.DRAIN, TurnStep.UNDRAIN)
_PREPARED = {"skipped_prepare": False, "is_unprepared": False}


# --- beginning and end ----------------------------------------------------------------------------


def begin(facts: Facts) -> TurnProgress:
    """Begin the turn that the master has given."""
    turn, last = facts.turn, facts.last
    assert turn is not None
    progress = TurnProgress(
        turn.id,
        facts.installed if turn.kind.keeps_version else turn.version,
        _version_before(facts, keeps_version=turn.kind.keeps_version),
        attempt=turn.attempt,
        restores=turn.restores and not turn.abandoned,
        partly_installed=last is not None and last.partly_installed,
        task=turn.task,
        stops_first=turn.restores and facts.is_broken,
        verify_failure=last.verify_failure if last is not None else "",
    )
    if facts.has_passed_turn and not progress.partly_installed:
        # With `before` above `version`, the progress would look like that of a rollback.
        return replace(progress, before=turn.version)
    # In a second turn, the node has the older release already. `before` must still name the release
    # that the rollback has removed.
    if first := _failed_first_turn(last, turn):
        again = replace(progress, before=first.before, may_return=first.may_return)
        return _preparing(facts, again)
    # Only a release that works now is worth restoring if the rollback fails (R82).
    may_return = turn.restores and not (facts.preparation.is_down or progress.partly_installed)
    return _with_release(facts, replace(progress, may_return=may_return))


def _failed_first_turn(last: TurnProgress | None, turn: Turn) -> TurnProgress | None:
    """Return the last turn if `turn` is the second attempt at its rollback; otherwise None.

    The first attempt has skipped the prepare step, and the release has not come up (R76).
    """
    return last if last and last.needs_second_turn and last.version == turn.version else None


def is_needless(facts: Facts) -> bool:
    """True if the new turn was abandoned already, or the node has its release."""
    assert facts.turn is not None
    progress = begin(facts)
    # After a failed installation, the reported version proves nothing, even if it is the right one.
    # mutant: R40 same
    has_release = progress.is_installed(facts.installed) and not progress.partly_installed
    has_work = (
        not has_release or progress.kind.keeps_version or _failed_first_turn(facts.last, facts.turn)
    )
    return facts.turn.abandoned or not has_work


def _version_before(facts: Facts, *, keeps_version: bool) -> Version:
    """Return the last release that was completely installed before the node's next turn.

    If the previous installation was not completed, the result is the version from before that
    installation, unless it is below the acting version. A task, such as a restart, keeps the
    version from before the last upgrade, because a rollback of that upgrade may need it.
    """
    last, installed, record = facts.last, facts.installed, facts.membership.persisted_state.record
    if last is None:
        return installed
    if not last.partly_installed:
        is_upgraded = not last.is_restoring and last.version.is_same_build(installed)
        return last.before if keeps_version and is_upgraded else installed
    earlier = last.version if last.is_restoring else last.before
    may_serve = has_formed(record) and earlier >= record.acting
    # `installed` may be a partial install, which a later rollback must not take for its target.
    return earlier if may_serve else installed  # mutant: R40 half


def catch_up(facts: Facts) -> TurnProgress:
    """Begin a turn without an order, or begin it again after a failure (R84, R100)."""
    last, record, release = facts.last, facts.record, facts.catch_up_release
    assert record is not None
    assert release is not None
    if last is not None and last.catches_up:
        step = TurnStep.DRAIN if last.step is TurnStep.DRAIN else TurnStep.LEAVE
        again = replace(last, step=step, state=TurnState.RUNNING, attempt=last.attempt + 1, note="")
        release = release if last.restores else max(release, facts.installed)
        return _preparing(facts, replace(again, version=release))
    is_partial = last is not None and last.partly_installed
    turn = f"{CATCH_UP_TURN}{record.revision}"
    first = TurnProgress(turn, release, facts.installed, partly_installed=is_partial)
    # The removed release can be deployed again before the record changes, so the id may be in use.
    attempt = last.attempt + 1 if last is not None and last.turn == turn else 1
    return _preparing(facts, replace(first, attempt=attempt, restores=facts.has_removed_release))


def follow_order(facts: Facts) -> TurnProgress:
    """Stop catching up after a failure, and begin the turn that the master has given.

    The node is drained already, so the turn begins with the step after the drain. At the drain
    step, a partial install from the failed attempt would go unnoticed (R66).
    """
    is_partly_installed = facts.is_partly_installed
    ordered = replace(begin(facts), step=TurnStep.LEAVE, may_return=False)
    install_failed = facts.progress.install_failed
    return replace(ordered, replaces_half=is_partly_installed, install_failed=install_failed)


def end_at_once(facts: Facts) -> TurnProgress:
    """End the new turn without running a step. A node that was drained stays so."""
    progress = replace(begin(facts), note="", may_return=False, **_PREPARED)
    last = facts.last
    if last is None or last.state is not TurnState.DRAINED:
        return replace(progress, state=TurnState.ENDED)
    return replace(progress, step=last.step, state=TurnState.DRAINED, note=last.note)


def end_drained(facts: Facts) -> TurnProgress:
    """End the turn without giving the node work again."""
    return replace(facts.progress, state=TurnState.DRAINED)


def undrain(facts: Facts) -> TurnProgress:
    """Run the undrain step of a turn that is over."""
    progress = facts.progress
    attempt = progress.attempt + (progress.step is TurnStep.UNDRAIN)
    return _at(facts, replace(progress, attempt=attempt, note=""), TurnStep.UNDRAIN)


# --- forward --------------------------------------------------------------------------------------


def next_step(facts: Facts) -> TurnProgress:
    """Go on to the next step, or complete the turn."""
    progress = facts.progress
    if progress.step is TurnStep.UNDRAIN:
        return replace(progress, state=TurnState.ENDED)
    # Even an abandoned turn goes on from install to restart. Otherwise the node would report the
    # new release while the old one still runs.
    step = _STEPS[_STEPS.index(progress.step) + 1]  # mutant: turn both
    if step is TurnStep.INSTALL and progress.kind.keeps_version:
        step = TurnStep.RESTART
    if progress.step is TurnStep.INSTALL:
        progress = replace(progress, install_failed=False)
    return _at(facts, progress, step)


def retry(facts: Facts) -> TurnProgress:
    """Run the failed step again, or an earlier one if the right release is not installed."""
    assert facts.turn is not None
    progress = replace(facts.progress, attempt=facts.turn.attempt, note="")
    step, result = progress.step, facts.preparation.result(progress.version)
    if step is TurnStep.DRAIN and progress.is_restoring:
        # Nothing has changed yet, so the node decides anew whether it has to prepare.
        return _with_release(facts, _at(facts, progress, step))
    # A restart loses the result of the prepare step, but not what the progress says about it.
    has_failed = result is not None and result.state is TurnState.FAILED
    is_unprepared = progress.skipped_prepare or progress.is_unprepared or has_failed
    if is_unprepared and step is not TurnStep.UNDRAIN:
        step = step if step is TurnStep.DRAIN else _first_step_again(facts)
        return _preparing(facts, _at(facts, progress, step))
    if step is TurnStep.VERIFY and not facts.has_release:
        step = TurnStep.INSTALL
    elif step is TurnStep.RETURN and facts.cannot_serve:
        step = TurnStep.LEAVE
    return _at(facts, progress, step)


def repeat_step(facts: Facts) -> TurnProgress:
    """Run an interrupted step again."""
    return facts.progress


def repeat_install(facts: Facts) -> TurnProgress:
    """Run an interrupted install step again, although its version is in place already (R66).

    The repetition is noted, so that it happens only once for each attempt.
    """
    return replace(facts.progress, repeated_attempt=facts.progress.attempt)


def _at(facts: Facts, progress: TurnProgress, step: TurnStep) -> TurnProgress:
    """Return the progress at a step, which waits for an operator if the node has no command."""
    config = facts.membership.config
    if step is TurnStep.UNDRAIN:
        progress = replace(progress, skipped_prepare=False)  # the release has come up
    if step is TurnStep.INSTALL:
        is_manual = not config.installs and not facts.has_release
    else:
        is_manual = step is TurnStep.RESTART and progress.kind.keeps_version and not config.restarts
    return replace(progress, step=step, state=TurnState.WAITING if is_manual else TurnState.RUNNING)


# --- cutting a turn short -------------------------------------------------------------------------


def return_early(facts: Facts) -> TurnProgress:
    """Return to service with the release that the node has."""
    progress = facts.progress
    note = "" if progress.awaits_preparation else progress.note
    # If a second attempt ends before its install step, the files are still those of the first.
    has_gone_back = (
        progress.is_restoring and facts.has_release and progress.before != facts.installed
    )
    is_before_install = progress.step in (TurnStep.DRAIN, TurnStep.LEAVE)
    if has_gone_back and is_before_install and facts.membership.config.prepares:
        progress = _unprepared(facts, progress)
    return replace(progress, step=TurnStep.RETURN, state=TurnState.RUNNING, note=note)


def abandon(facts: Facts) -> TurnProgress:
    """Abandon the turn without an order, so that the node returns with a complete install."""
    # Without a store, no master can abandon the turn, and the node would stay drained.
    return replace(facts.progress, gave_up=True)  # mutant: R83 early


def abandon_unknown(facts: Facts) -> TurnProgress:
    """Abandon the turn without an order, after a step whose result is unknown."""
    return replace(ask_operator(facts), gave_up=True)


def restart(facts: Facts) -> TurnProgress:
    """Start the release that is installed, and then return to service."""
    # The node reports the new release although the install step has not succeeded. Returning at
    # once would leave the old program running under the new version number.
    # mutant: turn half
    return replace(facts.progress, step=TurnStep.RESTART, state=TurnState.RUNNING)


def return_as_is(facts: Facts) -> TurnProgress:
    """Start whatever a failed install step has left, and then return to service."""
    whole = replace(restart(facts), partly_installed=False, install_failed=False, note="")
    return replace(whole, version=facts.installed, replaces_half=False, **_PREPARED)


def fail(facts: Facts) -> TurnProgress:
    """Report that the step has failed."""
    return replace(facts.progress, state=TurnState.FAILED)


def fail_install(facts: Facts) -> TurnProgress:
    """Report that the install step has failed, and may have left a part of the release."""
    return replace(fail(facts), install_failed=True)


def ask_operator(facts: Facts) -> TurnProgress:
    """Report that the result of an interrupted step is unknown."""
    return replace(facts.progress, state=TurnState.UNKNOWN)


def fail_wrong_release(facts: Facts) -> TurnProgress:
    """Report that another release is installed than the one that the turn leads to."""
    note = f"expected {facts.progress.version}, found {facts.installed} installed"
    return replace(fail(facts), note=note)


def fail_unprepared(facts: Facts) -> TurnProgress:
    """Report that the node cannot get the release."""
    version, failure = facts.progress.version, facts.prepared
    assert failure is not None
    return replace(fail(facts), note=short_note(f"{version} could not be prepared: {failure.note}"))


def fail_unfit(facts: Facts) -> TurnProgress:
    """Report that the node cannot serve with its release. An abandoned turn ends all the same."""
    why = "older than the acting version" if facts.is_too_old else "which was rolled back"
    note = f"{facts.installed} is installed, {why}"
    return replace(end_drained(facts) if facts.is_abandoned else fail(facts), note=note)


def end_unhealthy(facts: Facts) -> TurnProgress:
    """End the turn without giving the unhealthy program work."""
    return replace(end_drained(facts), note=_health_problem(facts))


def fail_crashing(facts: Facts) -> TurnProgress:
    """Report that the program keeps exiting."""
    return replace(fail(facts), note=f"not healthy: {_health_problem(facts)}")


def fail_unhealthy(facts: Facts) -> TurnProgress:
    """Report that the program has not become healthy in time."""
    note = f"not healthy within {facts.prober.wait_s:g} s, {_health_problem(facts)}"
    return replace(fail(facts), note=note)


def _health_problem(facts: Facts) -> str:
    health = facts.membership.health
    assert health is not None
    if facts.prober.exits:
        return facts.prober.newest_note(facts.now)
    return f"its probes fail: {health.note}" if health.note else "its probes have not answered yet"


# --- rolling back and undoing ---------------------------------------------------------------------


def roll_back(facts: Facts) -> TurnProgress:
    """Change course in the middle of a turn, and install the last good release."""
    progress, turn = facts.progress, facts.turn
    assert turn is not None  # without an order, the turn counts as abandoned
    # The probes do not show whether the new release has failed, because they also fail for as long
    # as the program is stopped. Nor does a step that an operator has interrupted.
    has_failed = facts.prober.exits or (facts.has_release_failed and not turn.interrupts)
    is_partly_installed = progress.is_partly_installed(facts.installed)
    back = replace(
        progress,
        version=facts.good_release,
        before=facts.installed,
        step=TurnStep.DRAIN if progress.step in _STEPS_IN_SERVICE else TurnStep.LEAVE,
        state=TurnState.RUNNING,
        attempt=progress.attempt + 1,
        note="",
        restores=True,
        undo_began=None,
        stops_first=facts.is_broken,
        replaces_half=is_partly_installed,
        may_return=facts.has_release
        and not (has_failed or is_partly_installed or progress.is_restoring),
        gave_up=False,
    )
    return _with_release(facts, back)


def undo(facts: Facts, version: Version | None = None) -> TurnProgress:
    """Reinstall the release that the node had before its turn, or `version` if that is given."""
    progress, turn = facts.progress, facts.turn
    version = version or progress.before
    back = replace(
        progress,
        version=version,
        before=progress.version,
        step=TurnStep.LEAVE,
        state=TurnState.RUNNING,
        attempt=max(progress.attempt, turn.attempt if turn else 0) + 1,
        note="",
        # Undoing a rollback is an upgrade again, unless it installs the same release once more. The
        # rollback must then still wait for this node to serve.
        restores=not progress.is_restoring or version.is_same_build(progress.version),
        undo_began=turn.interrupts if turn is not None else 0,
        replaces_half=progress.is_partly_installed(facts.installed),
        may_return=False,
        gave_up=False,
    )
    return _with_release(facts, back)


def undo_stopped(facts: Facts) -> TurnProgress:
    """Undo the turn of a node whose program does not run. A rejected release is not reinstalled."""
    record = facts.membership.persisted_state.record
    if record is not None and is_rejected_release(record, facts.progress.before):
        return undo(facts, facts.good_release)
    return undo(facts)


def keep_undoing(facts: Facts) -> TurnProgress:
    """Ignore an operator's interruption, so that the failed step shows until it is retried."""
    assert facts.turn is not None
    # If the turn counted as abandoned, it could end, and nobody would be asked to repair the
    # partial install.
    return replace(facts.progress, undo_began=facts.turn.interrupts)  # mutant: R66 stays


def start_over(facts: Facts) -> TurnProgress:
    """Prepare the release, and install it again."""
    progress, step = facts.progress, _first_step_again(facts)
    again = replace(progress, step=step, attempt=progress.attempt + 1, gave_up=False)
    if facts.own_turn is None:
        # Without an order, only a running undo does not count as abandoned.
        again = replace(again, undo_began=0)
    return _preparing(facts, replace(again, state=TurnState.RUNNING, note=""))


def install_again(facts: Facts) -> TurnProgress:
    """Start over after the install step has failed."""
    return replace(start_over(facts), install_failed=True)


def _first_step_again(facts: Facts) -> TurnStep:
    """Return the step at which a second attempt waits for its prepare step.

    A partial install is recognized only at the install step, so the attempt stays there. If it went
    back to an earlier step and was then abandoned, the node would serve with the partial install
    (R66).
    """
    return TurnStep.INSTALL if facts.step is TurnStep.INSTALL else TurnStep.LEAVE


# --- getting the release (R76) --------------------------------------------------------------------


def _with_release(facts: Facts, progress: TurnProgress) -> TurnProgress:
    """Return the progress of a node that is about to install, with a prepare step if needed."""
    preparation, config, version = facts.preparation, facts.membership.config, progress.version
    progress = replace(progress, **_PREPARED)
    if not config.prepares or progress.kind.keeps_version or preparation.has_prepared(version):
        return progress
    # In an upgrade, the master has ordered the prepare step already. The exception is a release
    # that comes back to end an outage (R82).
    goes_back = progress.is_restoring
    if preparation.may_skip(version) if goes_back else preparation.has_had(version):
        # If the files are gone after all, only a step that fetches them justifies a second attempt.
        may_fetch = not config.prepare_only_checks
        # Preparing could prolong an outage, or delete the only copy of the release (R76).
        # mutant: R76 skip
        return replace(progress, skipped_prepare=may_fetch, is_unprepared=may_fetch)
    if preparation.is_down and preparation.result_in_rollout(version):
        return _unprepared(facts, progress)  # its step has just failed, and it has nothing to lose
    # The node must prepare now, before it leaves service for a release that it may not get.
    return _preparing(facts, progress) if goes_back else progress  # mutant: R76 wait


def _preparing(facts: Facts, progress: TurnProgress) -> TurnProgress:
    """Return the progress with a wait for the prepare step, if the node has one."""
    if not facts.membership.config.prepares:
        return progress
    return replace(progress, note=PREPARE_NOTE, **_PREPARED)


def end_preparing(facts: Facts) -> TurnProgress:
    """Go on after the prepare step."""
    progress = replace(facts.progress, note="")
    return _unprepared(facts, progress) if facts.has_failed_to_prepare else progress


def _unprepared(facts: Facts, progress: TurnProgress) -> TurnProgress:
    """Return the progress of a node that installs although its prepare step has failed."""
    return replace(progress, is_unprepared=not facts.membership.config.prepare_only_checks)
