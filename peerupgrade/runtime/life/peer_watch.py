"""Reads and follows the peers of a started node, from any event loop."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

from msgspec.structs import replace

from peerupgrade.core.messages.inputs import WatchPeers
from peerupgrade.core.peers.peer import Peer
from peerupgrade.errors import UnavailableError
from peerupgrade.runtime.life.application_startup import ApplicationStartup
from peerupgrade.runtime.life.connected_node import ConnectedNode
from peerupgrade.runtime.program.peers import PeerUpdate, peer_update

_BURST_S = 0.01  # a start or a raise is several changes in a row, which make one update


async def read_peers(connected: ConnectedNode) -> tuple[Peer, ...]:
    """Return the peers, as `Node.peers` describes."""
    if _has_read(connected):
        await asyncio.sleep(0)  # a loop that polls the peers must let the node run
    else:
        await connected.inside(_first_read(connected))
    if (peers := _listed(connected)) is None:
        raise UnavailableError(
            "the peers are unknown, because the store does not answer", hint="try again later"
        )
    return _copied(peers)


async def watch_peers(
    connected: ConnectedNode, startup: ApplicationStartup
) -> AsyncIterator[PeerUpdate]:
    """Yield the peers whenever they have changed, until the node stops."""
    before: tuple[Peer, ...] | None = None
    try:
        while connected.loop.is_running():
            startup.peer_watchers.append(is_own := startup.is_caller)
            try:
                async with startup.stoppable(applies=is_own and startup.is_pending):
                    peers = await connected.inside(_changed(connected, before))
            finally:
                startup.peer_watchers.remove(is_own)
            if peers is None:
                return
            if peers != before:
                yield peer_update(_copied(before or ()), _copied(peers))
            before = peers
    except asyncio.CancelledError:
        task = asyncio.current_task()
        if task is None or task.cancelling():  # otherwise the node's own event loop has ended
            raise


async def _changed(
    connected: ConnectedNode, before: tuple[Peer, ...] | None
) -> tuple[Peer, ...] | None:
    """Wait for another list than `before`; return None if the node stops first."""

    def has_ended() -> bool:
        return connected.conditions.is_stopping or connected.driver.stopped.is_set()

    await _first_read(connected)
    await connected.waiters.until(lambda: _listed(connected) is not before or has_ended())
    if before is not None and not has_ended():
        await asyncio.sleep(_BURST_S)
    return None if has_ended() else _listed(connected)


async def _first_read(connected: ConnectedNode) -> None:
    if connected.core.peer_list is None:
        connected.driver.feed(WatchPeers())
    await connected.waiters.until(lambda: _has_read(connected) or connected.driver.stopped.is_set())


def _copied(peers: tuple[Peer, ...]) -> tuple[Peer, ...]:
    """Return peers whose labels a caller may change without changing the node's own list."""
    return tuple(replace(peer, labels=dict(peer.labels)) for peer in peers)


def _has_read(connected: ConnectedNode) -> bool:
    return connected.core.peer_list is not None and connected.core.peer_list.has_read


def _listed(connected: ConnectedNode) -> tuple[Peer, ...] | None:
    return connected.core.peer_list.peers if connected.core.peer_list is not None else None
