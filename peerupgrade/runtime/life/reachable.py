"""Starts a node so that operators can reach it over HTTP while it still waits for admission."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Protocol


class _Node(Protocol):
    """The methods of `Node` that start and stop it, declared here to avoid an import cycle."""

    async def start(self) -> None: ...
    async def serve(self) -> str: ...
    async def wait_operating(self) -> None: ...
    async def stop(self) -> None: ...


async def start_reachable(node: _Node) -> None:
    """Start a node, serve its HTTP interface, and only then wait until the cluster admits it.

    Because the HTTP interface is up first, operators can ask the node what it is waiting for. If
    the start fails or is cancelled, the node is stopped again.
    """
    await node.start()
    try:
        await node.serve()
        await node.wait_operating()
    except BaseException:
        await node.stop()
        raise


@asynccontextmanager
async def running_reachable(node: _Node) -> AsyncIterator[None]:
    """Run a node during an `async with` block, with its HTTP interface served from the start."""
    await start_reachable(node)
    try:
        yield
    finally:
        await node.stop()
