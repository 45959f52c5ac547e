"""How news spreads: directly from its source, and then from node to node.

Theory of operation: the source of a change sends it to all nodes at once, in a large cluster
through relays that forward it to a part each. Some of these packets are lost. So every node also
forwards news a few times to random nodes. The cost per change and node is constant. Whatever is
still missing shows in the digests of the next pings.

The forwarding is the infection-style dissemination of SWIM, which also adds news to pings. SWIM has
no direct broadcast, and its number of copies grows with the size of the cluster.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from peerupgrade.core.model.record import ClusterRecord

COPIES = 9  # times that each node forwards a piece of news, unless the cluster is smaller
NEWS_MAX = 12  # heartbeats that fit into a datagram
DIRECT_MAX = 64  # nodes that the source contacts directly, without relays
_RELAYS = 8


@dataclass(slots=True)
class Queue:
    """The news that this node still has to forward by gossip, and how many more times.

    A newer state of a node replaces the older state.
    """

    _copies: dict[str, int] = field(default_factory=dict)  # id -> remaining transmissions
    _record: ClusterRecord | None = None
    _record_copies: int = 0

    def __bool__(self) -> bool:
        """True while there is news to forward."""
        return bool(self._copies) or self._record_copies > 0

    @property
    def has_record(self) -> bool:
        """True while a cluster record is among the news."""
        return self._record_copies > 0

    def add(self, node_id: str, others: int) -> None:
        """Queue a node's heartbeat to be sent `COPIES` times, or once for each of the `others`."""
        self._copies[node_id] = min(COPIES, others)

    def add_record(self, record: ClusterRecord) -> None:
        """Queue a cluster record for forwarding by gossip."""
        self._record, self._record_copies = record, COPIES

    def take(self, times: int) -> tuple[list[str], ClusterRecord | None]:
        """Take the least forwarded news for a packet that goes to `times` nodes.

        The result has the names of the heartbeats to include, and the cluster record or None.
        """
        first = sorted(self._copies, key=self._copies.__getitem__, reverse=True)[:NEWS_MAX]
        self.count_sent(first, times)
        record = self._record if self._record_copies > 0 else None
        self._record_copies -= times
        return first, record

    def count_sent(self, node_ids: Sequence[str], times: int = 1) -> None:
        """Count `times` more copies of these heartbeats, and drop those sent often enough."""
        for node_id in node_ids:
            left = self._copies.get(node_id, 0) - times
            if left > 0:
                self._copies[node_id] = left
            else:
                self._copies.pop(node_id, None)

    def next_heartbeats(self) -> list[str]:
        """Return the names of the least sent heartbeats that fit into a ping or its answer."""
        if len(self._copies) <= NEWS_MAX:
            return list(self._copies)
        return sorted(self._copies, key=self._copies.__getitem__, reverse=True)[:NEWS_MAX]


def relays(ids: Sequence[str]) -> list[tuple[str, str]]:
    """Split nodes into up to eight ranges, and return the first and last name of each.

    The first node of a range is its relay, which forwards a packet to the others.
    """
    if not ids:
        return []
    size, more = divmod(len(ids), _RELAYS)
    ranges, at = [], 0
    for number in range(min(_RELAYS, len(ids))):
        end = at + size + (number < more)
        ranges.append((ids[at], ids[end - 1]))
        at = end
    return ranges
