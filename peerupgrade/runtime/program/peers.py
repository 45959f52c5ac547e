"""What `Node.watch_peers` yields: the list of peers, and how it has changed."""

from __future__ import annotations

from peerupgrade.core.peers.peer import Peer


class PeerUpdate(tuple[Peer, ...]):  # noqa: SLOT001 - a tuple can have no slots for attributes
    """A tuple of all peers, which also tells what has changed since the previous update.

    The changes concern the peers that can be called, which are those that are `operating`.

    Attributes:
        joined: The peers that have begun to operate. In the first update, these are all that do.
        left: The peers that no longer operate, or are gone, as the previous update had them.
        changed: The peers that still operate, but differ, for example in a label.
    """

    joined: tuple[Peer, ...] = ()
    left: tuple[Peer, ...] = ()
    changed: tuple[Peer, ...] = ()


def peer_update(before: tuple[Peer, ...], peers: tuple[Peer, ...]) -> PeerUpdate:
    """Return `peers` with their differences from `before`."""
    old, new = ({peer.name: peer for peer in side if peer.operating} for side in (before, peers))
    update = PeerUpdate(peers)
    update.joined = tuple(peer for name, peer in new.items() if name not in old)
    update.left = tuple(peer for name, peer in old.items() if name not in new)
    update.changed = tuple(peer for name, peer in new.items() if old.get(name, peer) != peer)
    return update
