"""Decides what a node tells the others about itself by gossip, and when.

Theory of operation: every change of the node's heartbeat is news, except an ordinary switch of
versions. All nodes switch at the same moment, so that news would grow with the square of the
cluster. And it is not needed: a settled record says that every serving node has switched.

So the node compares its operating version with the one that the others show for it, and speaks only
if they differ. That happens if the raise does not settle, for example because the store is down, or
if it has settled without this node.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from peerupgrade.core.gossip.machine import Gossip
from peerupgrade.core.gossip.roster import as_implied, settled_version
from peerupgrade.core.membership.knowledge import Membership, NodeState
from peerupgrade.core.messages.effects import Effect
from peerupgrade.core.messages.packets import Heartbeat, fitting_labels
from peerupgrade.core.model.record import ClusterRecord

# How long the members normally need to confirm a raise, at most. The master hears from each.
_CONFIRMED_S, _CONFIRMED_PER_NODE_S = 0.5, 0.005


@dataclass(slots=True)
class OwnHeartbeat:
    """Keeps this node's heartbeat true.

    Attributes:
        withheld_until_s: Until when the news of a switch waits for the raise to settle; infinite
            if no news waits.
    """

    membership: Membership
    gossip: Gossip
    withheld_until_s: float = inf
    _told: tuple[object, ...] = ()  # all but the operating version, as the others were last told

    def is_in_raise(self, now: float) -> bool:
        """True from the announcement of a raise until it has settled, unless that takes long."""
        if now >= self._raise_began_s + _CONFIRMED_S:
            return False
        record = self.membership.newest_record
        return record is not None and (record.is_raising or not record.is_settled)

    def reconcile(self, now: float) -> list[Effect]:
        """Give gossip a new heartbeat, if the others would be wrong about this node otherwise."""
        own, me = self.membership, self.gossip.me
        self.withheld_until_s = inf
        if not own.registered:
            return self._reconcile_unregistered(now)
        state = (own.newest_incarnation, own.config, own.member_state, own.process.announced)
        operating, record = str(own.operating or ""), self.gossip.record
        if me is not None and state == self._told:
            if self._is_shown(operating, me, record):
                return []
            if operating and me.operating and now < (settled_by_s := self._settled_by_s()):
                self.withheld_until_s = settled_by_s
                return []
        self._told = state
        return self._tell(now, self.gossip.config.address, operating, record)

    def _reconcile_unregistered(self, now: float) -> list[Effect]:
        own, me = self.membership, self.gossip.me
        if own.state is NodeState.STOPPED:
            return self.gossip.leave(now)
        if me is None:
            return []
        # Its gates still answer, and the others must not assume that it has followed a raise.
        last, record = own.switch.last, own.newest_record
        operating = str(last.version) if me.operating and last is not None else me.operating
        # An ephemeral node serves on without the store, so its peers still need its announcements.
        if me.announced == own.process.announced and self._is_shown(operating, me, record):
            return []
        self._told = ()
        return self._tell(now, me.address, operating, record)

    def _is_shown(self, operating: str, me: Heartbeat, record: ClusterRecord | None) -> bool:
        """True if every node that knows `me` and the record shows this operating version."""
        return as_implied(me, record).operating == operating

    def _settled_by_s(self) -> float:
        """Return until when it is worth waiting for the record that makes a switch known."""
        roster, record = self.gossip.roster, self.gossip.record
        if record is None or record.is_settled:
            return -inf
        patience_s = _CONFIRMED_S + _CONFIRMED_PER_NODE_S * len(roster.present)
        return self._raise_began_s + patience_s

    @property
    def _raise_began_s(self) -> float:
        return max(self.membership.announcement.at_s, self.membership.switch.began_s)

    def _tell(
        self, now: float, address: str, operating: str, record: ClusterRecord | None
    ) -> list[Effect]:
        own, config = self.membership, self.membership.config
        lags = bool(operating) and settled_version(record) not in ("", operating)
        heartbeat = Heartbeat(
            config.id,
            own.newest_incarnation,
            0,
            str(config.installed),
            str(config.lowest),
            address,
            operating=operating,
            membership=own.member_state,
            zone=config.zone,
            labels=fitting_labels(config.labels),
            is_closed=own.process.is_closed,
            announced=own.process.announced,
            lags=lags,
        )
        return self.gossip.update_own(now, heartbeat)
