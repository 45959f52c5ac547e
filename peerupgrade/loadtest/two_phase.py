"""A minimal two-phase switch of version, with which a load test compares its nodes.

Theory of operation: each of the minimal ("bare") nodes has only a Redis connection and a file. When
the last node reports its upgrade, a coordinator publishes the coming version, which every node
acknowledges. The coordinator then publishes the switch, which every node writes to its file and
confirms. A script in Redis counts the replies, and tells the coordinator only when all are there.
"""

from __future__ import annotations

import asyncio
import os
import time
from pathlib import Path

from peerupgrade.adapters.redis.connection import Arg, StoreConnection
from peerupgrade.adapters.redis.errors import redis_errors
from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.adapters.redis.link import RedisLink
from peerupgrade.adapters.redis.url import parse_store_url

_TIMEOUT_S = 30.0
_PREPARE, _SWITCH = "prepare".ljust(700), "switch".ljust(700)  # about as long as a cluster record
_DONE = b"done"
_COUNT = b"""
if redis.call('INCR', KEYS[1]) == tonumber(ARGV[1]) then
  redis.call('DEL', KEYS[1])
  redis.call('PUBLISH', ARGV[2], 'done')
end
"""


class _BareNode:
    """A minimal stand-in for a node, which shows how fast a switch of version could be at best.

    It only acknowledges the announcement of a switch, writes the order to switch to a file, and
    confirms it. `switched_s` is the monotonic time at which it last switched.
    """

    def __init__(self, connection: StoreConnection, reply: tuple[Arg, ...], file: Path) -> None:
        self.connection, self._reply = connection, reply
        self.file = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_DSYNC, 0o600)
        os.write(self.file, _SWITCH.encode())  # later writes need not change the size of the file
        self.switched_s = 0.0

    def follow(self, message: str) -> None:
        """Acknowledge a broadcast. The order to switch is first written to a file, and timed."""
        if message == _SWITCH:
            os.pwrite(self.file, message.encode(), 0)
            self.switched_s = time.monotonic()
        self.connection.post(*self._reply)


class BareNodes:
    """The `_BareNode`s of one process. `nodes` is their number in all processes together."""

    def __init__(self, store: str, cluster: str, nodes: int) -> None:
        keys = Keys(cluster)
        self._link = RedisLink(parse_store_url(store), timeout_s=_TIMEOUT_S, slot_key=keys.record)
        self._key, self._channel = keys.probe, f"{keys.record_channel}-bare"
        self._coordinating = f"{self._channel}-coordinator"
        self._nodes = nodes
        self._made: list[_BareNode] = []
        self._coordinator: StoreConnection | None = None
        self._counted: asyncio.Queue[str] = asyncio.Queue()  # one message when all have replied

    async def start(self, count: int, home: Path) -> None:
        """Create `count` minimal nodes with files in `home`, and subscribe them to the store."""
        home.mkdir(parents=True, exist_ok=True)  # noqa: ASYNC240 - before anything is measured
        with redis_errors(self._link.url, "start the bare nodes"):
            client = await self._link.connect()
            sha = await client.ask("SCRIPT", "LOAD", _COUNT)
            await client.aclose()
            reply = ("EVALSHA", sha, 1, self._key, self._nodes, self._coordinating)
            for number in range(count):
                node = _BareNode(await self._link.connect(), reply, home / str(number))
                self._made.append(node)
                await node.connection.subscribe([self._channel], node.follow)

    async def raise_all(self) -> float:
        """Announce, order and await one switch; return the monotonic time of its start."""
        if self._coordinator is None:
            self._coordinator = await self._link.connect()
            await self._coordinator.subscribe([self._coordinating], self._counted.put_nowait)
        coordinator = self._coordinator
        began_s = time.monotonic()
        with redis_errors(self._link.url, "switch the bare nodes"):
            async with asyncio.timeout(_TIMEOUT_S):
                # This message stands for the last node's report of its upgrade.
                await self._made[0].connection.ask("PUBLISH", self._coordinating, _DONE)
                for message in (_PREPARE, _SWITCH):
                    await self._counted.get()
                    coordinator.begin(b"PUBLISH", self._channel, message)
                await self._counted.get()
        return began_s

    def switched_s(self) -> list[float]:
        """Return the monotonic time at which each minimal node last switched its version."""
        return [node.switched_s for node in self._made]

    async def aclose(self) -> None:
        """Close the Redis connections and the files of this process's minimal comparison nodes."""
        connections = [self._coordinator, *(node.connection for node in self._made)]
        await asyncio.gather(*(connection.aclose() for connection in connections if connection))
        for node in self._made:
            os.close(node.file)
