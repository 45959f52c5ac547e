"""Collects what one node has noticed itself, as evidence of which members are alive."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from peerupgrade.core.gossip.roster import Roster
from peerupgrade.core.liveness.verdicts import (
    ANSWER_MS,
    Evidence,
)
from peerupgrade.core.membership.knowledge import Membership, NodeState
from peerupgrade.core.messages.packets import Condition


@dataclass(slots=True)
class Witness:
    """Remembers when this node's gossip lost other nodes, and when the store last failed it.

    Times are on the node's own clock. The roster stays empty if the node does not gossip.
    """

    roster: Roster = field(default_factory=Roster)
    _not_alive: Mapping[str, Condition] = field(default_factory=dict)
    _lost_at_s: Mapping[str, float] = field(default_factory=dict)
    _store_failed_s: float | None = None

    def follow_gossip(self, now: float) -> bool:
        """Note which nodes gossip misses now; return True if it has changed its mind about any."""
        if self.roster.not_alive is self._not_alive:
            return False
        before, self._not_alive = self._not_alive, self.roster.not_alive
        self._lost_at_s = {
            name: self._lost_at_s.get(name, now)
            for name, condition in self._not_alive.items()
            if condition is not Condition.LEFT
        }
        return before != self._not_alive

    def follow_store(self, now: float, membership: Membership) -> None:
        """Note it if this node cannot check in itself, because others may have the same trouble.

        That covers an outage, a store that refuses writes, and machines that were all frozen. A
        node that has just started knows nothing about the time before.
        """
        config, view = membership.config, membership.view
        is_late = now > membership.checked_in_s + config.check_in_s + ANSWER_MS / 1000
        is_late = is_late and (membership.registered or membership.state is NodeState.STARTING)
        has_changed = view is not None and not view.takes_check_ins
        has_failed = membership.store_failed_s is not None or has_changed
        if has_failed or (is_late and config.joins and config.check_in_s):
            self.store_failed(now)

    def store_failed(self, now: float) -> None:
        """Note that the store may not have recorded check-ins until now."""
        self._store_failed_s = now

    def evidence(self, now: float, now_ms: int) -> Evidence:
        """Return what this node knows. `now_ms` is the same moment on the store's clock."""

        def store_ms(at_s: float) -> int:
            return now_ms - round((now - at_s) * 1000)

        failed_s = self._store_failed_s
        return Evidence(
            answering=_Answering(self.roster),
            lost_at_ms={name: store_ms(at_s) for name, at_s in self._lost_at_s.items()},
            failed={name for name, known in self._not_alive.items() if known is Condition.FAILED},
            store_since_ms=0 if failed_s is None else store_ms(failed_s),
        )


@dataclass(frozen=True, slots=True)
class _Answering:
    """The nodes that answer gossip. It is a view, because a roster can have thousands."""

    roster: Roster

    def __contains__(self, name: object) -> bool:
        known = self.roster.heartbeats.get(str(name))
        # The master makes up a heartbeat with the number 0 for a member that nobody has heard.
        return known is not None and known.condition is Condition.ALIVE and known.number > 0
