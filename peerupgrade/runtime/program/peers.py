"""The other nodes of the cluster, for programs that talk to each other directly.

The store says who is a member, because by default gossip does not cross machines. Where a heartbeat
exists, it says how the member is, which also works while the store is down.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from peerupgrade.api.node_view import ClusterReport
from peerupgrade.core.gossip.view import GossipView
from peerupgrade.core.messages.packets import Condition, Heartbeat
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.names import sort_naturally


class Peer(Struct, frozen=True):
    """Another node of the cluster.

    Attributes:
        name: Its name.
        address: Its setting `address`, or else the URL of its HTTP interface; "" if it has neither.
        labels: Its labels. Use one to say where your program listens.
        zone: Its zone.
        installed, lowest_supported: Its release, and the oldest version that this supports.
        operating: The version that it behaves as; None while it does not serve.
        is_alive: False once it has stopped, or has been silent for some seconds.
    """

    name: str
    address: str
    labels: Mapping[str, str]
    zone: str
    installed: str
    lowest_supported: str
    operating: str | None
    is_alive: bool


def peers_of(own_name: str, report: ClusterReport, gossip: GossipView | None) -> tuple[Peer, ...]:
    """Return all nodes but this one and observers, in the order of their names."""
    members = report.snapshot.members if report.snapshot is not None else {}
    heard = {name: seen.heartbeat for name, seen in gossip.sightings.items()} if gossip else {}
    names = {*members, *(() if report.live else heard)} - {own_name}
    return tuple(
        _peer(report, members.get(name), heard.get(name))
        for name in sort_naturally(names)
        if name not in members or not members[name].observes
    )


def _peer(report: ClusterReport, member: Member | None, heartbeat: Heartbeat | None) -> Peer:
    if member is not None and (heartbeat is None or heartbeat.incarnation < member.incarnation):
        newest: Member | Heartbeat = member
        # An outage of the store says nothing about its members.
        has_lapsed = report.live and member.has_lease_ended(report.now_ms)
        is_alive = report.liveness.is_alive(member.id) and not has_lapsed
    else:
        assert heartbeat is not None
        newest, is_alive = heartbeat, heartbeat.condition in (Condition.ALIVE, Condition.SUSPECT)
    is_away = newest.membership is MembershipState.AWAY
    return Peer(
        name=newest.id,
        address=member.address if member is not None else "",
        labels={**(member.labels if member is not None else {}), **newest.labels},
        zone=newest.zone,
        installed=str(newest.installed),
        lowest_supported=str(newest.lowest),
        operating=None if is_away else str(newest.operating or "") or None,
        is_alive=is_alive and not is_away,
    )
