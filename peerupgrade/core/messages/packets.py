"""Packets that nodes exchange by gossip.

Theory of operation: a `Heartbeat` is everything known about one node. Only the node itself creates
new ones, each with a higher `number`. Others may only change the condition of its latest one to
`suspect` or `failed`. So two heartbeats of one node can always be ordered, however they arrived,
and receiving one twice changes nothing.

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
    """Reachability of a node."""

    ALIVE = "alive"
    SUSPECT = "suspect"  # did not answer, and can still refute the suspicion
    FAILED = "failed"  # did not refute the suspicion in time
    LEFT = "left"  # said goodbye, or was excluded


class Heartbeat(Struct, frozen=True):
    """State of one node.

    Attributes:
        id: the node's name.
        incarnation: assigned when the store admitted the node.
        number: grows with each heartbeat of the node.
        installed: installed version as text; gossip does not compare versions.
        lowest: lowest supported version.
        address: `host:port` of its gossip.
        condition: as the sender of the packet sees it.
        operating: the version it operates at; "": it does not operate.
        membership: its membership state.
        reported_by: the node that suspected or failed it; "" for the node's own heartbeats.
        zone, labels: from its configuration; see `fitting_labels`.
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


def fitting_labels(labels: Mapping[str, str]) -> Mapping[str, str]:
    """Return the labels that a heartbeat has room for; the store has all of them.

    A heartbeat must fit into a datagram, or its node could not refute a suspicion.
    """
    fitting, spare = {}, _LABEL_BYTES_MAX
    for label, value in labels.items():
        size = len(f"{label}{value}".encode()) + _LABEL_OVERHEAD_BYTES
        if size <= spare:
            fitting[label], spare = value, spare - size
    return fitting


class Digest(Struct, frozen=True):
    """Summary of what the sender knows.

    Attributes:
        generation, revision, epoch: of the newest record that it has applied; "" and 0 without one.
        table: 64-bit hash of all heartbeats, independent of their order.
    """

    generation: str = ""
    revision: int = 0
    epoch: int = 0
    table: int = 0


class Ping(Struct, frozen=True):
    """Ask for an `Ack`.

    Attributes:
        target: the node that should answer; any other node at this address ignores the ping.
        address: where to send the answer.
    """

    sender: str
    digest: Digest
    sequence: int
    target: str
    address: str
    news: tuple[Heartbeat, ...] = ()


class PingRequest(Struct, frozen=True):
    """Ask another node to ping `target`, and to forward the answer to `address`."""

    sender: str
    digest: Digest
    sequence: int
    target: str
    target_address: str
    address: str
    news: tuple[Heartbeat, ...] = ()


class Ack(Struct, frozen=True):
    """Answer to `Ping` and `PingRequest`: `target` is alive."""

    sender: str
    digest: Digest
    sequence: int
    target: str
    news: tuple[Heartbeat, ...] = ()


class Update(Struct, frozen=True):
    """News about nodes, and possibly a new record.

    Attributes:
        record: the sender's newest record, if the receiver may not have it.
        relay_until: forward the packet to all nodes after yourself up to this one; "": do not
            forward.
    """

    sender: str
    digest: Digest
    news: tuple[Heartbeat, ...] = ()
    record: ClusterRecord | None = None
    relay_until: str = ""


class Table(Struct, frozen=True):
    """Everything the sender knows; `answer_to`: where to send a table in return, "" for none."""

    sender: str
    digest: Digest
    heartbeats: tuple[Heartbeat, ...] = ()
    record: ClusterRecord | None = None
    answer_to: str = ""


Packet: TypeAlias = Ping | PingRequest | Ack | Update | Table
