"""A server, and nodes in this process, for benchmarks."""

from __future__ import annotations

import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from redis.asyncio import Redis

import peerupgrade
from peerupgrade.adapters.embedded.server import EmbeddedServer

Register = Callable[[peerupgrade.Node], object]


class Place:
    """A server, and a directory for the state of a node."""

    def __init__(self, url: str, directory: Path, *, partitions: int = 1) -> None:
        self.url = url
        self._partitions = partitions
        self.directory = directory

    @asynccontextmanager
    async def node(
        self, installed: str, register: Register, pace: str = "adaptive"
    ) -> AsyncIterator[peerupgrade.Node]:
        """Run a node that stays a member when it stops."""
        node = peerupgrade.Node(
            peerupgrade.Settings(
                name="bench",
                installed=installed,
                store=self.url,
                state_dir=str(self.directory / "state"),
                quarantine_s=0.0,
                on_stop="stay",
                partitions=self._partitions,
                conversion_pace=pace,
            )
        )
        register(node)
        async with node:
            yield node

    @asynccontextmanager
    async def bare(self) -> AsyncIterator[Redis]:
        """Make a client of redis-py, as applications do."""
        client = Redis.from_url(self.url)
        try:
            yield client
        finally:
            await client.aclose()


@asynccontextmanager
async def place() -> AsyncIterator[Place]:
    """Start a server with a temporary directory."""
    with tempfile.TemporaryDirectory(prefix="peerupgrade-bench-") as home:
        server = EmbeddedServer(Path(home) / "store")
        await server.start()
        try:
            yield Place(server.url, Path(home))
        finally:
            await server.stop()
