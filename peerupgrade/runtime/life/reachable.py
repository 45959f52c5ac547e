"""Starts a node so that operators can reach it over HTTP while it still waits for admission."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Protocol

from peerupgrade.tricks.stop_signals import until_stop_signal


class _Node(Protocol):
    """The methods of `Node` that start and stop it, declared here to avoid an import cycle."""

    async def start(self) -> None: ...
    async def serve(self) -> str: ...
    async def wait_operating(self) -> None: ...
    async def stop(self) -> None: ...


async def start_reachable(node: _Node, *, serves: bool = True) -> None:
    """Start a node, serve its HTTP interface, and only then wait until the cluster admits it.

    Because the HTTP interface is up first, operators can ask the node what it is waiting for. If
    the start fails or is cancelled, as by a stop signal, the node is stopped again.
    """
    async with AsyncExitStack() as on_failure:
        async with until_stop_signal():
            await node.start()
            on_failure.push_async_callback(node.stop)
            if serves:
                await node.serve()
            await node.wait_operating()
        on_failure.pop_all()


@asynccontextmanager
async def running_reachable(node: _Node) -> AsyncIterator[None]:
    """Run a node during an `async with` block, with its HTTP interface served from the start."""
    await start_reachable(node)
    try:
        yield
    finally:
        await node.stop()
