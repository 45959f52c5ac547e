"""The state of a node upgrade, as its member reports it."""

from __future__ import annotations

from peerupgrade.base.wording.sentences import explained
from peerupgrade.core.liveness.verdicts import Liveness, Verdict
from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.messages.inputs import StepOutcome
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.rollout import Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.step_names import shown_step
from peerupgrade.core.model.versions import Version

# The steps in which the installed release runs, so that a failure is blamed on the release. A
# failure of any other step may be the fault of the host.
RELEASE_STEPS = (TurnStep.RESTART, TurnStep.VERIFY, TurnStep.RETURN)
_STOPPED = (TurnState.FAILED, TurnState.UNKNOWN)
_ENDS_PROCESS = (TurnStep.INSTALL, TurnStep.RESTART, TurnStep.VERIFY)
_NOTE_CHARS_MAX = 500
_OUTCOMES = {
    StepOutcome.DONE: "is done",
    StepOutcome.NOT_DONE: "was interrupted before its end",
    StepOutcome.FAILED: "failed",
    StepOutcome.UNKNOWN: "was interrupted, and its result is unknown",
}


def short_note(text: str) -> str:
    """Return an upgrade step's output as one line, cut to the length that the store keeps."""
    return " ".join(text.split())[:_NOTE_CHARS_MAX]


def step_event(step: TurnStep, outcome: StepOutcome, note: str) -> Emit:
    """Return the log event for the result of a step of a node upgrade; `note` is its output.

    The result can also come from a check of whether an interrupted step had been carried out.
    """
    detail = f"{step} {outcome}" + (f": {note}" if note else "")
    return Emit(EventName.STEP, detail, explained(f"The step {step} {_OUTCOMES[outcome]}", note))


def turn_progress(member: Member | None, turn: Turn) -> TurnProgress | None:
    """Return the member's reported progress on an order to upgrade; None before it begins."""
    for progress in (member.turn_progress, member.preparation) if member is not None else ():
        if progress is not None and progress.turn == turn.id:
            return progress
    return None


def installs_version(turn: Turn, member: Member | None) -> Version | None:
    """Return the version that a node upgrade installs; None if the member keeps its own.

    The member keeps its version in a task, such as a restart, and if the turn was abandoned without
    a rollback. If it was abandoned with a rollback, the result is the version to restore.
    """
    if turn.kind.keeps_version:
        return None
    if not turn.abandoned:
        return turn.version
    progress = turn_progress(member, turn)
    if not turn.restores or progress is None:
        return None
    return progress.version if progress.is_restoring else progress.before


def is_stopped(progress: TurnProgress | None, turn: Turn) -> bool:
    """True if a step of a node upgrade failed or has no known result, and needs an operator.

    `progress` is what the member has reported. The result is false once an operator has asked for a
    retry, or the turn was abandoned.
    """
    if progress is None or progress.state not in _STOPPED:
        return False
    return progress.attempt >= turn.attempt and not progress.is_abandoned(turn)


def is_lost_in_restart(member: Member | None, turn: Turn, liveness: Liveness) -> bool:
    """True if an embedded node has fallen silent while its process was replaced.

    Either the new release crashes before it starts the node, or it only starts slowly. The master
    cannot tell which, so the rollout waits, and goes on if the node comes back.
    """
    progress = turn_progress(member, turn)
    if member is None or progress is None or not member.has_own_program:
        return False
    is_replaced = progress.step in _ENDS_PROCESS and progress.state is TurnState.RUNNING
    is_silent = liveness.of(member.id) in (Verdict.STOPPED, Verdict.DOWN)
    return is_replaced and is_silent and not turn.kind.keeps_version


def was_stopped_in_turn(member: Member, turn: Turn) -> bool:
    """True if a member has stopped gracefully, and its own step cannot be the cause of that."""
    progress = turn_progress(member, turn)
    may_restart = member.replaces_pod or (
        progress is not None
        and progress.state in (TurnState.RUNNING, TurnState.WAITING)
        and progress.step in (TurnStep.INSTALL, TurnStep.RESTART)
    )
    return member.process.has_stopped and not may_restart


def drain_waits(progress: TurnProgress) -> bool:
    """True if a node's drain step has reported that it is waiting, which may take days."""
    return progress.step is TurnStep.DRAIN and bool(progress.note)


def is_over(member: Member | None, turn: Turn) -> bool:
    """True if a turn has ended, or its member is None because it has left the cluster."""
    progress = turn_progress(member, turn)
    return member is None or (progress is not None and progress.is_over)


def goes_down(member: Member | None, turn: Turn) -> bool:
    """True if a member's turn has not reached the step in which it returns to service.

    The result is false if `member` is None because it has left the cluster.
    """
    progress = turn_progress(member, turn)
    return member is not None and (
        progress is None or progress.step not in (TurnStep.RETURN, TurnStep.UNDRAIN)
    )


def turn_text(turn: Turn, member: Member | None) -> str:
    """Describe the state of a node upgrade for the history, as in "n1: install failed"."""
    progress = turn_progress(member, turn)
    if progress is None:
        return f"{turn.node}: it has left the cluster"
    note = f": {progress.note}" if progress.note else ""
    return f"{turn.node}: {shown_step(progress.step)} {progress.state}{note}"
