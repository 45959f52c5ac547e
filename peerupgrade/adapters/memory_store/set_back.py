"""Pulls back the times that the store has stamped before its clock was set back (R95)."""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.adapters.memory_store.state import StoreState, Transaction
from peerupgrade.core.model.store_clock import QuarantineWait

_STAMPS = ("joined_at_ms", "changed_at_ms", "health_since_ms", "checked_in_at_ms")


def pull_back_all(tx: Transaction) -> None:
    """Pull back every time that the store has stamped."""
    pull_back_notes(tx)
    for node_id in tx.state.members:
        pull_back_member(tx, node_id)


def pull_back_member(tx: Transaction, node_id: str) -> None:
    """Leave a member no time in the future, and no more than one lease.

    The node counts its lease from an earlier moment, so it still ends first (R7).
    """
    member, now_ms = tx.state.members.get(node_id), tx.now_ms
    if member is None:
        return
    times = {name: now_ms for name in _STAMPS if getattr(member, name) > now_ms}
    if member.lease_until_ms > now_ms + member.lease_ms:
        times["lease_until_ms"] = now_ms + member.lease_ms
    if "lease_until_ms" in times or member.missed_at_ms > now_ms:
        times["missed_at_ms"] = 0  # or the next lease would count as missed before it has ended
    if times:  # mutant: R95 member
        tx.state.members[node_id] = replace(member, **times)


def pull_back_notes(tx: Transaction) -> None:
    """Pull back the quarantine, the slots, and the notes about nodes that are gone."""
    state, now_ms = tx.state, tx.now_ms
    _pull_back_quarantine(state, now_ms)
    # A node that has stopped before the store's restart must not seem to have stopped since (R74).
    since_ms = state.unverified_since_ms
    is_verifying = state.unverified_identity == tx.identity
    state.stopped = tuple(
        replace(node, at_ms=now_ms if is_verifying and node.at_ms >= since_ms else now_ms - 1)
        if node.at_ms > now_ms
        else node
        for node in state.stopped
    )
    state.unverified_since_ms = min(since_ms, now_ms)
    for slot in state.slots.values():
        if slot.at_ms > now_ms:
            state.slots[slot.id] = replace(slot, at_ms=now_ms)
    if state.refused_release is not None and state.refused_release.at_ms > now_ms:
        state.refused_release = replace(state.refused_release, at_ms=now_ms)
    # Crashes keep their distances, which show a crash loop (R58).
    by_ms = max((crash.at_ms for crash in state.crashes), default=0) - now_ms
    if by_ms > 0:
        state.crashes = tuple(
            replace(
                crash,
                joined_at_ms=crash.joined_at_ms - by_ms,
                seen_at_ms=crash.seen_at_ms - by_ms,
                at_ms=crash.at_ms - by_ms,
            )
            for crash in state.crashes
        )


def _pull_back_quarantine(state: StoreState, now_ms: int) -> None:
    wait, id_ = state.quarantine_wait, state.quarantine_until_ms
    if wait is None or wait.id != id_:  # it was stored without its length
        wait = QuarantineWait(id_, id_, max(0, id_ - state.unverified_since_ms))
    # If the clock was set back, upgrades would otherwise wait for the length of that step (R95).
    if wait.until_ms > now_ms + wait.length_ms:  # mutant: R95 quarantine
        state.quarantine_wait = replace(wait, until_ms=now_ms + wait.length_ms)
