"""Removes the members of forked processes that have ended without leaving the cluster."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from peerupgrade.core.messages.replies import Failed
from peerupgrade.errors import PeerUpgradeError
from peerupgrade.runtime.driving.driver import Driver, Ports
from peerupgrade.runtime.forks.family import Children


class Reaper:
    """Leaves the cluster for the ended children of this process; see `forks/family.py`."""

    def __init__(self, children: Children, ports: Ports, driver: Driver) -> None:
        self._children, self._ports, self._driver = children, ports, driver
        self._reaping = asyncio.Lock()

    def look(self) -> None:
        """Begin to remove such members, if there are any."""
        # The member of a dead child would otherwise block the next raise.
        if not self._reaping.locked() and self._children.left_behind():  # mutant: reaper
            self._driver.spawn(self.reap())

    async def reap(self) -> None:
        """Remove them now. If the store fails, the rest are kept for the next call."""
        async with self._reaping:
            with suppress(PeerUpgradeError):
                for slot, request in self._children.left_behind().items():
                    if isinstance(await self._ports.store.call(request), Failed):
                        return
                    self._children.forget(slot)
