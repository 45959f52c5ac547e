"""A node's gate state: everything that its gates and guards need to know, as one value.

Forked processes are told this value, so that they answer exactly as their parent's node does.
"""

from __future__ import annotations

from math import inf

from msgspec import Struct

from peerupgrade.core.membership.knowledge import Membership, NodeState
from peerupgrade.core.membership.serving import is_returning, last_behaviour, serving_behaviour
from peerupgrade.core.model.versions import Behaviour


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
    """

    is_running: bool = False
    reason: str = "it was not started"
    acting: str | None = None
    last: Behaviour | None = None
    serving: Behaviour | None = None
    lapsed: Behaviour | None = None
    lease_until_s: float = inf
    returns_until_s: float = -inf

    def behaviour(self, now_s: float) -> Behaviour | None:
        """Return the behaviour of the program now; None if it may not serve."""
        # The clock decides whether the lease has ended, because its timer may be late (R6).
        return self.serving if now_s < self.lease_until_s else self.lapsed  # mutant: late timer

    def may_be_returning(self, now_s: float) -> bool:
        """Return True if the lease has just ended, and the store may admit the node again."""
        return self.is_running and (now_s >= self.lease_until_s or now_s < self.returns_until_s)

    def ended(self, reason: str) -> GateState:
        """Return the state after the node's end: gates keep their answers, and guards refuse."""
        return GateState(reason=reason, acting=self.acting, last=self.last)


NOT_STARTED = GateState()
STOPPING = "it is stopping"  # the reason during a graceful stop


def gate_state_of(membership: Membership) -> GateState:
    """Return the gate state of a running node."""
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
    )


def basis_of(membership: Membership) -> tuple[object, ...]:
    """Return the few values from which the gate state follows; () if it depends on more.

    Most inputs of an operating node change none of them, so the state need not be built again.
    """
    record, config, switch = membership.newest_record, membership.config, membership.switch
    if membership.state is not NodeState.OPERATING or config.ephemeral or record is None:
        return ()
    lease_s = config.lease_s and membership.lease.deadline_s
    return (switch.version, switch.last, record.acting, record.probation, lease_s, config)
