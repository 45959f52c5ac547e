"""Permissions for operators' scripts to take a member down, within a limit shared with rollouts.

Such a permission is a slot, and the limit on members that are down is the budget (R29). In one
atomic step, the store counts the slots and the members that have not confirmed the acting version.
But it does not know which members are unreachable, and a program's health can change at any time
anyway. So those members are counted here, and subtracted from the budget that is sent to the store.
"""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.core.liveness.conditions import MemberCondition, condition_of
from peerupgrade.core.liveness.verdicts import ALL_ALIVE, Liveness, Verdict
from peerupgrade.core.messages.requests import TakeSlot
from peerupgrade.core.model.names import join_names, sort_naturally
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.service import is_broken
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.ways import Refusal, fix, wait
from peerupgrade.core.rollout.budget import members_down_in_store


def with_budget_left(
    snapshot: Snapshot, request: TakeSlot, liveness: Liveness = ALL_ALIVE
) -> TakeSlot:
    """Reduce the budget in a script's request for a slot; raise `RefusedError` if none is left.

    The store enforces the budget, but does not count unreachable or unhealthy members as down.
    """
    record, member = snapshot.record, snapshot.members.get(request.id)
    if record is None or member is None or request.id in snapshot.slots:
        return request  # the store decides these cases by itself
    is_out = condition_of(record, member) in (MemberCondition.AWAY, MemberCondition.STANDBY)
    if is_out or is_broken(member) or liveness.of(request.id) is Verdict.DOWN:
        return request  # the member is down already, and the slot may be needed to repair it
    reasons = {
        # A member that has not answered the roll call is shown as down, not as suspected.
        name: (MemberCondition.DOWN if condition.is_missing else condition).value
        for name, other in snapshot.members.items()
        if (condition := condition_of(record, other, liveness, snapshot.now_ms)).counts_as_down
    } | {slot.id: f"has a slot of {slot.holder}" for slot in snapshot.slots.values()}
    reasons.pop(request.id, None)
    only_known_here = reasons.keys() - members_down_in_store(snapshot)
    if not only_known_here:
        return request
    # The store would grant the slot, because it does not see all of these members as down.
    if len(reasons) >= request.budget:  # mutant: R29 any reason
        down = join_names([f"{name} {reasons[name]}" for name in sort_naturally(reasons)])
        raise Refusal(
            f"{request.id!r} must not be taken down: at most {request.budget} may be down at once,"
            f" and {down}",
            Rule.BUDGET_SPENT,
            wait("wait until they serve again"),
            fix("repair them first, or raise the --budget"),
        )
    return replace(request, budget=request.budget - len(only_known_here))
