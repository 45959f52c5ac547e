"""A machine in the search of all event orders: its disk, its process, and its pending work."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from copy import copy
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from peerupgrade.core.messages import effects, inputs
from peerupgrade.core.messages.broadcasts import Broadcast, Subscribed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.node import NodeCore
from tests.sim.explorer.cloning import clone_core

SOON_S = 0.3  # a timer this near may fire although the clock stands still


class Move(NamedTuple):
    """An event that can happen next in a cluster, such as a delivery, a timer or a fault.

    The explorer tries every order of such events. `host` names the machine concerned. If several
    messages of the same kind are waiting there, `which` is the index of the one that is meant.
    """

    kind: str
    host: str
    which: int = 0
    timer: effects.Timer | None = None


@dataclass(slots=True)
class DeterministicRng:
    """A predictable stand-in for a node's random generator, so that a search is repeatable.

    Asked for a random delay, it returns the shortest one. Asked for random bits, it returns a
    unique number made from `host`, the number of the machine, and a counter.
    """

    host: int
    count: int = 0

    def uniform(self, a: float, b: float) -> float:
        """Return `a` instead of a random number between `a` and `b`."""
        return a

    def getrandbits(self, k: int, /) -> int:
        """Return a unique number instead of random bits; no simulated machine gets the same one."""
        self.count += 1
        return self.host << 32 | self.count


@dataclass(frozen=True, slots=True)
class PendingRequest:
    """A request on its way to the store. It arrives even if its sender dies."""

    pid: int
    call: effects.CallStore
    asked_s: float


@dataclass(slots=True)
class Host:
    """One machine of an explored cluster: its disk, its node, and the node's pending work.

    Attributes:
        pid: The sequence number of the machine's current or last node process.
        stalled: Whether the store's broadcasts to this machine are delayed.
        stopped: Whether the process ended gracefully.
        paused_at_call: The value of `called` when the node was paused. It is None again once the
            store has answered a later request.
        called: The number of the node's newest request to the store about its membership.
        asked, replies: The requests on their way to the store, and the answers on their way back.
        locking: The pending requests for the lock that elects the master.
        saving: The state that is being written to disk.
        switching: While the program's callbacks for a new version run, the number of the node's
            attempt to switch to that version; otherwise None.
        finishing: The same number while the node waits for operations that use the old version to
            finish; otherwise None.
        shown: A version on probation that unfinished operations may still use.
        record_messages, member_messages: The store's broadcasts on their way to this machine.
        flat: This machine's state as a list of values for hashing, cached until it changes.
        disk_lost: Whether the disk was erased, so that the node has forgotten its last version.
        watching: Whether the node subscribes to the broadcasts about members, as a master does.
    """

    name: str
    installed: Version
    lowest: Version
    rng: DeterministicRng
    disk: effects.PersistedState = field(default_factory=effects.PersistedState)
    disk_lost: bool = False
    node: NodeCore | None = None
    pid: int = 0
    paused: bool = False
    stalled: bool = False
    stopped: bool = False
    paused_at_call: int | None = None
    called: int = 0
    watching: bool = False
    asked: tuple[PendingRequest, ...] = ()
    replies: tuple[inputs.StoreReplied, ...] = ()
    locking: tuple[effects.CallLock, ...] = ()
    saving: effects.PersistedState | None = None
    switching: int | None = None
    finishing: int | None = None
    shown: Version | None = None
    record_messages: tuple[Broadcast, ...] = ()
    member_messages: tuple[Broadcast, ...] = ()
    timers: dict[effects.Timer, effects.SetTimer] = field(default_factory=dict)
    flat: Any = None

    def clone(self) -> Host:
        """Return a copy of this simulated machine that changes independently."""
        host = copy(self)
        host.flat = None
        host.timers = dict(self.timers)
        host.rng = copy(self.rng)
        if self.node is not None:
            host.node = clone_core(self.node, host.rng)
        return host

    @property
    def awake(self) -> bool:
        """True while the process runs and is not paused."""
        return self.node is not None and not self.paused

    def end_process(self) -> None:
        """End the machine's node process, and discard its pending replies, work and timers."""
        self.node, self.watching, self.paused, self.paused_at_call = None, False, False, None
        self.replies, self.record_messages, self.member_messages = (), (), ()
        self.saving = self.switching = self.finishing = self.shown = None
        self.timers.clear()

    def possible(self, clock_s: float) -> Iterator[Move]:
        """Yield the events that can happen next on this machine: deliveries, work and timers."""
        yield from numbered("reply", self.name, self.replies)
        if self.record_messages and not self.stalled:
            yield Move("received", self.name, 0)
        if self.member_messages and not self.stalled:
            yield Move("received", self.name, 1)
        for kind, work in (
            ("saved", self.saving),
            ("switched", self.switching),
            ("drained", self.finishing),
        ):
            if work is not None:
                yield Move(kind, self.name)
        for timer in self.timers.values():
            if timer.at_s <= clock_s + SOON_S:
                yield Move("timer", self.name, timer=timer.timer)

    def begin(self, work: effects.Effect) -> None:
        """Record work that the node has asked for, such as a disk write, as pending."""
        match work:
            case effects.CallLock():
                self.locking = (*self.locking, work)
            case effects.SetTimer(timer):
                self.timers[timer] = work
            case effects.WatchMembers(on):
                self.watching, self.member_messages = on, (Subscribed(),) if on else ()
            case effects.Persist(state):
                self.saving = state
            case effects.Switch(_, _, attempt):
                self.switching = attempt
            case effects.FinishOperations(behaviour, attempt):
                self.finishing, self.shown = attempt, behaviour.provisional or self.shown
            case _:
                raise AssertionError(f"no program here does that: {work}")

    def finish(self, kind: str) -> inputs.Input:
        """Complete a piece of pending work, and return the input that tells the node about it.

        `kind` is "saved" for a write to disk, "switched" for the callbacks of a new version, or
        "drained" for the operations that still used the old version.
        """
        match kind:
            case "saved":
                state, self.saving = self.saving, None
                assert state is not None
                self.disk = state
                return inputs.Persisted(state)
            case "switched":
                attempt, self.switching = self.switching, None
                assert attempt is not None
                return inputs.Switched(attempt)
            case "drained":
                attempt, self.finishing = self.finishing, None
                assert attempt is not None
                assert self.node is not None
                self.shown = self.node.membership.provisional
                return inputs.OperationsFinished(attempt)
            case _:
                raise ValueError(kind)


def numbered(kind: str, host: str, waiting: Sequence[object]) -> list[Move]:
    """Return one possible event of the given kind for each message in `waiting`."""
    return [Move(kind, host, index) for index in range(len(waiting))]
