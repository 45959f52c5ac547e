"""Inputs of the core: what has happened."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import TypeAlias

from msgspec import Struct

from peerupgrade.core.messages.broadcasts import Broadcast, MemberMessage
from peerupgrade.core.messages.effects import (
    PersistedState,
    Requester,
    Timer,
    TurnStepOrder,
)
from peerupgrade.core.messages.locks import LockReply
from peerupgrade.core.messages.packets import Packet
from peerupgrade.core.messages.replies import Reply
from peerupgrade.core.messages.requests import Conversion
from peerupgrade.core.model.checks import Sample
from peerupgrade.core.model.hooks import Job
from peerupgrade.core.model.versions import Version


class StoreReplied(Struct, frozen=True):
    """The reply to `CallStore`; `asked_s`: when the request was sent."""

    requester: Requester
    call: int
    reply: Reply
    asked_s: float


class LockReplied(Struct, frozen=True):
    """The reply to `CallLock`."""

    server: int
    round: int
    reply: LockReply


class TimerFired(Struct, frozen=True):
    """A timer has fired."""

    timer: Timer
    token: int


class Persisted(Struct, frozen=True):
    """The state is on disk."""

    state: PersistedState


class PersistFailed(Struct, frozen=True):
    """The state could not be written to disk."""

    error: str


class Switched(Struct, frozen=True):
    """All callbacks have succeeded."""

    attempt: int


class SwitchFailed(Struct, frozen=True):
    """A callback has failed."""

    attempt: int
    error: str


class Drained(Struct, frozen=True):
    """All operations of the previous version have ended."""

    attempt: int


class StillRunning(Struct, frozen=True):
    """An operation of the previous version has not ended for a while."""

    attempt: int
    operation: str


class BroadcastReceived(Struct, frozen=True):
    """A message has arrived by publish/subscribe."""

    broadcast: Broadcast
    on_members_channel: bool = False


class MemberMessagesReceived(Struct, frozen=True):
    """News of members have arrived together by publish/subscribe, in this order."""

    messages: tuple[MemberMessage, ...]


class PacketReceived(Struct, frozen=True):
    """A packet of another node has arrived."""

    packet: Packet


class ContractedEarly(Struct, frozen=True):
    """A database lacks what the acting version needs; `revision`: "" if it is whole again."""

    revision: str


class HooksDone(Struct, frozen=True):
    """All hooks of a job have succeeded, and the store has recorded it."""

    job: Job
    epoch: int


class HooksFailed(Struct, frozen=True):
    """A hook has failed."""

    job: Job
    epoch: int
    error: str


class ObservedLatency(Struct, frozen=True):
    """95th percentile of the application's latency, in seconds; 0: there were no requests."""

    recent_s: float = 0.0
    baseline_s: float = 0.0


class DocumentsConverted(Struct, frozen=True):
    """The results of `ConvertDocuments`.

    Attributes:
        done: one result for each document, with an error if it failed.
        took_s: time spent in the codec.
        latency: of the application's commands in the meantime.
    """

    call: int
    done: tuple[Conversion, ...]
    took_s: float
    latency: ObservedLatency


class StepOutcome(StrEnum):
    """Result of running or checking a step."""

    DONE = "done"
    NOT_DONE = "not done"  # a check found that it has not run
    FAILED = "failed"
    UNKNOWN = "unknown"


class TurnStepEnded(Struct, frozen=True):
    """A step has run or was checked; `note`: its output."""

    order: TurnStepOrder
    outcome: StepOutcome
    note: str = ""


class TurnStepWaits(Struct, frozen=True):
    """A running step cannot go on; `reason`: what it waits for, or "" once it goes on."""

    order: TurnStepOrder
    reason: str


class Probed(Struct, frozen=True):
    """The result of `RunProbes`; `error`: why the program is unhealthy, or ""."""

    call: int
    error: str = ""


class ChecksMeasured(Struct, frozen=True):
    """The result of `MeasureChecks`, by the name of the check."""

    call: int
    samples: Mapping[str, Sample]


class ProgramState(StrEnum):
    """State of the program beside an agent."""

    STARTED = "started"
    EXITED = "exited"  # unexpectedly, or it could not be started
    STOPPED = "stopped"  # by the agent
    RESTARTED = "restarted"  # by another tool, and it answers again


class ProgramChanged(Struct, frozen=True):
    """The program's state has changed; `detail`: how it exited."""

    state: ProgramState
    detail: str = ""


class Start(Struct, frozen=True):
    """Start the node. This is the first input."""


class InstalledChanged(Struct, frozen=True):
    """Other software was installed on this node."""

    installed: Version
    lowest: Version
    scheme: str = ""  # the version scheme, if that may have changed; see `Scheme.text`


class DetailsChanged(Struct, frozen=True):
    """The store should show another address or other labels of this node; None: as before."""

    address: str | None = None
    labels: Mapping[str, str] | None = None


class SetAway(Struct, frozen=True):
    """Go out of service while software is replaced, or serve again."""

    away: bool


class Resign(Struct, frozen=True):
    """Hand mastership over to another node."""


class Stop(Struct, frozen=True):
    """Stop the node: leave the cluster, or stay registered as away."""

    leave: bool


Input: TypeAlias = (
    StoreReplied
    | LockReplied
    | TimerFired
    | Persisted
    | PersistFailed
    | Switched
    | SwitchFailed
    | Drained
    | StillRunning
    | ContractedEarly
    | BroadcastReceived
    | MemberMessagesReceived
    | PacketReceived
    | HooksDone
    | HooksFailed
    | DocumentsConverted
    | TurnStepEnded
    | TurnStepWaits
    | Probed
    | ChecksMeasured
    | ProgramChanged
    | Start
    | InstalledChanged
    | DetailsChanged
    | SetAway
    | Resign
    | Stop
)
