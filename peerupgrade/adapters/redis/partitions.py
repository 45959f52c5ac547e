"""A store whose shared data is split into partitions, for the servers of a Redis Cluster.

`core/data/partition_requests.py` breaks each request down into questions to single partitions. This
module sends those questions.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence

from peerupgrade.adapters.redis.keys import partition_names
from peerupgrade.adapters.redis.store import RedisStore
from peerupgrade.core.data.partition_requests import Question, concerns_partitions, dialogue
from peerupgrade.core.messages.replies import Failed, Reply, Stale
from peerupgrade.core.messages.requests import Fetch, ReadRecord, Request, Scan, TrackJobs, Write
from peerupgrade.core.model.partitions import Layout, Place

_AT_ONCE = 32  # the most partitions that one request asks at the same time
_BY_KEY = (Write, Fetch, Scan, TrackJobs)
# Writes are refused for a moment while the number of partitions changes, so that each document is
# written in one place only (R39).
_CLOSED_S, _CLOSED_POLL_S = 5.0, 0.005


class PartitionedStore:
    """A `ports.Store` that sends each request for shared data to the right partitions.

    `store` has the cluster record. `connect` makes a partition's store from the name in its keys.
    """

    def __init__(
        self, store: RedisStore, cluster: str, connect: Callable[[str], RedisStore]
    ) -> None:
        self._store, self._cluster, self._connect = store, cluster, connect
        self._partitions: dict[Place, RedisStore] = {}
        self._layouts: tuple[Layout, ...] = ()  # of the newest record
        self.learn, self.history, self.refusal = store.learn, store.history, store.refusal
        self.send_to_master = store.send_to_master
        self.read_notes, self.write_notes = store.read_notes, store.write_notes

    async def call(self, request: Request) -> Reply:
        """Send a request to the store or its partitions. A write waits while the layout changes."""
        if isinstance(request, _BY_KEY) and self._store.has_all_data:
            reply = await self._store.call(request)
            if reply != Stale("layout"):
                return reply
        elif not concerns_partitions(request):
            return await self._store.call(request)
        waits_until_s = time.monotonic() + _CLOSED_S
        while True:
            reply = await self._go_through(request)
            if reply != Stale("layout"):
                return reply
            if time.monotonic() >= waits_until_s:
                return Failed("the shared data gets other partitions, which takes unusually long")
            await asyncio.sleep(_CLOSED_POLL_S)
            await self._store.call(ReadRecord())

    async def _go_through(self, request: Request) -> Reply:
        record = self._store.newest
        if record is not None and record.layouts != self._layouts:
            self._layouts = record.layouts
            self._partitions = {  # other layouts no longer hold any documents
                place: store
                for place, store in self._partitions.items()
                if place.layout in record.layouts
            }
        # Each request has its own limit, so that others do not wait for a hung server.
        places = asyncio.Semaphore(_AT_ONCE)
        asking = dialogue(request, record)
        replies: Sequence[Reply] | None = None
        while True:
            try:
                questions = asking.send(replies)  # type: ignore[arg-type] # None starts it
            except StopIteration as end:
                reply: Reply = end.value
                return reply
            replies = await asyncio.gather(*(self._ask(question, places) for question in questions))

    async def _ask(self, question: Question, places: asyncio.Semaphore) -> Reply:
        if question.place is None:
            return await self._store.call(question.request)
        async with places:
            return await self._partition(question.place).call(question.request)

    def _partition(self, place: Place) -> RedisStore:
        if place not in self._partitions:
            name = partition_names(self._cluster, place.layout)[place.partition]
            self._partitions[place] = self._connect(name)
        return self._partitions[place]

    async def aclose(self) -> None:
        """Close the connections to the store. `Servers` closes those to the partitions."""
        await self._store.aclose()
