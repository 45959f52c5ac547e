"""Reasons why a rollout has not finished.

Theory of operation: most reasons are the waits by which the master decides (`turn_waits`), so the
two always agree. This module adds what follows the last turn, and why the member that is next gets
no slot.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from peerupgrade.core.liveness.conditions import condition_of
from peerupgrade.core.liveness.verdicts import Liveness, Verdict
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_kinds import RolloutPhase
from peerupgrade.core.model.service import (
    has_failed_verify,
    is_drained,
    is_unconfirmed,
)
from peerupgrade.core.model.snapshot import (
    FormedSnapshot,
    RolloutSnapshot,
    Snapshot,
    has_rollout,
)
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.bake_clock import expected_bake
from peerupgrade.core.raising.probation import probation_ends_at_ms
from peerupgrade.core.raising.undisturbed import failing_requests
from peerupgrade.core.raising.work import unready_names
from peerupgrade.core.reasons import rollout_reasons as reasons
from peerupgrade.core.reasons.cluster_reasons import requests_fail, work_awaited
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.reasons.member_reasons import expected_back
from peerupgrade.core.rollout.budget import (
    down_and_budget,
    rollout_budget,
    slot_budget,
    unconfirmed_members,
)
from peerupgrade.core.rollout.ending import nodes_to_return
from peerupgrade.core.rollout.holdups import SLOT_IDLE_MS, has_lost_node
from peerupgrade.core.rollout.members import (
    members_not_back,
    names_in_doubt,
    names_in_turn,
    nodes_left,
)
from peerupgrade.core.rollout.order import next_candidate, should_hand_over, turn_waits
from peerupgrade.core.rollout.timing import (
    running_bake,
    work_awaited_by_rollout,
)
from peerupgrade.core.rollout.waits import Gap, present_gap, timed_waits

_HANDOVER_MS = 60_000  # many elections, with the default lease


def rollout_blockers(
    snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness
) -> Iterator[Blocker]:
    """Yield every reason why the rollout has not finished."""
    rollout, left = snapshot.record.rollout, nodes_left(snapshot)
    yield reasons.under_way(rollout, left, has_stopped=has_lost_node(snapshot, liveness))
    if not left:
        yield from (expected_back(node, now_ms) for node in nodes_to_return(snapshot, now_ms))
    has_room = len(rollout.turns) < rollout_budget(snapshot)  # else the turns are the reason
    following = next_candidate(snapshot, now_ms, liveness) if has_room else None
    spent = list(_no_slot(snapshot, rollout, following, now_ms, liveness)) if following else []
    for wait in turn_waits(snapshot, now_ms, liveness):
        # The blocker of a spent budget names the members in maintenance, too.
        yield from (one for one in wait.describe() if not (spent and one.code is spent[0].code))
    if rollout.phase is not RolloutPhase.ABORTED:
        yield from _before_raise(snapshot, now_ms, are_all_done=not left)
    yield from spent
    if following is not None and should_hand_over(snapshot, now_ms, liveness):
        yield _handover(present_gap(snapshot, now_ms, following), following.id)


def _before_raise(
    snapshot: RolloutSnapshot, now_ms: int, *, are_all_done: bool
) -> Iterator[Blocker]:
    """Yield the blockers of the bake time and of the probation."""
    record = snapshot.record
    rollout, bake = record.rollout, running_bake(snapshot) if are_all_done else None
    if bake is not None and (failing := failing_requests(snapshot, rollout.skipped_set)):
        yield requests_fail(record, rollout.version, failing)
    elif bake is not None and bake != expected_bake(snapshot):  # else `bake_time` explains it
        if now_ms < bake.ends_at_ms:
            yield reasons.baking(rollout, bake.ends_at_ms, now_ms)
        elif work := work_awaited_by_rollout(snapshot):
            yield work_awaited(bake, work, now_ms, is_unready=bool(unready_names(snapshot)))
    until_ms = probation_ends_at_ms(record)
    if record.probation is not None and until_ms:
        yield reasons.on_probation(record.probation, until_ms, now_ms)


def _handover(gap: Gap, master: str) -> Blocker:
    """Return the blocker for a master that must hand over its role before it is upgraded.

    The blocker may look older than it is. Its age can include a pause, a freeze or the wait
    after a stage, because the store does not record when those ended.
    """
    rollout, ends_ms = gap.snapshot.record.rollout, (wait.until_ms for wait in timed_waits(gap))
    since_ms = max(rollout.started_at_ms, rollout.turn_ended_at_ms, *ends_ms)
    return reasons.handover(master, since_ms, is_overdue=gap.now_ms >= since_ms + _HANDOVER_MS)


def drained_blockers(snapshot: Snapshot) -> list[Blocker]:
    """Return a blocker for each member that is still drained after its upgrade.

    A member that has returned without passing its verify step gets one, too. Both can outlast the
    rollout. A member below the acting version gets none, because no repair of its program would let
    it serve, and another blocker says which release it needs.
    """
    acting = snapshot.record.acting if snapshot.record is not None else None
    drained = groups.names_where(snapshot, is_drained) - names_in_turn(snapshot)
    not_back = {member.id for member in members_not_back(snapshot)}
    unverified = groups.names_where(snapshot, has_failed_verify) - names_in_turn(snapshot)
    return [
        reasons.drained(member, in_rollback=member.id in not_back)
        for member in groups.by_name(snapshot, drained)
        if member.id in not_back or acting is None or member.installed >= acting
    ] + [
        reasons.verify_failed(member, in_rollout=has_rollout(snapshot))
        for member in groups.by_name(snapshot, unverified)
    ]


def _no_slot(
    snapshot: RolloutSnapshot,
    rollout: Rollout,
    member: Member,
    now_ms: int,
    liveness: Liveness,
) -> Iterator[Blocker]:
    """Yield a blocker if a rollout cannot take `member` down because too many others are down.

    The rollout's budget (R29) is checked twice: against the members that the master counts as down,
    and against those that the store counts. Nothing is yielded if running upgrades and unhealthy
    programs alone reach the limit, because they have blockers of their own, except in a rollback.
    """
    record = snapshot.record
    down, budget = down_and_budget(snapshot, member)
    if len(down) >= budget and rollout.phase.is_careful:
        return
    known_down = {
        name: condition_of(record, snapshot.members[name]).value
        for name in unconfirmed_members(snapshot)
    }
    known_down |= {slot.id: f"has a slot of {slot.holder}" for slot in snapshot.slots.values()}
    down, budget = down_and_budget(snapshot, member, liveness)
    if len(down) >= budget:
        states = dict.fromkeys(liveness.unreachable, "is unreachable") | known_down
        why = {name: states.get(name, "counts as down") for name in down}
    else:
        why = {name: state for name, state in known_down.items() if name != member.id}
        mine, budget = snapshot.slots.get(member.id), rollout_budget(snapshot)
        if mine is None and len(why) < slot_budget(snapshot, member, liveness):
            return
        why |= dict.fromkeys(down - {*why, member.id}, "counts as down")
        if mine is not None and mine.rollout_id == rollout.id:
            return
    idle = [  # slots of tools, for nodes that are up or have left
        slot
        for name in sort_naturally(why.keys() - liveness.unreachable)
        if (slot := snapshot.slots.get(name)) is not None
        and not slot.rollout_id
        and not (name in snapshot.members and is_unconfirmed(record, snapshot.members[name]))
    ]
    stopped = names_in_doubt(snapshot)
    overdue = [
        held for held in idle if now_ms >= held.at_ms + SLOT_IDLE_MS and held.id not in stopped
    ]
    if overdue and not any(slot.rollout_id for slot in snapshot.slots.values()):
        for slot in overdue:
            yield reasons.slot_not_returned(slot, is_member=slot.id in snapshot.members)
    else:
        slots = [slot.id for slot in idle if slot.id in snapshot.members]
        since_ms = _down_since_ms(snapshot, why)
        unseen = groups.names_where(snapshot, _has_stayed_on_standby, record.acting)
        dead = sort_naturally(why.keys() & (liveness.names(Verdict.DOWN, Verdict.STOPPED) | unseen))
        yield reasons.budget_spent(member, budget, why, slots, since_ms, dead)


def _has_stayed_on_standby(acting: Version, member: Member) -> bool:
    """True if a member would serve if it ran. Without check-ins, nothing else shows its end."""
    fits = member.lowest <= acting <= member.installed
    return fits and member.membership is MembershipState.STANDBY and not member.check_in_ms


def _down_since_ms(snapshot: FormedSnapshot, names: Collection[str]) -> int:
    """Return when the last of these members went down; 0 if the store does not know."""
    slots = [slot.at_ms for slot in snapshot.slots.values() if slot.id in names]
    down = (snapshot.members[name] for name in unconfirmed_members(snapshot).intersection(names))
    return max([*slots, *(member.changed_at_ms for member in down)], default=0)
