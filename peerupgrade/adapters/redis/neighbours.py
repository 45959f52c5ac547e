"""Lets the lasting connections to one address share what each of them learns about its server.

A failover by DNS, a proxy or a Kubernetes Service leaves open connections at the old primary, which
answers reads however outdated its data is. A connection that only reads would never notice that. So
all connections to an address are closed when one of them is told that its server is a replica, and
older ones are closed when a new one reaches another server process. Their users then connect again.
"""

from __future__ import annotations

import asyncio
import re
from functools import partial
from weakref import WeakKeyDictionary

from peerupgrade.adapters.redis.connection import StoreConnection
from peerupgrade.adapters.redis.errors import ReplyError

_PROCESS = re.compile(r"^run_id:(\w+)", re.MULTILINE)


class Neighbours:
    """The lasting connections of a node to one store."""

    def __init__(self) -> None:
        # The id of each one's server process, oldest connection first; empty while it is unknown.
        self._processes = WeakKeyDictionary[StoreConnection, str]()

    def add(self, connection: StoreConnection) -> None:
        """Keep a new connection in step with the others. No request waits for that."""
        self._processes[connection] = ""
        connection.on_demotion = self._demoted
        beside = self._beside(connection)
        for other in beside if len(beside) > 1 else ():
            if not self._processes[other]:
                other.begin(b"INFO", b"server").add_done_callback(partial(self._learn, other))

    def _beside(self, connection: StoreConnection) -> list[StoreConnection]:
        """Return the open connections to the same address, oldest first, including this one."""
        same = (other for other in self._processes if other.address == connection.address)
        return [other for other in same if not other.lost.done()]

    def _demoted(self, connection: StoreConnection, error: ReplyError) -> None:
        for other in self._beside(connection):
            if other is not connection:
                other.lose(error)

    def _learn(self, connection: StoreConnection, info: asyncio.Future[object]) -> None:
        found = None if info.exception() else _PROCESS.search(str(info.result()))
        if found is None:
            return  # some hosted servers hide their identity
        self._processes[connection] = found[1]
        known = [other for other in self._beside(connection) if self._processes[other]]
        for other in known:
            if self._processes[other] != self._processes[known[-1]]:
                other.lose(ConnectionResetError("its address now leads to another server"))
