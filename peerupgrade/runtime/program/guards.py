"""Guarded operations in progress, by the behaviour that they use."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass

from peerupgrade.core.model.versions import Behaviour


@dataclass(slots=True, eq=False)
class _Operation:
    """A guarded operation; tasks that it has started may outlive it."""

    guards: Guards
    behaviour: Behaviour
    name: str
    began_s: float
    is_running: bool = True


_current: ContextVar[_Operation | None] = ContextVar("peerupgrade_operation", default=None)


def running_loop() -> asyncio.AbstractEventLoop | None:
    """Return the event loop of this thread; None in synchronous code."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


class Guards:
    """Counts guarded operations, and waits for the end of those with an old one (R15, R37).

    Args:
        loop: event loop of the node. Operations can also run in other threads.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop | None = None) -> None:
        self._operations: dict[_Operation, None] = {}  # oldest first
        self._loop = loop
        self._changed = asyncio.Event()

    @property
    def current(self) -> Behaviour | None:
        """Behaviour of the guarded operation that the caller is part of; None if there is none."""
        operation = _current.get()
        if operation is None or operation.guards is not self or not operation.is_running:
            return None
        return operation.behaviour

    @property
    def count(self) -> int:
        """Number of guarded operations in progress."""
        return len(self._operations)

    @contextmanager
    def running(self, behaviour: Behaviour, name: str = "") -> Iterator[None]:
        """Count one operation while the context lasts."""
        now_s = self._now_s()
        outer, operation = _current.get(), _Operation(self, behaviour, name, now_s)
        self._operations[operation] = None
        _current.set(operation)
        try:
            yield
        finally:
            operation.is_running = False
            del self._operations[operation]
            _current.set(outer)  # `reset` would fail if another task ends the operation
            if self._loop is None or self._loop is running_loop():
                self._changed.set()
            else:
                with suppress(RuntimeError):  # the node has ended, and its loop, too
                    self._loop.call_soon_threadsafe(self._changed.set)

    def _now_s(self) -> float:
        return time.monotonic() if self._loop is None else self._loop.time()

    def are_drained(self, keep: Behaviour | None) -> bool:
        """True if only operations with the behaviour `keep` are in progress."""
        return all(one.behaviour == keep for one in tuple(self._operations))

    async def drained(self, keep: Behaviour | None) -> None:
        """Wait until only operations with the behaviour `keep` are in progress."""
        while not self.are_drained(keep):
            self._changed.clear()
            await self._changed.wait()

    def oldest(self, keep: Behaviour | None, node: str) -> str:
        """Describe the first operation that does not have the behaviour `keep`; "" if all have.

        Args:
            keep: as for `drained`.
            node: its name.
        """
        for one in tuple(self._operations):
            if one.behaviour != keep:
                age_s = self._now_s() - one.began_s
                minutes = round(age_s / 60)
                age = f"{minutes} minutes" if minutes > 1 else f"{age_s:.0f} seconds"
                return (
                    f"{one.name or 'an operation'}, open for {age} on {node}, started at"
                    f" {one.behaviour.version}"
                )
        return ""
