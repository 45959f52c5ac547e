"""The inputs of the core: events and results that its driver reports to it."""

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
from peerupgrade.core.model.checks import Check, Sample
from peerupgrade.core.model.hooks import Job
from peerupgrade.core.model.member import ProbeAnswer, ProcessReport
from peerupgrade.core.model.probing import Probing
from peerupgrade.core.model.versions import Version


class StoreReplied(Struct, frozen=True):
    """The store's reply to a request of this node; `asked_s` is when the request was sent."""

    requester: Requester
    call: int
    reply: Reply
    asked_s: float


class LockReplied(Struct, frozen=True):
    """The reply to a `CallLock`."""

    server: int
    round: int
    reply: LockReply


class TimerFired(Struct, frozen=True):
    """The timer of the `SetTimer` with this `token` is due."""

    timer: Timer
    token: int


class Persisted(Struct, frozen=True):
    """The node's state has been written to its disk."""

    state: PersistedState


class PersistFailed(Struct, frozen=True):
    """The node's state could not be written to its disk."""

    error: str


class Switched(Struct, frozen=True):
    """The program's callbacks for a new acting version have all succeeded."""

    attempt: int


class SwitchFailed(Struct, frozen=True):
    """One of the program's callbacks for a new acting version has failed."""

    attempt: int
    error: str


class OperationsFinished(Struct, frozen=True):
    """All of the program's operations that began under the previous version have ended."""

    attempt: int


class StillRunning(Struct, frozen=True):
    """An operation that began under the previous version is taking long, and delays a switch."""

    attempt: int
    operation: str


class BroadcastReceived(Struct, frozen=True):
    """A message, such as a changed cluster record, has arrived by the store's publish/subscribe."""

    broadcast: Broadcast
    on_members_channel: bool = False


class MemberMessagesReceived(Struct, frozen=True):
    """The node has received several messages about members from the store, in this order."""

    messages: tuple[MemberMessage, ...]


class PacketReceived(Struct, frozen=True):
    """A packet, such as a ping, has arrived directly from another node."""

    packet: Packet


class ContractionWaits(Struct, frozen=True):
    """A database owes a contraction that cannot run yet. `reason` is "" once none is left."""

    reason: str
    needs_operator: bool = False


class ContractedEarly(Struct, frozen=True):
    """A schema change has removed something from a database that the acting version needs.

    `revision` names that change. It is "" once the database is complete again.
    """

    revision: str


class HooksDone(Struct, frozen=True):
    """All due hooks, such as migrations, have succeeded, and the store has recorded that."""

    job: Job
    epoch: int


class HooksFailed(Struct, frozen=True):
    """One of the program's hooks or migrations has failed."""

    job: Job
    epoch: int
    error: str


class MasterJobExited(Struct, frozen=True):
    """A master job has ended by itself after `ran_s`. With an `error`, it pauses and runs again.

    `closed_gates` are those whose latest answer to the job was "closed".
    """

    name: str
    error: str
    ran_s: float
    pause_s: float
    closed_gates: frozenset[Version] = frozenset()


class MasterJobEnded(Struct, frozen=True):
    """A master job has ended after it was cancelled."""

    name: str


class ObservedLatency(Struct, frozen=True):
    """The 95th percentile of the latency of the program's requests to the store.

    `recent_s` is for the recent past, and `baseline_s` for a time when no shared data was being
    converted. Both are in seconds, and 0 means that there were no requests.
    """

    recent_s: float = 0.0
    baseline_s: float = 0.0


class DocumentsConverted(Struct, frozen=True):
    """The program has converted a batch in `took_s`, while its own requests had this `latency`."""

    call: int
    done: tuple[Conversion, ...]
    took_s: float
    latency: ObservedLatency


class StepOutcome(StrEnum):
    """The result of running a step of a node upgrade, or of checking whether it has run."""

    DONE = "done"
    NOT_DONE = "not done"  # a check found that it has not run
    FAILED = "failed"
    UNKNOWN = "unknown"

    @classmethod
    def of(cls, is_done: bool | None) -> StepOutcome:
        """Return the outcome of an interrupted step; `is_done` is None if nobody can tell."""
        if is_done is None:
            return cls.UNKNOWN
        return cls.DONE if is_done else cls.NOT_DONE


class TurnStepEnded(Struct, frozen=True):
    """A step of this node's upgrade has run or was checked; `note` is its output."""

    order: TurnStepOrder
    outcome: StepOutcome
    note: str = ""


class TurnStepWaits(Struct, frozen=True):
    """The running step of this node's turn waits for `reason`, or continues if that is ""."""

    order: TurnStepOrder
    reason: str


class Probed(Struct, frozen=True):
    """The result of the program's health probes; `error` is "" if they have passed."""

    call: int
    error: str = ""
    answers: tuple[ProbeAnswer, ...] = ()


class ChecksMeasured(Struct, frozen=True):
    """The answer to a `MeasureChecks`, by the name of each check."""

    call: int
    samples: Mapping[str, Sample]


class ProgramState(StrEnum):
    """What happened to the program that an agent runs or watches."""

    STARTED = "started"
    EXITED = "exited"  # unexpectedly, or it could not be started
    STOPPED = "stopped"  # by the agent
    RESTARTED = "restarted"  # by another tool, and it answers again
    DRAINED = "drained"  # around a stop or start of its agent, not by a rollout
    UNDRAINED = "undrained"
    STARTING = "starting"  # the application of an embedded node has begun its startup


class ProgramChanged(Struct, frozen=True):
    """The program has started, stopped or exited; `detail` says how it exited."""

    state: ProgramState
    detail: str = ""


class ProcessSeen(Struct, frozen=True):
    """An embedded node has something new to report about its own process."""

    report: ProcessReport


class Start(Struct, frozen=True):
    """Start the node. This is the first input."""


class InstalledChanged(Struct, frozen=True):
    """Another release was installed on this node, which supports versions from `lowest` on."""

    installed: Version
    lowest: Version
    scheme: str = ""  # the version scheme, if that may have changed; see `Scheme.text`


class DetailsChanged(Struct, frozen=True):
    """The node has a new address or new labels for the store to show. None means unchanged."""

    address: str | None = None
    labels: Mapping[str, str] | None = None
    gossip: str | None = None


class CallbacksChanged(Struct, frozen=True):
    """The program has registered something since its node started; see `NodeConfig`.

    `probing` is None unless a health check is new, which voids the results of earlier probes.
    """

    steps: Mapping[str, frozenset[Version]]
    collections: Mapping[str, tuple[Version, ...]]
    installs: bool
    restarts: bool
    prepares: bool
    checks: tuple[Check, ...]
    probing: Probing | None
    reversible: Mapping[str, tuple[Version, ...]] | None = None
    backlogs: tuple[str, ...] | None = None


class WatchPeers(Struct, frozen=True):
    """Keep a list of the node's peers from now on."""


class SetAway(Struct, frozen=True):
    """Take the node out of service while its software is replaced, or let it serve again."""

    away: bool


class Resign(Struct, frozen=True):
    """The command that this node give up the role of master, so that another node takes it."""

    successor: str = ""  # the node that gets a head start, if any


class Stop(Struct, frozen=True):
    """The command to stop the node.

    With `leave`, it leaves the cluster. Otherwise it stays a member that is out of service
    ("away"). `has_failed` says that its application has failed, so that leaving counts as a crash.
    `is_expected_back` says that nobody has chosen to leave, so the stop may be part of a restart.
    """

    leave: bool
    has_failed: bool = False
    is_expected_back: bool = False


Input: TypeAlias = (
    StoreReplied
    | LockReplied
    | TimerFired
    | Persisted
    | PersistFailed
    | Switched
    | SwitchFailed
    | OperationsFinished
    | StillRunning
    | ContractedEarly
    | ContractionWaits
    | BroadcastReceived
    | MemberMessagesReceived
    | PacketReceived
    | HooksDone
    | HooksFailed
    | MasterJobExited
    | MasterJobEnded
    | DocumentsConverted
    | TurnStepEnded
    | TurnStepWaits
    | Probed
    | ChecksMeasured
    | ProgramChanged
    | ProcessSeen
    | Start
    | InstalledChanged
    | DetailsChanged
    | CallbacksChanged
    | WatchPeers
    | SetAway
    | Resign
    | Stop
)
