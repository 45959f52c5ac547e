"""The `on_acting` callbacks, which run before a node begins to behave as another version."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from itertools import islice
from typing import TypeAlias

from peerupgrade.core.model.versions import Version
from peerupgrade.runtime.program.calling import call_step, check_callback

OnActing: TypeAlias = Callable[[str, str | None], Awaitable[None] | None]

# Inside a callback, the version that it was called for.
switching_to: ContextVar[Version | None] = ContextVar("peerupgrade_switch", default=None)


class SwitchCallbacks:
    """The callbacks that run before a node switches versions, in the order of registration."""

    def __init__(self) -> None:
        self._on_acting: list[OnActing] = []
        self.tell_program = False  # whether any callback is not that of an integration

    @property
    def has_callbacks(self) -> bool:
        """True if the program has registered a callback for changes of the version."""
        return bool(self._on_acting)

    def on_acting(self, callback: OnActing, *, is_internal: bool = False) -> None:
        """Register `callback(version, previous)` for each switch; see `check_callback`."""
        check_callback("on_acting", callback)
        self._on_acting.append(callback)
        self.tell_program |= not is_internal

    async def run(self, version: Version, previous: Version | None, skip: int = 0) -> int:
        """Run the callbacks after the first `skip`, and return how many there are in all.

        `previous` is the version that the node has behaved as so far, or None if there is none.
        The first error ends the run and is raised.
        """
        switching_to.set(version)  # each run has a task, and so a context, of its own
        for callback in islice(self._on_acting, skip, None):
            await call_step(callback, str(version), str(previous) if previous else None)
        return len(self._on_acting)
