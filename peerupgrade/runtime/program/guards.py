"""Tracks guarded operations (requests and jobs that keep one version), and caches gate answers.

An application pays for this code on every request. Nearly always the node is *steady*: it serves,
and nothing is about to change that. The node caches that fact in a `Steady` object, so a request or
a gate only has to look at that object. In every other state, they examine the node's full state,
which is slower but gives the same results.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass

from peerupgrade.core.model.versions import Behaviour, Version
from peerupgrade.runtime.process_id import KNOWN_PROCESS_ID

_ANSWERS_MAX = 1000  # a program may ask about versions that its clients send


class Gates(dict[str, bool]):
    """A cache of the results of `is_active`, keyed by the version that was asked for.

    The cache is valid only while the node keeps behaving as the same version. Each result is
    computed on first use.
    """

    def __init__(self, behaviour: Behaviour, parse: Callable[[str], Version]) -> None:
        self.behaviour = behaviour
        self._parse = parse

    def __missing__(self, version: str) -> bool:
        is_active = self.behaviour.version >= self._parse(version)
        if len(self) < _ANSWERS_MAX:
            self[version] = is_active
        return is_active


@dataclass(slots=True)
class Steady:
    """The state of a node that serves normally, cached so that requests can check it cheaply.

    Attributes:
        process: The process in which the node runs. A forked process must not trust this state.
        until_s: When the node's membership expires unless it is renewed, on the node's clock. No
            request or job may begin afterwards.
        gates: The cached answers of `is_active`.
    """

    gates: Gates
    process: int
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
    """

    guards: Guards | None
    behaviour: Behaviour
    gates: Gates | None
    name: str
    began_s: float
    outer: Operation | None


_current: ContextVar[Operation | None] = ContextVar("peerupgrade_operation", default=None)
current_operation = _current.get


def running_loop() -> asyncio.AbstractEventLoop | None:
    """Return the event loop of this thread; None in synchronous code."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


class Guards:
    """Tracks running requests and jobs, so that a node can wait for those of an older version.

    A node tells the cluster that it has switched to a new version only after they have ended (rules
    R15 and R37).

    Args:
        loop: The node's event loop. Operations can also run in other threads.

    Attributes:
        steady: A cached summary of the node's state while it serves normally; otherwise None.
        now_s: Reads the node's clock.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop | None = None) -> None:
        self.steady: Steady | None = None
        self.now_s: Callable[[], float] = time.monotonic
        self._operations: dict[Operation, None] = {}  # oldest first
        self._loop = loop
        self._changed = asyncio.Event()
        self._waiters = 0

    @property
    def current(self) -> Behaviour | None:
        """The version that the caller's request or job keeps; None outside of `Node.guard`."""
        operation = current_operation()
        return operation.behaviour if operation is not None and operation.guards is self else None

    @property
    def count(self) -> int:
        """The number of requests and jobs that are running inside `Node.guard`."""
        return len(self._operations)

    def begin_if_steady(self, name: str) -> Operation | None:
        """Begin a request or job that keeps one version, on the fast path for a serving node.

        `name` is what operators see if it delays an upgrade. Return the object that tracks it, or
        None if the node is not serving normally, or if the caller is already inside such a request
        or job. With None, the caller must use the node's slower, general method.
        """
        steady, outer, now_s = self.steady, current_operation(), self.now_s()
        if steady is None or now_s >= steady.until_s or steady.process != KNOWN_PROCESS_ID[0]:
            return None
        if outer is not None and outer.guards is self:
            return None  # it must continue the behaviour of the outer operation
        operation = Operation(self, steady.gates.behaviour, steady.gates, name, now_s, outer)
        self._operations[operation] = None
        # The node's thread withdraws `steady` before it looks for old operations. So either that
        # thread has seen this operation, or this thread sees the withdrawal.
        if self.steady is not steady:
            self.end(operation)
            return None
        _current.set(operation)
        return operation

    def begin(self, behaviour: Behaviour, name: str) -> Operation:
        """Begin tracking a request or job that keeps the version in `behaviour` until it ends.

        `name` is what operators see if it delays an upgrade. Pass the result to `end` afterwards.
        """
        steady = self.steady
        gates = steady.gates if steady and steady.gates.behaviour == behaviour else None
        operation = Operation(self, behaviour, gates, name, self.now_s(), current_operation())
        self._operations[operation] = None
        _current.set(operation)
        return operation

    def end(self, operation: Operation) -> None:
        """Stop tracking a request or job, and wake the tasks that wait for it to end."""
        operation.guards = None
        del self._operations[operation]
        # An operation that has ended may stay the current one, because it then counts as none.
        if operation.outer is not None and operation.outer.guards is not None:
            _current.set(operation.outer)  # `reset` would fail if another task ends the operation
        operation.outer = None  # or operations that follow each other would form an endless chain
        if not self._waiters:
            return
        if self._loop is None or self._loop is running_loop():
            self._changed.set()
        else:
            with suppress(RuntimeError):  # the node has ended, and its loop, too
                self._loop.call_soon_threadsafe(self._changed.set)

    def are_drained(self, keep: Behaviour | None) -> bool:
        """Return True if all running requests and jobs use the version `keep`.

        If `keep` is None, return True only if none is running.
        """
        return all(operation.behaviour == keep for operation in tuple(self._operations))

    async def drained(self, keep: Behaviour | None) -> None:
        """Wait until all running requests and jobs use the version `keep`.

        If `keep` is None, wait until none is running.
        """
        self._waiters += 1
        try:
            while not self.are_drained(keep):
                self._changed.clear()
                await self._changed.wait()
        finally:
            self._waiters -= 1

    def oldest(self, keep: Behaviour | None, node: str) -> str:
        """Describe the oldest running request or job that uses a version other than `keep`.

        Return "" if there is none. If `keep` is None, all running requests and jobs count. `node`
        is the name of this node, which the description mentions.
        """
        for operation in tuple(self._operations):
            if operation.behaviour != keep:
                age_s = self.now_s() - operation.began_s
                minutes = round(age_s / 60)
                age = f"{minutes} minutes" if minutes > 1 else f"{age_s:.0f} seconds"
                return (
                    f"{operation.name or 'an operation'}, open for {age} on {node}, started at"
                    f" {operation.behaviour.version}"
                )
        return ""
