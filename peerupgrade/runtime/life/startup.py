"""Keeps the acting version from rising while an application is still starting up (R33).

A release that fails in its own startup must not raise the acting version, or the previous release
could not return. But an application may wait for the new version in its startup, and would then
wait for itself. So the startup counts as finished once the application waits for a version, or
keeps asking a closed gate. An application may also wait for its `on_acting` callback to announce
the new version. That cannot be detected, so with such a callback the startup ends after a time
limit.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from peerupgrade.core.messages.inputs import Input, ProgramChanged, ProgramState

_POLLS, _POLLING_S = 5, 5.0  # so many questions over so long a time are a loop
_CALLBACK_WAIT_S = 20.0


class Startup:
    """Tracks one startup of an application, during which the acting version must not rise.

    `feed` gives an input to the node, and `now_s` reads its clock.
    """

    def __init__(self, feed: Callable[[Input], None], now_s: Callable[[], float]) -> None:
        self._feed, self._now_s = feed, now_s
        self._polls, self._first_poll_s = 0, 0.0
        self.is_over = False

    def end(self) -> None:
        """Report that the application has started, so that the acting version may rise."""
        if not self.is_over:
            self.is_over = True
            self._feed(ProgramChanged(ProgramState.STARTED))

    def note_poll(self) -> None:
        """Count a call of `is_active` that returned False; after many, end the startup.

        An application that keeps asking is waiting for a new acting version. The version does not
        rise during the application's startup, so the wait would never end.
        """
        self._polls += 1
        if self._polls == 1:
            self._first_poll_s = self._now_s()
        if self._polls >= _POLLS and self._now_s() >= self._first_poll_s + _POLLING_S:
            self.end()

    async def limit(self, operates: Callable[[], Awaitable[None]]) -> None:
        """Wait until the node is admitted, then limit how long the application's startup may last.

        `operates` waits for the admission. A fixed time later, the startup counts as finished. The
        acting version does not rise during the startup. An application that waits in its startup
        for its `on_acting` callback to announce the new version cannot be detected, and would wait
        for ever without this limit.
        """
        await operates()
        await asyncio.sleep(_CALLBACK_WAIT_S)
        self.end()
