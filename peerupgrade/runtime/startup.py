"""The startup of an application under a framework, during which its node holds raises back (R33).

A release that fails in its own startup must not raise the acting version, or the previous release
could not return. But an application may wait for the new version in its startup, and would then
wait for itself. So waiting counts as the end of the startup, and so does polling a closed gate.
A wait for an `on_acting` callback cannot be seen, so there the startup ends after a while.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from peerupgrade.core.messages.inputs import Input, ProgramChanged, ProgramState

_POLLS, _POLLING_S = 5, 5.0  # so many questions over so long a time are a loop
_CALLBACK_WAIT_S = 20.0


class Startup:
    """One startup. `feed` gives an input to the node, and `now_s` reads its clock."""

    def __init__(self, feed: Callable[[Input], None], now_s: Callable[[], float]) -> None:
        self._feed, self._now_s = feed, now_s
        self._polls, self._first_poll_s = 0, 0.0
        self.is_over = False

    def end(self) -> None:
        """Let the node count for a raise from now on."""
        if not self.is_over:
            self.is_over = True
            self._feed(ProgramChanged(ProgramState.STARTED))

    def note_poll(self) -> None:
        """Note that the application has asked for its own version, which is not active yet."""
        self._polls += 1
        if self._polls == 1:
            self._first_poll_s = self._now_s()
        if self._polls >= _POLLS and self._now_s() >= self._first_poll_s + _POLLING_S:
            self.end()

    async def limit(self, operates: Callable[[], Awaitable[None]]) -> None:
        """End a startup that may be waiting for a callback; `operates` waits for the admission."""
        await operates()
        await asyncio.sleep(_CALLBACK_WAIT_S)
        self.end()
