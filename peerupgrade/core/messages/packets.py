"""Packets that nodes exchange by gossip.

Theory of operation: a `Heartbeat` is everything known about one node. Only the node itself creates
new ones, each with a higher `number`. Others may only change the condition of its latest one to
`suspect` or `failed`. So two heartbeats of one node can always be ordered, however they arrived,
and receiving one twice changes nothing.

A heartbeat's `number` does the job of the incarnation number in SWIM. Our `incarnation` is
something else: a number that the store assigns to each start of a node.

Every packet carries a `Digest`. Two nodes with equal digests know the same heartbeats and record.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import TypeAlias

import msgspec
from msgspec import Struct

from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import ClusterRecord

_LABEL_BYTES_MAX, _LABEL_OVERHEAD_BYTES = 1_000, 4


class Condition(StrEnum):
    """Whether a node is alive, suspected, failed or gone, as the nodes' mutual pings show."""

    ALIVE = "alive"
    SUSPECT = "suspect"  # did not answer, and can still refute the suspicion
    FAILED = "failed"  # did not refute the suspicion in time
    LEFT = "left"  # said goodbye, or was excluded


class Heartbeat(Struct, frozen=True):
    """The state of one node, as nodes pass it on to each other directly (gossip).

    Attributes:
        number: Grows each time the node publishes a new state.
        installed: The installed version as text, because gossip does not compare versions.
        lowest: The lowest supported version.
        address: The `host:port` at which it receives gossip.
        condition: Its reachability, as the sender of the packet sees it.
        operating: The version that it operates at; "" if it does not operate. A settled record
            can outdate this; see `roster.as_implied`.
        reported_by: The node that declared it suspect or failed; "" if the state comes from the
            node itself.
        zone, labels: Its configured zone, and as many of its labels as fit.
        is_closed, announced: The same as in its `ProcessReport`.
        lags: Whether it operates at another version than the settled record implies.
    """

    id: str
    incarnation: int
    number: int
    installed: str
    lowest: str
    address: str
    condition: Condition = Condition.ALIVE
    operating: str = ""
    membership: MembershipState = MembershipState.SERVING
    reported_by: str = ""
    zone: str = ""
    labels: Mapping[str, str] = msgspec.field(default_factory=dict)
    is_closed: bool = False
    announced: int = 0
    lags: bool = False


def fitting_labels(labels: Mapping[str, str]) -> Mapping[str, str]:
    """Return the labels of a node that fit into its gossip packets; the store has them all.

    A node's state must fit into one datagram, or the node could not tell others that it is alive.
    """
    fitting, spare = {}, _LABEL_BYTES_MAX
    for label, value in labels.items():
        size = len(f"{label}{value}".encode()) + _LABEL_OVERHEAD_BYTES
        if size <= spare:
            fitting[label], spare = value, spare - size
    return fitting


class Digest(Struct, frozen=True):
    """A summary of what the sender of a gossip packet knows, to detect differences.

    Nodes add it to every packet that they send directly to each other.

    Attributes:
        generation, revision, epoch: Identify the newest cluster record that it has applied; "" and
            0 if it has none.
        table: A 64-bit hash of the states of all nodes that it knows, independent of their order.
    """

    generation: str = ""
    revision: int = 0
    epoch: int = 0
    table: int = 0


class Ping(Struct, frozen=True):
    """Asks `target` to send an `Ack` to `address`. Any other node that receives it ignores it."""

    sender: str
    digest: Digest
    sequence: int
    target: str
    address: str
    news: tuple[Heartbeat, ...] = ()


class PingRequest(Struct, frozen=True):
    """Ask another node to ping `target`, and to forward the answer to `address`.

    A node sends this when its own ping got no answer, in case only its route to `target` is broken.
    This is the indirect probe of SWIM, its "ping-req".
    """

    sender: str
    digest: Digest
    sequence: int
    target: str
    target_address: str
    address: str
    news: tuple[Heartbeat, ...] = ()


class Ack(Struct, frozen=True):
    """The answer to a direct or indirect ping, which shows that `target` is alive."""

    sender: str
    digest: Digest
    sequence: int
    target: str
    news: tuple[Heartbeat, ...] = ()


class Update(Struct, frozen=True):
    """A gossip packet with news about nodes, and possibly a new cluster record.

    Attributes:
        record: The sender's newest record, if the receiver may not have it.
        relay_until: A node's name. The receiver forwards the packet to all nodes whose names follow
            its own, up to this name. With "", it does not forward the packet.
    """

    sender: str
    digest: Digest
    news: tuple[Heartbeat, ...] = ()
    record: ClusterRecord | None = None
    relay_until: str = ""


class Table(Struct, frozen=True):
    """A gossip packet with the cluster record and the states of all nodes that the sender knows.

    Unless `answer_to` is "", the receiver sends a packet of the same kind to that address.
    """

    sender: str
    digest: Digest
    heartbeats: tuple[Heartbeat, ...] = ()
    record: ClusterRecord | None = None
    answer_to: str = ""


Packet: TypeAlias = Ping | PingRequest | Ack | Update | Table
