"""Reads and follows the peers of a started node, from any event loop."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress

from peerupgrade.api.node_view import ClusterReport
from peerupgrade.errors import UnavailableError
from peerupgrade.runtime.life.connected_node import ConnectedNode
from peerupgrade.runtime.program.peers import Peer, peers_of


def _known(connected: ConnectedNode, report: ClusterReport) -> tuple[Peer, ...] | None:
    """Return the peers; None if neither the store nor gossip has told this node of any."""
    peers = peers_of(connected.core.config.id, report, connected.operations().gossip())
    return peers if peers or report.snapshot is not None else None


async def read_peers(connected: ConnectedNode) -> tuple[Peer, ...]:
    """Return the peers, as `Node.peers` describes. This runs in the node's event loop."""
    if (peers := _known(connected, await connected.operations().report())) is None:
        raise UnavailableError(
            "the peers are unknown, because the store does not answer", hint="try again later"
        )
    return peers


async def watch_peers(connected: ConnectedNode) -> AsyncIterator[tuple[Peer, ...]]:
    """Yield the peers whenever they have changed, until the node stops."""
    reports, peers = connected.operations().follow(), None

    async def changed(before: tuple[Peer, ...] | None) -> tuple[Peer, ...] | None:
        while not connected.conditions.is_stopping and connected.operations().live():
            now = _known(connected, await anext(reports))
            if now is not None and now != before:
                return now
        return None

    async def close() -> None:
        with suppress(RuntimeError):  # its cancellation is still under way, and will end it
            await reports.aclose()

    try:
        while (
            connected.loop.is_running()
            and (peers := await connected.inside(changed(peers))) is not None
        ):
            yield peers
    except asyncio.CancelledError:
        task = asyncio.current_task()
        if task is None or task.cancelling():  # otherwise the node's own event loop has ended
            raise
    finally:
        if connected.loop.is_running():
            closing = asyncio.run_coroutine_threadsafe(close(), connected.loop)
            await asyncio.wait([asyncio.wrap_future(closing)], timeout=1)
