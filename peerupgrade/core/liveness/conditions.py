"""The one condition of a member, which screens, plans and the rules of a rollout all ask for.

It combines what the store knows (`core/model/service.py`) with the verdict on the member's node.
The table is in `guide/architecture.md`.
"""

from __future__ import annotations

from enum import Enum

from peerupgrade.core.liveness.verdicts import ALL_ALIVE, Liveness, Verdict
from peerupgrade.core.model.member import Member, MembershipState, is_healthy
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.service import (
    fails_requests,
    has_operated,
    is_drained,
    is_draining,
    is_unconfirmed,
    is_unhealthy,
)


class MemberCondition(Enum):
    """The first of these that applies to a member. A value is a clause that follows its name."""

    DOWN = "is unreachable"
    SUSPECTED = "may be unreachable"
    AWAY = "is down"
    STANDBY = "is on standby"
    UNHEALTHY = "is unhealthy"
    DRAINED = "is drained"
    DRAINING = "is being drained"  # it serves until that step is complete
    STARTING = "is starting"  # it was admitted, and does not operate yet
    SWITCHING = "has not confirmed the acting version"
    UNPROVEN = "is not known to be healthy yet"
    FAILING = "fails most requests"
    SERVING = "serves"

    @property
    def is_missing(self) -> bool:
        """True if the member's node is silent, or its lease has ended."""
        return self in (MemberCondition.DOWN, MemberCondition.SUSPECTED)

    @property
    def counts_as_down(self) -> bool:
        """True if the member counts against the limit on members that are down at the same time."""
        return self not in (MemberCondition.FAILING, MemberCondition.SERVING)


def condition_of(
    record: ClusterRecord | None, member: Member, liveness: Liveness = ALL_ALIVE, now_ms: int = 0
) -> MemberCondition:
    """Return a member's condition. Without `liveness` and `now_ms`, that is the store's view."""
    verdict = liveness.of(member.id)
    is_away = member.membership is MembershipState.AWAY or verdict is Verdict.STOPPED
    is_behind = record is not None and is_unconfirmed(record, member)
    # The store keeps a member that is away beyond its lease, which then says nothing.
    has_lapsed = member.lease_until_ms > 0 and member.has_lease_ended(now_ms) and not is_away
    if verdict is Verdict.DOWN or has_lapsed:
        condition = MemberCondition.DOWN
    elif verdict is Verdict.SUSPECTED:
        condition = MemberCondition.SUSPECTED
    elif is_away:
        condition = MemberCondition.AWAY
    elif member.membership is MembershipState.STANDBY:
        condition = MemberCondition.STANDBY
    elif is_unhealthy(member):
        condition = MemberCondition.UNHEALTHY
    elif is_drained(member):
        condition = MemberCondition.DRAINING if is_draining(member) else MemberCondition.DRAINED
    elif is_behind:
        condition = MemberCondition.SWITCHING if has_operated(member) else MemberCondition.STARTING
    elif not is_healthy(member.health):
        condition = MemberCondition.UNPROVEN
    else:
        condition = MemberCondition.FAILING if fails_requests(member) else MemberCondition.SERVING
    return condition
