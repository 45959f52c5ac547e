"""Reads and follows the peers of a started node, from any event loop."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress

from peerupgrade.api.node_view import ClusterReport
from peerupgrade.errors import UnavailableError
from peerupgrade.runtime.life.started import Started
from peerupgrade.runtime.program.peers import Peer, peers_of


def _known(started: Started, report: ClusterReport) -> tuple[Peer, ...] | None:
    """Return the peers; None if neither the store nor gossip has told this node of any."""
    peers = peers_of(started.core.config.id, report, started.operations().gossip())
    return peers if peers or report.snapshot is not None else None


async def read_peers(started: Started) -> tuple[Peer, ...]:
    """Return the peers, as `Node.peers` describes. This runs in the node's event loop."""
    if (peers := _known(started, await started.operations().report())) is None:
        raise UnavailableError(
            "the peers are unknown, because the store does not answer", hint="try again later"
        )
    return peers


async def watch_peers(started: Started) -> AsyncIterator[tuple[Peer, ...]]:
    """Yield the peers whenever they have changed, until the node stops."""
    reports, peers = started.operations().follow(), None

    async def changed(before: tuple[Peer, ...] | None) -> tuple[Peer, ...] | None:
        while not started.conditions.is_stopping and started.operations().live():
            now = _known(started, await anext(reports))
            if now is not None and now != before:
                return now
        return None

    async def close() -> None:
        with suppress(RuntimeError):  # its cancellation is still under way, and will end it
            await reports.aclose()

    try:
        while (
            started.loop.is_running()
            and (peers := await started.inside(changed(peers))) is not None
        ):
            yield peers
    except asyncio.CancelledError:
        task = asyncio.current_task()
        if task is None or task.cancelling():  # otherwise the node's own event loop has ended
            raise
    finally:
        if started.loop.is_running():
            closing = asyncio.run_coroutine_threadsafe(close(), started.loop)
            await asyncio.wait([asyncio.wrap_future(closing)], timeout=1)
