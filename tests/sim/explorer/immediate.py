"""Partial-order reduction: events that the explorer runs at once, not in every possible order.

Each is an event that no other node can notice, or one for which a delay has the same effect as a
delay of the event that caused it. So no behaviour is missed, and far fewer states are visited.
`ClusterConfig.immediate` names these events.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from operator import attrgetter

from peerupgrade.adapters.memory_store import StoreState
from peerupgrade.core.messages import requests
from peerupgrade.core.messages.broadcasts import Broadcast, MemberMessage, RecordChanged
from tests.sim.explorer.manual_host import Host, Move

# A broadcast of the record replaces an earlier one only if these fields are equal in both.
_ESSENTIAL_FIELDS = attrgetter("acting", "identity", "verification")


def immediate_event(
    host: Host, kinds: AbstractSet[str], store: StoreState, clock_s: float
) -> Move | None:
    """Return a machine's next event whose timing cannot affect other nodes, or None.

    The explorer, which otherwise tries every order of events, runs such an event at once. `kinds`
    names the kinds of events that may be treated in this way. `store` is used to tell whether a
    pending request would change anything.
    """
    if not host.awake:
        return None
    for event in host.possible(clock_s):
        if _is_immediate(host, event.kind, kinds):
            return event
    for index, asked in enumerate(host.asked):
        if asked.pid == host.pid and _is_immediate_request(asked.call.request, kinds, store):
            return Move("store", host.name, index)
    return None


def _is_immediate(host: Host, kind: str, kinds: AbstractSet[str]) -> bool:
    if kind == "switched":  # a node that operates at no version yet affects no other node
        assert host.node is not None
        return "first switch" in kinds and host.node.membership.operating is None
    return kind in kinds and (kind != "saved" or not _allows_switch(host))


def _allows_switch(host: Host) -> bool:
    """True if a machine is saving a new acting version, to which it may then switch."""
    saving, saved = host.saving, host.disk.record
    assert saving is not None
    if saving.record is None:
        return False
    return saved is None or saving.record.acting != saved.acting


def _is_immediate_request(
    request: requests.Request, kinds: AbstractSet[str], store: StoreState
) -> bool:
    if type(request).__name__ in kinds or (
        isinstance(request, requests.Commit) and request.kind in kinds
    ):
        return True
    return "read" in kinds and _changes_nothing(request, store)


def _changes_nothing(request: requests.Request, store: StoreState) -> bool:
    """True if a request leaves unchanged everything in the store that other nodes depend on."""
    if not isinstance(request, requests.Report):
        return isinstance(request, requests.ReadRecord | requests.ReadSnapshot | requests.Claim)
    member = store.members.get(request.id)
    if member is None or member.incarnation != request.incarnation:
        return True
    return (
        request.membership == member.membership
        and request.acknowledged_revision == member.acknowledged_revision
        and request.operating_revision == member.operating_revision
        and request.failure == member.failure
        and request.turn_progress == member.turn_progress
        and request.health == member.health
    )


def queue_newest(host: Host, message: Broadcast) -> None:
    """Queue a broadcast for a paused or stalled node, dropping those that it makes obsolete.

    Broadcasts about members are not queued at all, because the node reads the whole list of members
    when it resumes.
    """
    if not isinstance(message, MemberMessage):
        kept = (old for old in host.record_messages if not _replaces(message, old))
        host.record_messages = (*kept, message)


def _replaces(message: Broadcast, old: Broadcast) -> bool:
    """True if the broadcast `message` makes the earlier broadcast `old` obsolete."""
    if not isinstance(message, RecordChanged) or not isinstance(old, RecordChanged):
        return type(message) is type(old)
    return _ESSENTIAL_FIELDS(message.record) == _ESSENTIAL_FIELDS(old.record)
