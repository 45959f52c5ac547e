"""Describes one peer, from its entry in the store and its heartbeat.

A node announces its labels, and whether its program accepts connections, both to the store and by
gossip. Either way can be slow or broken. So the node numbers these announcements, and the one with
the higher number counts.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from peerupgrade.core.messages.packets import Condition, Heartbeat, fitting_labels
from peerupgrade.core.model.member import Member, MembershipState


class Peer(Struct, frozen=True):
    """Another node of the cluster.

    Attributes:
        name: Its name.
        address: Its setting `address`, or else the URL of its HTTP interface; "" if it has neither.
        labels: A copy of its labels. Use one to say where your program listens.
        zone: Its zone.
        installed, lowest_supported: Its release, and the oldest version that this supports.
        operating: The version that it behaves as. It is None while the peer should not be called:
            during its startup and its shutdown, while it may not serve, and if it is not alive.
        is_alive: False if it has stopped, is out of service, or is down.
    """

    name: str
    address: str
    labels: Mapping[str, str]
    zone: str
    installed: str
    lowest_supported: str
    operating: str | None
    is_alive: bool


def peer_of(member: Member, heartbeat: Heartbeat | None, is_down: bool, is_current: bool) -> Peer:
    """Describe a member. `is_current` says that a change of its entry would reach this node."""
    if heartbeat is not None and _is_newer(heartbeat, member, is_current=is_current):
        return _peer(heartbeat, member, is_down=is_down or has_said_goodbye(heartbeat))
    return _peer(member, member, is_down=is_down)


def peer_by_gossip(heartbeat: Heartbeat) -> Peer:
    """Describe a node whose entry in the store could not be read."""
    return _peer(heartbeat, None, is_down=heartbeat.condition in (Condition.FAILED, Condition.LEFT))


def has_said_goodbye(heartbeat: Heartbeat) -> bool:
    """True if the node itself has gossiped that it stops."""
    return heartbeat.condition is Condition.LEFT and not heartbeat.reported_by


def _is_newer(heartbeat: Heartbeat, member: Member, *, is_current: bool) -> bool:
    if heartbeat.incarnation != member.incarnation:
        return heartbeat.incarnation > member.incarnation and not is_current
    if has_said_goodbye(heartbeat):
        return True
    if heartbeat.announced != member.process.announced:
        return heartbeat.announced > member.process.announced
    # Versions are not among the numbered announcements.
    return not is_current and heartbeat.condition is Condition.ALIVE and heartbeat.number > 0


def _peer(newest: Member | Heartbeat, member: Member | None, *, is_down: bool) -> Peer:
    labels, operating = dict(newest.labels), newest.operating
    if member is not None and newest is not member:
        gossiped = fitting_labels(member.labels)
        labels = {key: text for key, text in member.labels.items() if key not in gossiped} | labels
        operating = operating or (member.operating if member.ephemeral else None)
    is_closed = newest.process.is_closed if isinstance(newest, Member) else newest.is_closed
    is_alive = not is_down and newest.membership is not MembershipState.AWAY
    is_offered = is_alive and not is_closed
    return Peer(
        name=newest.id,
        address=member.address if member is not None else "",
        labels=labels,
        zone=newest.zone,
        installed=str(newest.installed),
        lowest_supported=str(newest.lowest),
        operating=str(operating) if operating and is_offered else None,
        is_alive=is_alive,
    )
