"""Partial-order reduction: events that the explorer runs at once, not in every possible order.

`ClusterConfig.immediate` names them. Each is an event that nobody else can notice, or one whose
delay is the same as the delay of what led to it.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet

from peerupgrade.core.messages import requests
from peerupgrade.core.messages.broadcasts import Broadcast, MemberMessage, RecordChanged
from peerupgrade.reference_model.store import StoreState
from peerupgrade.sim.explorer.manual_host import Host, Move


def immediate_event(
    host: Host, kinds: AbstractSet[str], store: StoreState, clock_s: float
) -> Move | None:
    """Return a host's next event that the explorer runs at once without branching, or None."""
    if not host.awake:
        return None
    for event in host.possible(clock_s):
        if _is_immediate(host, event.kind, kinds):
            return event
    for index, asked in enumerate(host.asked):
        if asked.life == host.life and _is_immediate_request(asked.call.request, kinds, store):
            return Move("store", host.name, index)
    return None


def _is_immediate(host: Host, kind: str, kinds: AbstractSet[str]) -> bool:
    if kind == "switched":  # a node that operates at no version yet affects no other node
        assert host.node is not None
        return "first switch" in kinds and host.node.membership.operating is None
    return kind in kinds and (kind != "saved" or not _allows_switch(host))


def _allows_switch(host: Host) -> bool:
    """True if the state that a host is saving lets it operate at another version once on disk."""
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
    """True if the request changes nothing in the store that another node looks at."""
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

    Changes of members are not queued: their subscriber reads all members when it wakes up.
    """
    if not isinstance(message, MemberMessage):
        kept = (old for old in host.record_messages if not _replaces(message, old))
        host.record_messages = (*kept, message)


def _replaces(message: Broadcast, old: Broadcast) -> bool:
    """True if the broadcast `message` makes the earlier broadcast `old` obsolete."""
    if not isinstance(message, RecordChanged) or not isinstance(old, RecordChanged):
        return type(message) is type(old)
    new, known = message.record, old.record
    return (new.acting, new.identity, new.verification) == (
        known.acting,
        known.identity,
        known.verification,
    )
