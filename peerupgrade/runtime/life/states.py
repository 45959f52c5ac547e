"""The states of a lifetime, which is one start of a node in one process.

    NEW ---> STARTING ---> RUNNING -----------> STOPPING ---> STOPPED
                |             '---> FAILED ------'               ^
                '------------------------------------------------'

No arrow leads back: a restart or a fork makes a new lifetime. Operations begin only in RUNNING, or
in a forked process that follows its parent. Whether a running node may serve is another question,
which the core answers (`core/membership/serving.py`).
"""

from __future__ import annotations

from enum import Enum, auto


class State(Enum):
    """How far a lifetime has come."""

    NEW = auto()
    STARTING = auto()  # it opens its connections
    RUNNING = auto()
    FAILED = auto()  # an error has ended its driver, so it no longer follows the cluster
    STOPPING = auto()
    STOPPED = auto()


class Trigger(Enum):
    """What can happen to a lifetime."""

    START = auto()
    CONNECTED = auto()
    DRIVER_FAILED = auto()
    STOP = auto()
    KILL = auto()
    CLOSED = auto()


# A trigger that is missing here has no effect in that state.
TRANSITIONS: dict[State, dict[Trigger, State]] = {
    State.NEW: {Trigger.START: State.STARTING},
    State.STARTING: {Trigger.CONNECTED: State.RUNNING, Trigger.CLOSED: State.STOPPED},
    State.RUNNING: {
        Trigger.DRIVER_FAILED: State.FAILED,
        Trigger.STOP: State.STOPPING,
        Trigger.KILL: State.STOPPING,
    },
    State.FAILED: {Trigger.STOP: State.STOPPING, Trigger.KILL: State.STOPPING},
    State.STOPPING: {Trigger.KILL: State.STOPPING, Trigger.CLOSED: State.STOPPED},
    State.STOPPED: {},
}
