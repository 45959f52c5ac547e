"""Tracks guarded operations (requests and jobs that keep one version), and caches gate answers.

An application pays for this code on every request. Nearly always the node is *steady*: it serves,
and nothing is about to change that. The node caches that fact in a `Steady` object, so a request or
a gate only has to look at that object. In every other state, they examine the node's full state,
which is slower but gives the same results.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from collections.abc import Set as AbstractSet
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from math import inf

from peerupgrade.adapters.clock import BoottimeClock
from peerupgrade.adapters.threads import running_loop
from peerupgrade.core.model.schemes import Scheme
from peerupgrade.core.model.versions import Behaviour, Version
from peerupgrade.runtime.program.gate_state import NOT_STARTED, GateState

_POLL_S = 0.05
_ANSWERS_MAX = 1000  # a program may ask about versions that its clients send


class Gates(dict[str, bool]):
    """Caches the results of `is_active` by version, while the node's behaviour stays the same.

    A closed gate with a migration is never cached, because its answer expires (R98). No timer could
    remove it in time: a process that was frozen may ask before its node has woken up. Such a gate
    raises `KeyError` once `may_stay_closed` says no.

    Attributes:
        expiring: The keys of the versions with a migration.
    """

    def __init__(
        self,
        behaviour: Behaviour,
        scheme: Scheme,
        expiring: AbstractSet[str] = frozenset(),
        may_stay_closed: Callable[[Version], bool] = lambda _version: True,
    ) -> None:
        self.behaviour = behaviour
        self.scheme = scheme
        self.expiring = expiring
        self._may_stay_closed = may_stay_closed
        self._closed: dict[str, Version] = {}

    def __missing__(self, version: str) -> bool:
        wanted = self._closed.get(version)
        if wanted is None:
            wanted = self.scheme.parse(version)
            is_active = self.behaviour.version >= wanted
            has_room = len(self) + len(self._closed) < _ANSWERS_MAX
            if is_active or wanted.key not in self.expiring:
                if has_room:
                    self[version] = is_active
                return is_active
            if has_room:
                self._closed[version] = wanted
        # The uncached path then raises the error that explains why.
        if not self._may_stay_closed(wanted):  # mutant: cached gate
            raise KeyError(version)
        return False


@dataclass(slots=True)
class Steady:
    """The state of a node that serves normally, cached so that requests can check it cheaply.

    Attributes:
        until_s: The end of the lease on the node's clock. No operation may begin afterwards.
    """

    gates: Gates
    until_s: float


@dataclass(slots=True, eq=False)
class Operation:
    """A request or job that keeps one version from its start to its end.

    Tasks that it has started may outlive it, and still refer to it.

    Attributes:
        guards: The object that tracks the running operations; None once this one has ended.
        gates: The cached answers of `is_active`; None if the node was not serving normally when the
            operation began.
        outer: The operation inside which this one began, or None.
        release: In a forked process, tells the parent that the operation has ended.
        lacks_answer: Whether a gate has had no answer in it, which a middleware turns into the
            status 503.
    """

    guards: Guards | None
    behaviour: Behaviour
    gates: Gates | None
    name: str
    began_s: float
    outer: Operation | None
    release: Callable[[], None] | None = None
    lacks_answer: bool = False


current_operation: ContextVar[Operation | None] = ContextVar("peerupgrade_operation", default=None)


class Guards:
    """Tracks running requests and jobs, so that a node can wait for those of an older version.

    A node tells the cluster that it has switched to a new version only after they have ended (rules
    R15 and R37).

    Attributes:
        steady: A cached summary of the node's state while it serves normally; otherwise None.
        gate_state: The state that the node has last published.
        now_s: Reads the node's clock.
    """

    def __init__(self) -> None:
        self.steady: Steady | None = None
        self.gate_state = NOT_STARTED
        self.now_s: Callable[[], float] = BoottimeClock.now_s
        self._operations: dict[Operation, None] = {}  # oldest first
        self._loop: asyncio.AbstractEventLoop | None = None
        self._have_children_finished: Callable[[Behaviour | None], bool] = lambda _keep: True
        self._changed = asyncio.Event()
        self._waiters = 0

    def attach(
        self, now_s: Callable[[], float], have_children_finished: Callable[[Behaviour | None], bool]
    ) -> None:
        """Connect the guards to a node that starts in the running event loop.

        `have_children_finished` answers `have_finished` for forked processes.
        """
        self.now_s, self._have_children_finished = now_s, have_children_finished
        self._loop = asyncio.get_running_loop()

    def follow(self, gate_state: GateState, scheme: Scheme) -> None:
        """Update the caches for the node's present gate state."""
        behaviour, steady = gate_state.serving, self.steady
        # Unless both are the same, the answers would change when the lease ends.
        is_lasting = behaviour == gate_state.last and gate_state.returns_until_s == -inf
        if behaviour is None or not is_lasting or not gate_state.is_running:
            self.steady = None
            return
        expiring, gates = gate_state.closed_until_s.keys(), steady.gates if steady else None
        is_same = gates is not None and (gates.behaviour, gates.expiring) == (behaviour, expiring)
        if steady and is_same and steady.gates.scheme is scheme:
            steady.until_s = gate_state.lease_until_s
        else:
            gates = Gates(behaviour, scheme, expiring, self._may_stay_closed)
            self.steady = Steady(gates, gate_state.lease_until_s)

    def _may_stay_closed(self, version: Version) -> bool:
        return self.gate_state.may_stay_closed(version, self.now_s())

    def gates(self) -> Gates | None:
        """Return the cached answers that apply to the caller, or None if there are none."""
        operation, steady = current_operation.get(), self.steady
        if operation is not None and operation.guards is self:
            return operation.gates
        return steady.gates if steady else None

    @property
    def current(self) -> Behaviour | None:
        """The version that the caller's request or job keeps; None outside of `Node.guard`."""
        operation = current_operation.get()
        return operation.behaviour if operation is not None and operation.guards is self else None

    def note_missing_answer(self) -> None:
        """Mark the caller's operation, and those around it, because a gate has no answer."""
        operation = current_operation.get()
        while operation is not None:
            operation.lacks_answer = True
            operation = operation.outer

    @property
    def count(self) -> int:
        """The number of requests and jobs that are running inside `Node.guard`."""
        return len(self._operations)

    def begin_if_steady(self, name: str) -> Operation | None:
        """The fast path of `begin`; None inside another operation, or if the node is not steady."""
        steady, outer, now_s = self.steady, current_operation.get(), self.now_s()
        if steady is None or now_s >= steady.until_s:
            return None
        if outer is not None and outer.guards is self:
            return None  # it must continue the behaviour of the outer operation
        operation = Operation(self, steady.gates.behaviour, steady.gates, name, now_s, outer)
        self._operations[operation] = None
        # The node's thread replaces `steady` before it looks for old operations. So either that
        # thread has seen this operation, or this thread sees the replacement.
        if self.steady is not steady:  # mutant: steady race
            self.end(operation)
            return None
        current_operation.set(operation)
        return operation

    def begin(
        self, behaviour: Behaviour, name: str, release: Callable[[], None] | None = None
    ) -> Operation:
        """Begin an operation, which keeps `behaviour` until it is passed to `end`."""
        steady = self.steady
        gates = steady.gates if steady and steady.gates.behaviour == behaviour else None
        operation = Operation(
            self, behaviour, gates, name, self.now_s(), current_operation.get(), release
        )
        self._operations[operation] = None
        current_operation.set(operation)
        return operation

    def end(self, operation: Operation) -> None:
        """Stop tracking a request or job, and wake the tasks that wait for it to end."""
        operation.guards = None
        del self._operations[operation]
        if operation.release is not None:
            operation.release()
        # An operation that has ended may stay the current one, because it then counts as none.
        if operation.outer is not None and operation.outer.guards is not None:
            # `reset` would fail if another task ends the operation.
            current_operation.set(operation.outer)
        operation.outer = None  # or operations that follow each other would form an endless chain
        if not self._waiters:
            return
        if self._loop is None or self._loop is running_loop():
            self._changed.set()
        else:
            with suppress(RuntimeError):  # the node has ended, and its loop, too
                self._loop.call_soon_threadsafe(self._changed.set)

    def have_finished(self, keep: Behaviour | None) -> bool:
        """Return True if no operation runs with a behaviour other than `keep`."""
        return self._have_children_finished(keep) and self._other_than(keep) is None

    def _other_than(self, keep: Behaviour | None) -> Operation | None:
        return next((one for one in tuple(self._operations) if one.behaviour != keep), None)

    async def wait_finished(self, keep: Behaviour | None) -> None:
        """Wait until no operation runs with a behaviour other than `keep`."""
        self._waiters += 1
        try:
            while not self.have_finished(keep):
                self._changed.clear()
                is_here = self._other_than(keep) is not None  # a child cannot wake this task
                with suppress(TimeoutError):
                    async with asyncio.timeout(None if is_here else _POLL_S):
                        await self._changed.wait()
        finally:
            self._waiters -= 1

    def oldest(
        self, keep: Behaviour | None, node: str, in_children: tuple[str, float] | None = None
    ) -> str:
        """Describe the oldest operation with a behaviour other than `keep`; "" if there is none.

        `in_children` has the name and the age of the oldest operation in the forked processes.
        """
        if (operation := self._other_than(keep)) is not None:
            age = _age(self.now_s() - operation.began_s)
            return (
                f"{operation.name or 'an operation'}, open for {age} on {node}, started at"
                f" {operation.behaviour.version}"
            )
        if self.have_finished(keep):
            return ""
        if in_children is None:
            return f"an operation in a child process of {node}"
        return f"{in_children[0]}, open for {_age(in_children[1])} on {node}"


def _age(age_s: float) -> str:
    minutes = round(age_s / 60)
    return f"{minutes} minutes" if minutes > 1 else f"{age_s:.0f} seconds"
