"""Lets nodes without a keyring agree on their gossip key through the store.

Theory of operation: a node offers a random key to the store, and uses the key that the store
returns. Each server process keeps the first offer that it gets.

The node saves that key, and starts with it the next time, so that the others hear it even if the
store is down then. It never offers a saved key: nobody could replace a key otherwise, and a copy of
the cluster's machines would share it.

After a restart or a failover of the store, the running nodes offer the key that they share, so the
key stays. A copy of the store gets its first offer from a node of its own, so the two clusters have
different keys. If a new node is the first to reach a wiped store, its key wins. The others then
receive packets that they cannot decrypt, and ask the store again. At rest, no node asks.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from pathlib import Path

from peerupgrade.adapters.keyring_file import KeyringFile
from peerupgrade.adapters.redis.client import StoreClient
from peerupgrade.adapters.redis.connection import StoreConnection
from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.adapters.redis.receipts import RedisReceipts
from peerupgrade.adapters.redis.scripts import Script
from peerupgrade.adapters.threads import in_thread
from peerupgrade.adapters.wire.frames import Frames
from peerupgrade.adapters.wire.keyring import Key, Keyring
from peerupgrade.base.wording.secrecy import keep_secret
from peerupgrade.errors import ConfigError, PeerUpgradeError

_log = logging.getLogger(__name__)

_SCRIPT = Script("_clock", "_server", "_receipts", "gossip_key")
_FILE = "gossip.key"
_LOOK_S = 0.5  # between two checks for a new connection
_PAUSE_S = 5.0  # after each request, so that strangers' packets cannot flood the store


class StoredKey:
    """Keeps the key of a node's `frames` equal to the cluster's key in the store."""

    def __init__(
        self, client: StoreClient, cluster: str, frames: Frames, state_dir: Path | None
    ) -> None:
        self._client, self._keys, self._frames = client, Keys(cluster), frames
        # Another connection may lead to another server.
        self._agreed_on: StoreConnection | None = None
        self._doubted = asyncio.Event()
        self._has_warned = False
        self.has_asked = asyncio.Event()  # whether or not the store has answered
        self._offer = frames.keyring.sealing
        keep_secret(self._offer.to_text())
        self._file = KeyringFile(state_dir / _FILE) if state_dir is not None else None
        self._saved_id = b""
        if self._file is not None:
            with suppress(ConfigError):  # there is none before the first answer of the store
                frames.keyring = self._file.load()
                self._saved_id = frames.keyring.sealing.id

    def doubt(self) -> None:
        """Ask the store again soon, because a packet had another key."""
        self._agreed_on = None
        self._doubted.set()

    async def follow(self) -> None:
        """Ask the store now, after each doubt and on each new connection, until cancelled."""
        await self._agree()
        self.has_asked.set()
        while True:
            self._doubted.clear()
            # The node reconnects by itself, so a store that is down gets no further attempts.
            if self._client.open_connection not in (None, self._agreed_on):
                await self._agree()
                await asyncio.sleep(_PAUSE_S)
            with suppress(TimeoutError):
                async with asyncio.timeout(_LOOK_S):
                    await self._doubted.wait()

    async def _agree(self) -> None:
        """Offer this node's key, and take that of the store. After a failure, keep the key."""
        names = self._keys.record, self._keys.gossip_key
        receipts = RedisReceipts(self._client.url)
        try:
            async with self._client.use("read the gossip key") as connection:
                (text,) = await receipts.run(
                    connection, _SCRIPT, names, self._offer.to_text(), writes=False
                )
            key = Key.from_text(text)
        except PeerUpgradeError as error:
            if not self._has_warned:
                _log.warning("The gossip key %s is not available yet: %s", names[1], error)
            self._has_warned = True
            return
        self._agreed_on, self._has_warned = connection, False
        keep_secret(key.to_text())
        if key.id != self._frames.keyring.sealing.id:
            _log.info("Gossip uses the key %s from the store.", key.name)
        self._offer, self._frames.keyring = key, Keyring((key,))
        if self._file is not None and key.id != self._saved_id:
            with suppress(ConfigError):  # it only helps in an outage, and the disk may be full
                await in_thread(self._file.save, self._frames.keyring)
                self._saved_id = key.id
