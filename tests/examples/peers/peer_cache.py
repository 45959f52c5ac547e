"""A cache whose nodes ask their peers."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import peerupgrade


class Cache:
    def __init__(self, node: peerupgrade.Node) -> None:
        self.node = node
        self.entries: dict[str, str] = {}

    async def put(self, key: str, value: str) -> None:
        self.entries[key] = value
        line = json.dumps([key, value]) if self.node.is_active("2.0") else f"{key}={value}"
        for peer in await self.node.peers():
            if peer.is_alive:
                reader, writer = await asyncio.open_connection(*peer.labels["cache"].split(":"))
                writer.write(f"{line}\n".encode())
                await reader.readexactly(2)
                writer.close()

    async def receive(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        line = (await reader.readline()).decode().rstrip("\n")
        key, value = json.loads(line) if line.startswith("[") else line.split("=", 1)
        self.entries[key] = value
        writer.write(b"ok")
        writer.close()


@asynccontextmanager
async def running(name: str, host: str, port: int) -> AsyncIterator[Cache]:
    settings = peerupgrade.Settings.from_env(
        name=name, cluster="cache", installed="2.0", labels={"cache": f"{host}:{port}"}
    )
    cache = Cache(peerupgrade.Node(settings))
    async with await asyncio.start_server(cache.receive, host, port):
        async with cache.node:  # the server listens for as long as others may know of the node
            yield cache
        await asyncio.sleep(1)
