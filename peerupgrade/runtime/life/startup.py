"""Keeps the acting version from rising while an application is still starting up (R33).

A release that fails in its own startup must not raise the acting version. But an application may
wait for the new version in its startup, and would then wait for itself. The node knows of such a
wait only if it is one of its own methods. For any other, there is a time limit.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from peerupgrade.core.membership.session import Membership
from peerupgrade.core.messages.inputs import Input, ProgramChanged, ProgramState
from peerupgrade.runtime.driving.waiters import Waiters

_log = logging.getLogger("peerupgrade")

_LIMIT_S = 20.0


class Startup:
    """One startup of an application. `feed` gives an input to its node.

    Attributes:
        is_over: Whether the startup no longer holds the acting version back.
        has_succeeded: Whether the application has reported its success.
    """

    def __init__(self, feed: Callable[[Input], None]) -> None:
        self._feed = feed
        self.is_over = self.has_succeeded = False

    def end(self) -> None:
        """Let the acting version rise."""
        if not self.is_over:
            self.is_over = True
            self._feed(ProgramChanged(ProgramState.STARTED))

    async def limit(self, membership: Membership, waiters: Waiters) -> None:
        """End the startup if it lasts long while the cluster has not caught up with the release."""

        def could_be_waiting() -> bool:
            record = membership.record
            if membership.operating is None or record is None or record.data is None:
                return False
            return record.data < membership.config.installed

        await waiters.until(lambda: self.is_over or could_be_waiting())
        await asyncio.sleep(_LIMIT_S)
        if not self.is_over:
            _log.warning(
                "%s: The application has been starting for %.0f s. It may be waiting for version"
                " %s, so its startup no longer holds that version back. If it does wait, call"
                " node.startup_done() first.",
                *(membership.config.id, _LIMIT_S, membership.config.installed),
            )
            self.end()
