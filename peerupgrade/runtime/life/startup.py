"""Keeps the acting version from rising while an application is still starting up (R33).

A release that fails in its own startup must not raise the acting version. But an application may
wait for the new version in its startup, and would then wait for itself. The node knows of such a
wait only if it is one of its own methods. For any other, there is a time limit. It does not
apply beside an older member: no such wait could end then, and a rollout would take the next node
down while this one does not serve yet.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress

from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.messages.inputs import Input, ProgramChanged, ProgramState
from peerupgrade.core.messages.replies import SnapshotRead
from peerupgrade.core.messages.requests import ReadSnapshot
from peerupgrade.core.model.snapshot import is_formed
from peerupgrade.core.raising.blockers import lowest_installed
from peerupgrade.errors import PeerUpgradeError
from peerupgrade.ports import Store
from peerupgrade.runtime.driving.waiters import Waiters

_log = logging.getLogger("peerupgrade")

_LIMIT_S = 20.0
_LOOK_S = 2.0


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

    async def limit(self, membership: Membership, waiters: Waiters, store: Store) -> None:
        """End a long startup as soon as it may be all that keeps the upgrade from going on."""
        await waiters.until(lambda: self.is_over or membership.operating is not None)
        await asyncio.sleep(_LIMIT_S)
        while not self.is_over:
            if await _is_upgrade_due(store):  # mutant: startup limit
                break
            await asyncio.sleep(_LOOK_S)
        if not self.is_over:
            _log.warning(
                "%s: The application has been starting for over %.0f s. It may be waiting for"
                " version %s, so its startup no longer holds that version back. If it does wait,"
                " call node.startup_done() first.",
                *(membership.config.id, _LIMIT_S, membership.config.installed),
            )
            self.end()


async def _is_upgrade_due(store: Store) -> bool:
    """Return True if all members have a release to which the cluster has not fully moved yet."""
    with suppress(PeerUpgradeError):
        reply = await store.call(ReadSnapshot())
        if isinstance(reply, SnapshotRead) and is_formed(snapshot := reply.snapshot):
            lowest = lowest_installed(snapshot)
            return lowest is not None and lowest > snapshot.record.data
    return False
