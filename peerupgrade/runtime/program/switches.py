"""Callbacks for a new operating version."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeAlias

from peerupgrade.core.model.versions import Version
from peerupgrade.runtime.program.calling import call, check_callback

OnActing: TypeAlias = Callable[[str, str | None], Awaitable[None] | None]


class SwitchCallbacks:
    """Callbacks in the order of their registration."""

    def __init__(self) -> None:
        self._on_acting: list[OnActing] = []

    @property
    def has_callbacks(self) -> bool:
        """True if the program wants to be told of a switch."""
        return bool(self._on_acting)

    def on_acting(self, callback: OnActing) -> None:
        """Register `callback(version, previous)`.

        Raises:
            ConfigError: it is not a function.
        """
        check_callback("on_acting", callback)
        self._on_acting.append(callback)

    async def run(self, version: Version, previous: Version | None) -> None:
        """Run all callbacks; the first error ends the run and is raised."""
        for callback in self._on_acting:
            await call(callback, str(version), str(previous) if previous else None)
