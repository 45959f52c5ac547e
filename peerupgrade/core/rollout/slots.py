"""Slots that the master takes and returns: permissions to take members down (R29).

One request covers all members that can be taken down together, because the cost of each request
grows with the size of the cluster.
"""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from peerupgrade.core.liveness.verdicts import ALL_ALIVE, Liveness
from peerupgrade.core.messages.requests import ReturnSlot, SlotOutcome, TakeSlot
from peerupgrade.core.model.member import MembershipState, Slot, slot_owner
from peerupgrade.core.model.rollout import Turn
from peerupgrade.core.model.service import is_unconfirmed
from peerupgrade.core.model.snapshot import Snapshot, has_rollout
from peerupgrade.core.rollout.budget import members_down_in_store, rollout_budget, slot_budget
from peerupgrade.core.rollout.gathering import gathers_until_ms
from peerupgrade.core.rollout.order import next_members, should_hand_over
from peerupgrade.core.rollout.turns import goes_down, is_over


def slot_request(
    snapshot: Snapshot,
    now_ms: int,
    acknowledged: Collection[str],
    liveness: Liveness = ALL_ALIVE,
) -> TakeSlot | ReturnSlot | None:
    """Return the master's next request to take or return slots; None if none is needed.

    `acknowledged` names the members whose slots the store has confirmed to this master.
    """
    record = snapshot.record
    if record is None or not snapshot.verified:
        return None
    rollout, members = record.rollout, next_members(snapshot, now_ms, liveness)
    if should_hand_over(snapshot, now_ms, liveness):
        members = []
    turns = {turn.node: turn for turn in rollout.turns} if rollout is not None else {}
    mine = slot_owner(rollout.id) if rollout is not None else ""
    following = {member.id for member in members}
    is_gathering = now_ms < gathers_until_ms(snapshot)
    # Slots are returned before new ones are taken. A slot is kept if its member is next anyway, or
    # while finished turns are gathered into one commit.
    returned = [
        request
        for slot in snapshot.slots.values()
        if not (slot.id in following and slot.by == mine)
        and not (is_gathering and slot.id in turns)
        and (request := _return_request(snapshot, turns.get(slot.id), slot)) is not None
    ]
    if returned:
        first = returned[0]
        alike = (other.id for other in returned[1:] if replace(other, id=first.id) == first)
        return replace(first, others=tuple(alike))
    if not has_rollout(snapshot):
        return None
    rollout = snapshot.record.rollout
    for turn in turns.values():  # take a slot again if the store has lost it
        if not has_slot(snapshot, turn.node) and goes_down(snapshot.members.get(turn.node), turn):
            return TakeSlot(turn.node, mine, rollout_budget(snapshot), revision=record.revision)
    members = [
        member
        for member in members
        if not (member.id in acknowledged and has_slot(snapshot, member.id))
    ]
    if not members:
        return None
    ids = [member.id for member in members]
    budget = slot_budget(snapshot, members[0], liveness)
    # The store grants all slots of a request or none, so the request has only as many as fit.
    count = max(1, budget - len(members_down_in_store(snapshot).difference(ids)))
    return TakeSlot(ids[0], mine, budget, revision=record.revision, others=tuple(ids[1:count]))


def _return_request(snapshot: Snapshot, turn: Turn | None, slot: Slot) -> ReturnSlot | None:
    """Return the request that gives a rollout's slot back; None if the slot must be kept."""
    if not slot.rollout_id:
        return None
    member = snapshot.members.get(slot.id)
    # A member that has just got its turn may still be serving. Returning its slot now would let
    # another member go down beside it, beyond the budget.
    if turn is not None and not is_over(member, turn):  # mutant: R29t
        return None
    if member is None:
        return ReturnSlot(slot.id, slot.by, SlotOutcome.GONE)
    if member.membership is MembershipState.STANDBY:  # it counts as down even without the slot
        return ReturnSlot(slot.id, slot.by, SlotOutcome.UNUSED)
    record = snapshot.record
    is_in_rollout = record is not None and record.rollout is not None
    if member.process.has_stopped or (is_in_rollout and record and is_unconfirmed(record, member)):
        return None  # the store would refuse, and that would delay all other requests for slots
    # The store accepts the outcome `UP` only for a member that it has seen go down. A slot that the
    # store had lost, and that was taken again, may have missed the restart.
    seen_down = slot.was_away or slot.incarnation != member.incarnation
    return ReturnSlot(
        slot.id, slot.by, SlotOutcome.UP if turn and seen_down else SlotOutcome.UNUSED
    )


def has_slot(snapshot: Snapshot, node_id: str) -> bool:
    """True if a rollout, and not an operator or a script, holds this member's slot."""
    slot = snapshot.slots.get(node_id)
    return slot is not None and bool(slot.rollout_id)


def slots_after(snapshot: Snapshot, request: TakeSlot | ReturnSlot, now_ms: int) -> Snapshot:
    """Apply a successful request for slots to the snapshot, since it is not broadcast."""
    slots = dict(snapshot.slots)
    for node_id in request.ids:
        slots.pop(node_id, None)
        member = snapshot.members.get(node_id)
        if isinstance(request, TakeSlot) and member is not None:
            slots[node_id] = Slot(node_id, request.by, now_ms, member.incarnation)
    return snapshot.updated(slots=slots)
