"""Shares connections among the partitions of shared data that are on the same Redis server.

Theory of operation: there are many partitions, but only a few servers. A partition looks up which
server has its keys, and then uses the connections to that server. After an error that suggests that
the keys have moved, it looks the server up again.
"""

from __future__ import annotations

from binascii import crc32
from functools import partial

from peerupgrade.adapters.redis.client import Shared, StoreClient
from peerupgrade.adapters.redis.errors import CONNECTION_ERRORS, ReplyError, redis_errors
from peerupgrade.adapters.redis.link import RedisLink
from peerupgrade.adapters.redis.url import Address
from peerupgrade.errors import PeerUpgradeError

_LANES = 4  # for each purpose, so that a large reply does not delay all other requests


class Servers:
    """A node's pool of connections to the Redis servers over which the shared data is spread.

    Attributes:
        own: The node's permanent connection, which is the last resort if the store is one server.
    """

    def __init__(self) -> None:
        self._clients: dict[tuple[Address | None, float, int], StoreClient] = {}
        self._is_closed = False
        self.own: StoreClient | None = None

    async def client_of(self, link: RedisLink, *, timeout_s: float) -> StoreClient:
        """Return the pool's client for the Redis server that now holds the key `link.slot_key`.

        `timeout_s` is the client's limit for each reply.

        Raises:
            UnavailableError: No server can be used now.
            ConfigError: A setting is wrong, for example the password.
        """
        address = await self._find(link)
        key = (address, timeout_s, crc32(link.slot_key.encode()) % _LANES)
        if key not in self._clients:
            to_server = RedisLink(
                link.access, timeout_s=link.timeout_s, slot_key=link.slot_key, server=address
            )
            self._clients[key] = StoreClient(
                to_server,
                timeout_s=timeout_s,
                closes_idle=True,
                spares=partial(self._spares, address),
            )
            if self._is_closed:  # the pool was closed during the lookup
                await self._clients[key].aclose()
        return self._clients[key]

    def _spares(self, address: Address | None) -> list[StoreClient]:
        """Return the clients of a server, which can stand in for each other."""
        spares = [client for (server, *_), client in self._clients.items() if server == address]
        return [*spares, self.own] if address is None and self.own is not None else spares

    async def _find(self, link: RedisLink) -> Address | None:
        """Return the server that holds `link.slot_key`; None unless this is a Redis Cluster."""
        if link.url.kind != "cluster":
            return None
        for (address, *_), client in tuple(self._clients.items()):
            if address is not None and (connection := client.open_connection) is not None:
                try:  # a question on an open connection is cheaper than new ones to all nodes
                    return await link.ask_owner(connection, address)
                except CONNECTION_ERRORS:
                    continue
        with redis_errors(link.url, "connect"):
            return await link.find_primary()

    async def aclose(self) -> None:
        """Close all connections."""
        self._is_closed = True
        for client in tuple(self._clients.values()):
            await client.aclose()


class PartitionClient(StoreClient):
    """A Redis client for one part of the shared data, which is split across servers.

    It opens no connection of its own, but borrows one from the node's pool (`Servers`). The
    pool decides when connections are closed or shared, so those options of a client are ignored.
    """

    def __init__(
        self,
        servers: Servers,
        link: RedisLink,
        *,
        timeout_s: float,
        **_policy: object,
    ) -> None:
        super().__init__(link, timeout_s=timeout_s)
        self._servers = servers
        self._server: StoreClient | None = None

    async def begin(self, doing: str) -> Shared:
        """Return a connection to the server with this part of the data, looking it up if needed."""
        if self._server is None:
            self._server = await self._servers.client_of(self._link, timeout_s=self._timeout_s)
        try:
            return await self._server.begin(doing)
        except PeerUpgradeError:
            self._server = None
            raise

    async def end(self, shared: Shared, doing: str, error: BaseException | None) -> None:
        """Give back a connection, and forget its server if `error` suggests that the keys moved."""
        if isinstance(error, CONNECTION_ERRORS) and not (
            isinstance(error, ReplyError) and not error.may_be_elsewhere
        ):
            self._server = None
        await shared.client.end(shared, doing, error)
