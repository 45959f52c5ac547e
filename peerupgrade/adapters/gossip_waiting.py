"""Lets a node start although another program has its port for gossip.

Gossip is only a second witness, so it must not keep the node's program down. Until the port is
free, the node has no gossip address, and no other node sends packets to that program.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

from peerupgrade.adapters.addresses import is_port_taken
from peerupgrade.adapters.gossip import GossipLink, Receive, gossip_link
from peerupgrade.adapters.ports import Traffic, Transport
from peerupgrade.adapters.redis.client import StoreClient
from peerupgrade.core.messages.packets import Packet
from peerupgrade.errors import ConfigError
from peerupgrade.settings import Settings

_log = logging.getLogger("peerupgrade")

RETRY_S = 2.0


@asynccontextmanager
async def gossip_transport(
    settings: Settings, store: StoreClient, state_dir: Path | None = None
) -> AsyncIterator[Transport | None]:
    """Yield what `gossip_link` does, or a `WaitingLink` if the port is taken."""
    async with AsyncExitStack() as stack:
        transport: Transport | None
        try:
            transport = await stack.enter_async_context(gossip_link(settings, store, state_dir))
        except ConfigError as error:
            if not is_port_taken(error):
                raise
            _log.warning(
                "%s: This node goes on without gossip, and will try again: %s", settings.name, error
            )
            transport = WaitingLink(settings, store, state_dir)
            stack.push_async_callback(transport.aclose)
        yield transport


class WaitingLink:
    """Stands in for a `GossipLink` whose port is taken. It implements `ports.Transport`."""

    def __init__(self, settings: Settings, store: StoreClient, state_dir: Path | None) -> None:
        self._settings, self._store, self._state_dir = settings, store, state_dir
        self._resources = AsyncExitStack()
        self._link: GossipLink | None = None
        self._receive: Receive | None = None

    @property
    def address(self) -> str:
        """`host:port` at which other nodes reach this one; "" until the port is free."""
        return self._link.address if self._link is not None else ""

    @property
    def traffic(self) -> Traffic:
        """The counters of packets that were sent, received and dropped."""
        return self._link.traffic if self._link is not None else Traffic()

    async def start(self, receive: Receive) -> None:
        """Note who gets the packets once the port is free."""
        self._receive = receive

    async def wait_open(self) -> GossipLink:
        """Try the port until it is free, and return the started link. Call `start` first."""
        while self._link is None:
            await asyncio.sleep(RETRY_S)
            with suppress(ConfigError):
                link = gossip_link(self._settings, self._store, self._state_dir)
                self._link = await self._resources.enter_async_context(link)
        assert self._receive is not None
        await self._link.start(self._receive)
        _log.info("%s: The port is free, so this node gossips now.", self._settings.name)
        return self._link

    def send(self, to: str, packet: Packet) -> None:
        """Send a packet, unless the port is still taken."""
        if self._link is not None:
            self._link.send(to, packet)

    async def aclose(self) -> None:
        """Stop sending and receiving."""
        await self._resources.aclose()
