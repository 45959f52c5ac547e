"""Lets nodes without a keyring agree on their gossip key through the store.

Theory of operation: a node starts with a random key, so it never sends or accepts a plain packet,
even while the store is down. It offers its key to the store, and uses the key that the store
returns. Each server process keeps the first offer that it gets.

After a restart or a failover of the store, the running nodes offer the key that they share, so the
key stays. A copy of the store gets its first offer from a node of its own, so the two clusters have
different keys. If a new node is the first to reach a wiped store, its key wins. The others then
receive packets that they cannot decrypt, and ask the store again. At rest, no node asks.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress

from peerupgrade.adapters.redis.client import StoreClient
from peerupgrade.adapters.redis.connection import StoreConnection
from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.adapters.redis.receipts import RedisReceipts
from peerupgrade.adapters.redis.scripts import Script
from peerupgrade.adapters.wire.frames import Frames
from peerupgrade.adapters.wire.keyring import Key, Keyring
from peerupgrade.base.wording.secrecy import keep_secret
from peerupgrade.errors import PeerUpgradeError

_log = logging.getLogger(__name__)

_SCRIPT = Script("_clock", "_server", "_receipts", "gossip_key")
_LOOK_S = 0.5  # between two checks for a new connection
_PAUSE_S = 5.0  # after each request, so that strangers' packets cannot flood the store


class StoredKey:
    """Keeps the key of a node's `frames` equal to the cluster's key in the store."""

    def __init__(self, client: StoreClient, cluster: str, frames: Frames) -> None:
        self._client, self._keys, self._frames = client, Keys(cluster), frames
        # Another connection may lead to another server.
        self._agreed_on: StoreConnection | None = None
        self._doubted = asyncio.Event()
        self._has_warned = False
        self._use(Key.new())

    def doubt(self) -> None:
        """Ask the store again soon, because a packet had another key."""
        self._agreed_on = None
        self._doubted.set()

    async def follow(self) -> None:
        """Ask the store after each doubt and on each new connection, until cancelled."""
        while True:
            self._doubted.clear()
            # The node reconnects by itself, so a store that is down gets no further attempts.
            if self._client.open_connection not in (None, self._agreed_on):
                await self.agree()
                await asyncio.sleep(_PAUSE_S)
            with suppress(TimeoutError):
                async with asyncio.timeout(_LOOK_S):
                    await self._doubted.wait()

    async def agree(self) -> None:
        """Offer this node's key, and take that of the store. After a failure, keep the key."""
        names = self._keys.record, self._keys.gossip_key
        receipts = RedisReceipts(self._client.url)
        try:
            async with self._client.use("read the gossip key") as connection:
                (text,) = await receipts.run(
                    connection, _SCRIPT, names, self._key.to_text(), writes=False
                )
            key = Key.from_text(text)
        except PeerUpgradeError as error:
            if not self._has_warned:
                _log.warning("The gossip key %s is not available yet: %s", names[1], error)
            self._has_warned = True
            return
        self._agreed_on, self._has_warned = connection, False
        if key.id != self._key.id:
            _log.info("Gossip uses the key %s from the store.", key.name)
            self._use(key)

    def _use(self, key: Key) -> None:
        keep_secret(key.to_text())
        self._key, self._frames.keyring = key, Keyring((key,))
