"""Members that watch keys of etcd, written with aetcd."""

from __future__ import annotations

from collections.abc import AsyncIterator

import aetcd

from benchmarks.peers.same_work import Members
from peerupgrade.loadtest.processes import run_worker


class EtcdMessenger:
    """See `same_work.Messenger`. Each sender has a key of its own."""

    def __init__(self, client: aetcd.Client) -> None:
        self._client = client

    async def send(self, topic: str, sender: str, text: str) -> None:
        """See `same_work.Messenger`."""
        await self._client.put(f"/bench/{topic}/{sender}".encode(), text.encode())

    async def listen(self, topic: str) -> AsyncIterator[str]:
        """See `same_work.Messenger`."""
        watch = await self._client.watch_prefix(f"/bench/{topic}/".encode())
        return (event.kv.value.decode() async for event in watch)


class EtcdMembers(Members):
    """Operations of the process."""

    @staticmethod
    async def connect(where: str) -> EtcdMessenger:
        """Connect to the server at a local port."""
        client = aetcd.Client(port=int(where), timeout=30)
        await client.connect()
        return EtcdMessenger(client)


if __name__ == "__main__":
    run_worker(EtcdMembers)
