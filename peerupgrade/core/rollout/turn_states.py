"""Names the state of a node's turn.

`TurnProgress` stores a step, a result and one flag for each feature, and that format is
fixed. Only this module turns those fields into the state
that `turn_table` decides on: where the node is heading, and how far it has got.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import NamedTuple

from peerupgrade.core.model.rollout import TurnProgress, TurnState, TurnStep


class Course(Enum):
    """Where a node is heading in its turn."""

    UPGRADE = auto()  # to the release of the rollout, or through a task such as a restart
    ROLLBACK = auto()  # to an older release, because the master has ordered that
    UNDO = auto()  # to the release that it had, because the new one must not start (R43, R66)
    CATCH_UP = auto()  # to the last good release, because it has missed a rollout (R84)


class Phase(Enum):
    """How far a node has got in its turn."""

    IDLE = auto()  # it has had no turn, or its last one is complete
    DRAINED = auto()  # its last turn is over, but it gets no work yet
    PREPARING = auto()
    DRAINING = auto()
    LEAVING = auto()
    INSTALLING = auto()
    RESTARTING = auto()
    VERIFYING = auto()
    RETURNING = auto()
    UNDRAINING = auto()
    MANUAL = auto()  # the node has no command for its step, so an operator must carry it out
    STOPPED = auto()  # its step has failed, or was interrupted with an unknown result


class State(NamedTuple):
    """The state of a node's turn."""

    course: Course
    phase: Phase


_RUNNING = {
    TurnStep.PREPARE: Phase.PREPARING,
    TurnStep.DRAIN: Phase.DRAINING,
    TurnStep.LEAVE: Phase.LEAVING,
    TurnStep.INSTALL: Phase.INSTALLING,
    TurnStep.RESTART: Phase.RESTARTING,
    TurnStep.VERIFY: Phase.VERIFYING,
    TurnStep.RETURN: Phase.RETURNING,
    TurnStep.UNDRAIN: Phase.UNDRAINING,
}
_NOT_RUNNING = {
    TurnState.WAITING: Phase.MANUAL,
    TurnState.FAILED: Phase.STOPPED,
    TurnState.UNKNOWN: Phase.STOPPED,
    TurnState.ENDED: Phase.IDLE,
    TurnState.DRAINED: Phase.DRAINED,
}


def state_of(progress: TurnProgress | None) -> State:
    """Return the state of a node's turn. `progress` is None if the node has never had a turn."""
    if progress is None:
        return State(Course.UPGRADE, Phase.IDLE)
    return State(_course(progress), _phase(progress))


def _course(progress: TurnProgress) -> Course:
    if progress.undo_began is not None:
        return Course.UNDO
    if progress.catches_up:
        return Course.CATCH_UP
    return Course.ROLLBACK if progress.is_restoring else Course.UPGRADE


def _phase(progress: TurnProgress) -> Phase:
    if progress.state is not TurnState.RUNNING:
        return _NOT_RUNNING[progress.state]
    return Phase.PREPARING if progress.awaits_preparation else _RUNNING[progress.step]
