"""The store in memory as tests use it, with connections that they can cut."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from peerupgrade.adapters.memory import (
    MemoryBus,
    MemoryCluster,
    MemoryDisk,
    MemoryLockServer,
    MemoryStore,
    Receive,
    Server,
)
from peerupgrade.adapters.memory_store.state import StoreState
from peerupgrade.core.messages.broadcasts import (
    Broadcast,
    FloorAcknowledged,
    Subscribed,
)
from peerupgrade.core.messages.locks import LockReply, LockRequest
from peerupgrade.core.messages.replies import Failed, Reply
from peerupgrade.core.messages.requests import Request

__all__ = [
    "MemoryBus",
    "MemoryCluster",
    "MemoryConnection",
    "MemoryDisk",
    "MemoryLockServer",
    "MemoryStore",
    "Receive",
    "Server",
]


class MemoryConnection:
    """One node's connection to the in-memory store. A test can cut it, and restore it."""

    def __init__(self, cluster: MemoryCluster) -> None:
        self._cluster = cluster
        self._is_cut = False
        self._subscribers: set[Receive] = set()

    @property
    def down(self) -> bool:
        """True while the node cannot reach the store."""
        return self._is_cut or self._cluster.down

    @property
    def state(self) -> StoreState:
        """Contents of the store."""
        return self._cluster.state

    def cut(self) -> None:
        """Cut the node off from the store, so that all its requests and messages are lost."""
        self._is_cut = True

    def mend(self) -> None:
        """Restore the connection after `cut`, and tell the subscribers that it is back."""
        self._is_cut = False
        for receive in self._subscribers:
            asyncio.get_running_loop().call_soon(receive, Subscribed())

    def execute(self, request: Request) -> Reply:
        """Carry out one request to the store."""
        return Failed("the store is down") if self._is_cut else self._cluster.execute(request)

    def execute_lock(self, index: int, request: LockRequest) -> LockReply:
        """Acquire, extend or release the master's election lock on the server at `index`."""
        if self._is_cut:
            return LockReply(False, answered=False)
        return self._cluster.execute_lock(index, request)

    def acknowledge(self, message: FloorAcknowledged) -> None:
        """Give a member's acknowledgement of a floor to the store and the master."""
        if not self._is_cut:
            self._cluster.acknowledge(message)

    def subscribe(self, receive: Receive, *, members: bool) -> Callable[[], None]:
        """Subscribe to the store's broadcasts, and return a function that unsubscribes."""

        def receive_unless_cut(message: Broadcast) -> None:
            if not self._is_cut:
                receive(message)

        self._subscribers.add(receive_unless_cut)
        unsubscribe = self._cluster.subscribe(receive_unless_cut, members=members)

        def end() -> None:
            self._subscribers.discard(receive_unless_cut)
            unsubscribe()

        return end
