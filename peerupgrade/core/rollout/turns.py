"""The state of a node upgrade, as its member reports it."""

from __future__ import annotations

from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.messages.inputs import StepOutcome
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.rollout import Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.versions import Version
from peerupgrade.wording.sentences import explained

_STOPPED = (TurnState.FAILED, TurnState.UNKNOWN)
_NOTE_CHARS_MAX = 500
_OUTCOMES = {
    StepOutcome.DONE: "is done",
    StepOutcome.NOT_DONE: "was interrupted before its end",
    StepOutcome.FAILED: "failed",
    StepOutcome.UNKNOWN: "was interrupted, and its result is unknown",
}


def short_note(text: str) -> str:
    """Return the output of a step as one line, cut to the length that the store keeps."""
    return " ".join(text.split())[:_NOTE_CHARS_MAX]


def step_event(step: TurnStep, outcome: StepOutcome, note: str) -> Emit:
    """Return the event for a step that has ended, or whose result was checked."""
    detail = f"{step} {outcome}" + (f": {note}" if note else "")
    return Emit(EventName.STEP, detail, explained(f"The step {step} {_OUTCOMES[outcome]}", note))


def turn_progress(member: Member | None, turn: Turn) -> TurnProgress | None:
    """Return the progress that the member reports for this turn; None before it has begun."""
    for one in (member.turn_progress, member.preparation) if member is not None else ():
        if one is not None and one.turn == turn.id:
            return one
    return None


def installs_version(turn: Turn, member: Member | None) -> Version | None:
    """Return the version that the turn installs; None if the member keeps what it has."""
    if turn.task:
        return None
    if not turn.abandoned:
        return turn.version
    progress = turn_progress(member, turn)
    if not turn.restores or progress is None:
        return None
    return progress.version if progress.is_restoring else progress.before


def is_stopped(progress: TurnProgress | None, turn: Turn) -> bool:
    """True if a step has failed or its result is unknown, so an operator must decide."""
    if progress is None or progress.state not in _STOPPED:
        return False
    return progress.attempt >= turn.attempt and not progress.is_abandoned(turn)


def drain_waits(progress: TurnProgress) -> bool:
    """True if a drain step has said what it waits for; that may take days."""
    return progress.step is TurnStep.DRAIN and bool(progress.note)


def is_over(member: Member | None, turn: Turn) -> bool:
    """True if the upgrade is complete or the member has left the cluster."""
    progress = turn_progress(member, turn)
    return member is None or (progress is not None and progress.is_over)


def goes_down(member: Member | None, turn: Turn) -> bool:
    """True while the member is down for its upgrade, or may still go down."""
    progress = turn_progress(member, turn)
    return member is not None and (
        progress is None or progress.step not in (TurnStep.RETURN, TurnStep.UNDRAIN)
    )


def turn_text(turn: Turn, member: Member | None) -> str:
    """Describe the step that the member reports."""
    progress = turn_progress(member, turn)
    if progress is None:
        return f"{turn.node}: it has left the cluster"
    note = f": {progress.note}" if progress.note else ""
    return f"{turn.node}: {progress.step} {progress.state}{note}"
