"""Responses about members and gossip."""

from __future__ import annotations

from msgspec import field

from peerupgrade.api.structs.base import Freshness, Response
from peerupgrade.api.structs.status import Health


class Reachability(Response, frozen=True, kw_only=True):
    """Whether the answering node can reach another node directly, by gossip packets.

    Attributes:
        gossip_state: `alive`, `suspected`, `failed`, `left` or `unknown`; null if the answering
            node does not gossip.
        reported_by: The node that reported it as suspected of having failed, or as failed.
        last_contact_s: The seconds since its last packet; null if there was none.
        rtt_ms: The round-trip time; null if not measured.
        gossip_address: Where it receives gossip packets, as `host:port`.
    """

    gossip_state: str | None = None
    reported_by: str | None = None
    last_contact_s: float | None = None
    rtt_ms: float | None = None
    gossip_address: str | None = None


class Member(Reachability, frozen=True, kw_only=True):
    """A member of the cluster, as known from the store and from gossip.

    A null field is unknown.

    Attributes:
        registered: Whether the store lists it as a member.
        source: Where the versions come from: `store` or `gossip`.
        state: The worst known state: `failed`, `suspected`, `standby`, `away`, `unhealthy` (also
            if most of its requests fail) or `drained`; otherwise `serving`.
        membership: `serving`, `standby` (it may not serve yet) or `away` (it was stopped or is
            being upgraded).
        operating: The version that it behaves as.
        operating_revision: The number of the newest change to the cluster's state that the member
            has confirmed.
        callback_failure: Why it could not switch to the acting version, or empty.
        drained: Whether it has stopped taking new work.
        has_slot: Whether an upgrade or a script holds its slot.
        policy: What the member does while it cannot reach the store: `freeze` (keeps serving at its
            version), `suspend` (stops when its membership expires), or `serve` (is ephemeral, and
            serves with its last known version).
        release: The release of peerupgrade that it runs.
        loopback: An id that members have in common if they share a loopback interface.
        release_evidence: How it is known that its program runs the installed release: `embedded`
            (the node is inside the program), `asked` (by a version probe), `started` (the
            agent has seen it start), or `not checked`.
        lacks_restart: Whether it is an agent with an install step, but without a restart step.
        program: The command in which an ephemeral node is embedded, such as `gunicorn` or `celery
            worker`. It is empty for other nodes.
    """

    name: str = ""
    registered: bool | None = None
    source: str = ""
    master: bool = False
    state: str = ""
    state_since: str | None = None
    state_since_ms: int | None = None
    incarnation: int | None = None
    membership: str = ""
    installed: str = ""
    lowest_supported: str = ""
    operating: str | None = None
    operating_revision: int | None = None
    callback_failure: str | None = None
    health: Health | None = None
    drained: bool | None = None
    has_slot: bool = False
    policy: str | None = None
    lease_until: str | None = None
    lease_until_ms: int | None = None
    release: str | None = None
    address: str | None = None
    loopback: str | None = None
    zone: str = ""
    labels: dict[str, str] = field(default_factory=dict)
    joined_at: str | None = None
    joined_at_ms: int | None = None
    changed_at: str | None = None
    changed_at_ms: int | None = None
    release_evidence: str | None = None
    lacks_restart: bool = False
    program: str = ""


class ExcludedMember(Response, frozen=True, kw_only=True):
    """A member that was removed from the cluster.

    Each time that a node registers with the cluster, it gets a number, its `incarnation`. The
    registration with the number given here is never admitted again.

    Attributes:
        by_lease: Whether the master removed it because its lease had ended.
    """

    name: str = ""
    incarnation: int = 0
    by: str = ""
    reason: str = ""
    at: str | None = None
    at_ms: int | None = None
    by_lease: bool = False


class Slot(Response, frozen=True, kw_only=True):
    """The permission to take the node `name` down; `by` names the holder of the permission."""

    name: str = ""
    by: str = ""
    at: str | None = None
    at_ms: int | None = None


class Members(Freshness, frozen=True, kw_only=True):
    """All members, excluded members, and slots, sorted by name."""

    members: tuple[Member, ...] = ()
    excluded: tuple[ExcludedMember, ...] = ()
    slots: tuple[Slot, ...] = ()


class GossipNode(Reachability, frozen=True, kw_only=True):
    """A node's name, versions and state, as it announces them directly to other nodes (gossip)."""

    name: str = ""
    incarnation: int = 0
    membership: str = ""
    installed: str = ""
    lowest_supported: str = ""
    operating: str | None = None
    zone: str = ""
    labels: dict[str, str] = field(default_factory=dict)


class GossipZone(Response, frozen=True, kw_only=True):
    """The nodes of one zone, such as a data centre, as known from packets they send directly."""

    name: str = ""
    nodes: tuple[GossipNode, ...] = ()


class Traffic(Response, frozen=True, kw_only=True):
    """The counts of packets that a node has exchanged directly with other nodes since its start.

    Attributes:
        unsent: The packets that could not be sent, by reason.
        refused: The received packets that were refused, by reason.
    """

    sent: int | None = None
    sent_bytes: int | None = None
    received: int | None = None
    unsent: dict[str, int] | None = None
    refused: dict[str, int] | None = None


class Topology(Response, frozen=True, kw_only=True):
    """The nodes that the node `answered_by` knows from gossip, by zone."""

    answered_by: str = ""
    gossip_address: str = ""
    zones: tuple[GossipZone, ...] = ()
    traffic: Traffic = Traffic()
