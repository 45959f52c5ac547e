"""A node's gate state: everything that its gates and guards need to know, as one value.

Forked processes are told this value, so that they answer exactly as their parent's node does.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from math import inf

from msgspec import Struct, field

from peerupgrade.core.membership.closed_gates import closed_until_s
from peerupgrade.core.membership.knowledge import Membership, NodeState
from peerupgrade.core.membership.serving import (
    UNKNOWN,
    is_returning,
    last_behaviour,
    serving_behaviour,
)
from peerupgrade.core.model.holders import holds_of
from peerupgrade.core.model.versions import Behaviour, Version


class GateState(Struct, frozen=True):
    """Whether a node's program may serve, and as which version. Times are on the node's clock.

    Attributes:
        is_running: Whether the node has started, and has neither failed nor begun to stop.
        reason: Why no operation may begin, if that is so.
        acting: The newest acting version that the node knows.
        last: The behaviour by which gates answer while the node does not serve.
        serving: The behaviour of new operations until the lease ends; None if none may begin.
        lapsed: The same after the lease has ended.
        lease_until_s: The end of the lease.
        returns_until_s: Until when operations should wait for the node to be admitted again.
        closed_until_s: Until when each gate with a migration may be called closed, by the key of
            its version (R98).
        is_lost: Whether the node has failed or died, so that no closed gate will ever open here.
    """

    is_running: bool = False
    reason: str = "it was not started"
    acting: str | None = None
    last: Behaviour | None = None
    serving: Behaviour | None = None
    lapsed: Behaviour | None = None
    lease_until_s: float = inf
    returns_until_s: float = -inf
    closed_until_s: Mapping[str, float] = field(default_factory=dict)
    is_lost: bool = False

    def behaviour(self, now_s: float) -> Behaviour | None:
        """Return the behaviour of the program now; None if it may not serve."""
        # The clock decides whether the lease has ended, because its timer may be late (R6).
        return self.serving if now_s < self.lease_until_s else self.lapsed  # mutant: late timer

    def may_be_returning(self, now_s: float) -> bool:
        """Return True if the lease has just ended, and the store may admit the node again."""
        return self.is_running and (now_s >= self.lease_until_s or now_s < self.returns_until_s)

    def may_stay_closed(self, version: Version, now_s: float) -> bool:
        """Return True if a gate that this node knows as closed can still be answered so."""
        return not self.is_lost and now_s < self.closed_until_s.get(version.key, inf)

    def lacks_answers(self, now_s: float) -> bool:
        """Return True if the program may serve, but a gate with a migration has no answer."""
        behaviour = self.behaviour(now_s)
        if behaviour is None or not self.closed_until_s:
            return False
        key, limits = behaviour.version.key, self.closed_until_s.items()
        return behaviour == UNKNOWN or any(one > key and now_s >= at_s for one, at_s in limits)

    def ended(self, reason: str, *, is_lost: bool) -> GateState:
        """Return the state after the node's end: guards refuse, and no migration waits for it."""
        expired = dict.fromkeys(self.closed_until_s, -inf)
        return GateState(
            reason=reason,
            acting=self.acting,
            last=self.last,
            closed_until_s=expired,
            is_lost=is_lost,
        )


NOT_STARTED = GateState()
STOPPING = "it is stopping"  # the reason during a graceful stop


def gate_state_of(membership: Membership, steps: Mapping[str, Iterable[Version]]) -> GateState:
    """Return the gate state of a running node, whose program has the hooks in `steps`."""
    record, lease = membership.newest_record, membership.lease
    has_lease = lease.duration_s and (membership.registered or membership.operating is not None)
    return GateState(
        is_running=True,
        reason=membership.reason or "its lease has expired",
        acting=str(record.acting) if record and record.acting else None,
        last=last_behaviour(membership),
        serving=serving_behaviour(membership, -inf),
        lapsed=serving_behaviour(membership, inf) if has_lease else None,
        lease_until_s=lease.deadline_s if has_lease else inf,
        returns_until_s=lease.returns_until_s if is_returning(membership, -inf) else -inf,
        closed_until_s={one.key: at_s for one, at_s in closed_until_s(membership, steps).items()},
    )


def basis_of(membership: Membership) -> tuple[object, ...]:
    """Return the few values from which the gate state follows; () if it depends on more.

    Most inputs of an operating node change none of them, so the state need not be built again.
    """
    record, config, switch = membership.newest_record, membership.config, membership.switch
    if membership.state is not NodeState.OPERATING or config.ephemeral or record is None:
        return ()
    lease_s = config.lease_s and membership.lease.deadline_s
    limits = (record.migration_notes, holds_of(record), record.is_settled, membership.registered)
    return (switch.version, switch.last, record.acting, record.probation, lease_s, config, limits)
