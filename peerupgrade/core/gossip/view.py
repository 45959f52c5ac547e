"""A read-only view of which nodes are reachable, as one node has learned by gossip.

Operators see it. `core/liveness` decides whether a member is alive, and also asks the store.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from msgspec import Struct

from peerupgrade.core.gossip.detector import Contact
from peerupgrade.core.gossip.machine import Gossip
from peerupgrade.core.gossip.roster import as_implied
from peerupgrade.core.messages.packets import Condition, Heartbeat
from peerupgrade.core.model.record import ClusterRecord

_MOMENT_S = 10.0
_UNREACHABLE = (Condition.SUSPECT, Condition.FAILED)


class Sighting(Struct, frozen=True):
    """What this node knows about one node from gossip.

    Attributes:
        last_contact_s: The seconds since its last packet; None if there was no direct contact.
        rtt_s: Its average round-trip time; None if that was not measured.
    """

    heartbeat: Heartbeat
    last_contact_s: float | None = None
    rtt_s: float | None = None


class GossipView(Struct, frozen=True):
    """What the node `observer` knows by gossip, including itself once it has been admitted."""

    observer: str
    address: str
    sightings: Mapping[str, Sighting]
    not_alive: Mapping[str, Condition]

    def is_alive(self, node_id: str) -> bool:
        """True if a node answers pings, or was heard in the last seconds, as during a restart."""
        if node_id not in self.not_alive:
            return node_id in self.sightings
        last_contact_s = self.sightings[node_id].last_contact_s
        return last_contact_s is not None and last_contact_s < _MOMENT_S

    def unreachable_since_ms(self, node_id: str, now_ms: int) -> int:
        """Return when an unreachable node was last heard; 0 if it is reachable or never heard.

        The result is on the same clock as `now_ms`.
        """
        if self.not_alive.get(node_id) not in _UNREACHABLE:
            return 0
        last_contact_s = self.sightings[node_id].last_contact_s
        return 0 if last_contact_s is None else now_ms - round(last_contact_s * 1000)

    def evidence(self, node_id: str) -> str:
        """Describe for operators why a node seems unreachable; "" if it answers pings."""
        known = self.sightings.get(node_id)
        if node_id == self.observer or (known and known.heartbeat.condition is Condition.ALIVE):
            return ""
        if known is None:
            return f"{self.observer} does not know it by gossip"
        condition = known.heartbeat.condition
        by = known.heartbeat.reported_by
        silence = f"{self.observer} has never heard from it"
        if known.last_contact_s is not None:
            silence = f"{self.observer} has not heard from it for {known.last_contact_s:.0f} s"
        if condition is Condition.LEFT:
            return f"it has stopped, and {silence}"
        return silence if by in ("", self.observer) else f"{silence}, and {by} gets no answer"


def observe(observer: str, gossip: Gossip, now: float) -> GossipView:
    """Return a read-only view of which nodes answer pings, as the node `observer` sees it."""
    heartbeats, contacts = dict(gossip.roster.heartbeats), dict(gossip.detector.contacts)
    sightings = _Sightings(heartbeats, contacts, gossip.record, now)
    return GossipView(observer, gossip.config.address, sightings, gossip.roster.not_alive)


@dataclass(frozen=True, slots=True)
class _Sightings(Mapping[str, Sighting]):
    """Each known node's state and last contact, by name.

    Entries are computed on access, because metrics need only a few.
    """

    heartbeats: Mapping[str, Heartbeat]
    contacts: Mapping[str, Contact]
    record: ClusterRecord | None
    now: float

    def __getitem__(self, node_id: str) -> Sighting:
        heartbeat = as_implied(self.heartbeats[node_id], self.record)
        contact = self.contacts.get(node_id)
        if contact is None:
            return Sighting(heartbeat)
        return Sighting(heartbeat, max(0.0, self.now - contact.last_contact_s), contact.rtt_s)

    def __iter__(self) -> Iterator[str]:
        return iter(self.heartbeats)

    def __len__(self) -> int:
        return len(self.heartbeats)
