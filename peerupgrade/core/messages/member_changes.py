"""Applies broadcasts about members to the master's copy of the store's state."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from peerupgrade.core.messages.broadcasts import FloorAcknowledged, MemberChanged
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.snapshot import Snapshot


def with_changes(snapshot: Snapshot, changes: Sequence[MemberChanged]) -> Snapshot | None:
    """Return the snapshot with those changes of members applied that it does not have yet.

    The result is None if a change was missed, so that the store must be read again.
    """
    members, slots, revision = dict(snapshot.members), snapshot.slots, snapshot.members_revision
    stopped = {node.id: node for node in snapshot.stopped}
    for change in changes:
        if change.members_revision <= revision:
            continue
        revision += 1
        if change.members_revision != revision:
            return None
        if change.member is None:
            members.pop(change.id, None)
        else:
            members[change.id] = change.member
        stopped.pop(change.id, None)
        # The master must know that the node is expected back, or a raise would lock it out (R70).
        if change.stopped is not None:  # mutant: R70 broadcast
            stopped[change.id] = change.stopped
        slot = slots.get(change.id)
        if slot is not None and change.member and change.member.membership is MembershipState.AWAY:
            slots = {**slots, change.id: replace(slot, was_away=True)}  # the store does the same
    return snapshot.updated(
        members=members, members_revision=revision, slots=slots, stopped=tuple(stopped.values())
    )


def with_acknowledgements(snapshot: Snapshot, messages: Sequence[FloorAcknowledged]) -> Snapshot:
    """Return the snapshot with members' acknowledgements that the acting version will rise.

    Members send these directly to the master. Those for another rise, or from an earlier start of a
    member, are ignored.
    """
    record = snapshot.record
    if record is None or not record.is_raising or not messages:
        return snapshot
    members, floor = dict(snapshot.members), (record.epoch, record.floor_revision)
    for message in messages:
        known = members.get(message.id)
        if known is None or known.acknowledged_revision >= record.floor_revision:
            continue
        # A late message from an earlier start or about an earlier floor proves nothing (R19).
        # mutant: R19a, R19b
        if (
            known.incarnation == message.incarnation
            and (message.epoch, message.floor_revision) == floor
        ):
            members[message.id] = replace(known, acknowledged_revision=record.floor_revision)
    return snapshot.updated(members=members)
