"""The rollout's budget: how many members may be down, and which ones count as down.

Theory of operation: the budget protects working programs. Rolling back a broken one is a repair,
which costs nothing, so it does not wait for other members that are down (R64). Repairs still run
no more than a budget at a time, because an unhealthy program may answer some of its requests.

A stopped member counts against the budget of an upgrade, but holds up no rollback (R70).

Going forward, even a broken program waits for a dead machine. It may be unhealthy only because that
peer is missing, as in a database that is one node away from losing its quorum.
"""

from __future__ import annotations

from peerupgrade.core.liveness.verdicts import ALL_ALIVE, Liveness
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.service import fails_requests, is_broken, is_unconfirmed
from peerupgrade.core.model.snapshot import RolloutSnapshot, Snapshot
from peerupgrade.core.rollout.bystanders import is_old_release_down
from peerupgrade.core.rollout.members import (
    broken_by_rollout,
    goes_back,
    impaired_names,
    is_rolling_back,
    names_in_maintenance,
    names_in_turn,
    rollout_names,
    running_turns,
    stopped_unplanned,
    upgraded_names,
)
from peerupgrade.core.rollout.stages import upgrades_left


def down_and_budget(
    snapshot: RolloutSnapshot, member: Member, liveness: Liveness = ALL_ALIVE
) -> tuple[frozenset[str], int]:
    """Return who counts as down if `member` is upgraded next, and how many may be down.

    `member` must be alive. The result need not include the members that have not confirmed the
    acting version, or that have an operator's slot, because the store counts those itself.
    """
    rollout, budget = snapshot.record.rollout, rollout_budget(snapshot)
    in_turn = blocking_turns(snapshot, member, liveness)
    others = _down_without_turn(snapshot, member, liveness) - in_turn - _excused(snapshot, member)
    if not is_rolling_back(rollout, member):
        # A member in maintenance uses the budget, but does not take the place of a canary.
        planned = len(others & names_in_maintenance(snapshot))
        budget = min(budget, planned + upgrades_before_review(snapshot, rollout))
    return in_turn | others, budget


def _excused(snapshot: RolloutSnapshot, member: Member) -> frozenset[str]:
    """Return the stopped members, if `member` goes back and so does not wait for them."""
    is_rollback = goes_back(snapshot.record.rollout, member)
    return stopped_unplanned(snapshot) if is_rollback else frozenset()


def _down_without_turn(
    snapshot: RolloutSnapshot, member: Member, liveness: Liveness
) -> frozenset[str]:
    """Return the members that count as down for `member`, for other reasons than their turns."""
    record, down = snapshot.record, liveness.unreachable
    if _is_repair(snapshot, member, liveness):
        return frozenset()
    if is_rolling_back(record.rollout, member):
        # A rollback must not wait for unhealthy programs that the rollout has never touched.
        return down | broken_by_rollout(snapshot)
    # Unhealthy and drained members count as down, or the rollout could drain the last working
    # program. They are ignored if `member` is broken itself, or broken programs would wait for each
    # other.
    if not is_broken(member):
        down |= impaired_names(snapshot) - unconfirmed_members(snapshot)  # mutant: health down
    return down


def blocking_turns(snapshot: RolloutSnapshot, member: Member, liveness: Liveness) -> frozenset[str]:
    """Return the members whose turns `member` may have to wait for.

    A repair does not wait for the turn of a member that is not alive, which may never end.
    """
    if _is_repair(snapshot, member, liveness):
        return running_turns(snapshot, liveness)
    return names_in_turn(snapshot)


def _is_repair(snapshot: RolloutSnapshot, member: Member, liveness: Liveness) -> bool:
    """True if rolling this member back is a repair, which does not wait for the budget.

    That is so if the release has broken the member's own program, or the programs of all members
    that still have an old release.
    """
    if not goes_back(snapshot.record.rollout, member):
        return False
    is_of_no_use = is_broken(member) or fails_requests(member)
    # Without this exception, one dead machine could use up the budget, and the broken release would
    # stay in place for as long as that machine is down.
    return is_of_no_use or is_old_release_down(snapshot, liveness)  # mutant: R64 repair


def slot_budget(snapshot: RolloutSnapshot, member: Member, liveness: Liveness = ALL_ALIVE) -> int:
    """Return the limit on down members to send with a request to take `member` down.

    The store enforces this limit, but does not know of all members that are down, such as
    unreachable ones. So their number is subtracted from the rollout's own limit. For a repair, or
    beside a stopped member in a rollback, the store counts too many, so those are added.
    """
    down, _ = down_and_budget(snapshot, member, liveness)
    in_store = members_down_in_store(snapshot)
    is_repair = _is_repair(snapshot, member, liveness)
    ignored = in_store - down if is_repair else _excused(snapshot, member)
    return rollout_budget(snapshot) - len(down - in_store) + len(ignored)


def members_down_in_store(snapshot: Snapshot) -> frozenset[str]:
    """Return the members that have a slot, or have not confirmed the acting version."""
    return unconfirmed_members(snapshot).union(snapshot.slots)


def unconfirmed_members(snapshot: Snapshot) -> frozenset[str]:
    """Return the members that have not confirmed that they operate at the acting version."""
    return groups.names_where(snapshot, is_unconfirmed, groups.record_without_turns(snapshot))


def has_too_many_failures(rollout: Rollout) -> bool:
    """True if more node upgrades have failed than the rollout tolerates, so that it must pause."""
    return len(rollout.failed) > rollout.strategy.failures  # mutant: health spent


def rollout_budget(snapshot: RolloutSnapshot) -> int:
    """Return how many members the current rollout allows to be down at the same time."""
    record = snapshot.record
    return record.rollout.strategy.budget_for(len(rollout_names(snapshot)))


def upgrades_before_review(snapshot: Snapshot, rollout: Rollout) -> int:
    """Return how many more members may be upgraded before the canaries or the stage are done."""
    # A whole budget of members could otherwise be upgraded at once, past the end of the stage.
    # mutant: STAGE
    return min((canaries_left(snapshot, rollout), upgrades_left(snapshot, rollout)))


def canaries_left(snapshot: Snapshot, rollout: Rollout) -> int:
    """Return how many members may be upgraded before the canary pause; all if there is none."""
    canary = rollout.strategy.canary
    # The budget may be larger than the number of canaries. Without this limit, further members
    # would be upgraded before an operator has looked at the canaries.
    # mutant: turn first
    return max(0, canary - len(upgraded_names(snapshot))) if canary else len(snapshot.members)
