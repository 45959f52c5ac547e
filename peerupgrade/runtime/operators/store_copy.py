"""A copy of the store's state that stays current while someone watches it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from peerupgrade.core.data.completion import is_data_pending
from peerupgrade.core.liveness.roll_call import has_check_ins, least_pause_s
from peerupgrade.core.messages.broadcasts import (
    Broadcast,
    FloorAcknowledged,
    MemberChanged,
    Subscribed,
)
from peerupgrade.core.messages.member_changes import with_acknowledgements, with_changes
from peerupgrade.core.model.record import ClusterRecord, is_newer
from peerupgrade.core.model.snapshot import Snapshot

_POLL_S = 2.0  # between reads of what is not broadcast: progress of data and hooks, leases
_CHECK_INS_S = 5.0  # between reads of the check-ins, which are not broadcast either


@dataclass(slots=True)
class StoreCopy:
    """A node's copy of the cluster's state, kept up to date by messages that the store publishes.

    Theory of operation: the node reads the store once. Then it applies the store's broadcasts about
    changed members, and reads again only when it has missed a message, or for what is not
    broadcast. So watching an idle cluster costs the store one read every few seconds.
    """

    snapshot: Snapshot | None = None
    _later: list[MemberChanged] | None = None  # received while the store is read
    _read_at_s: float = 0.0
    _is_stale: bool = True

    def receive(self, message: Broadcast) -> None:
        """Update the local copy of the store's state from a broadcast about a member."""
        match message:
            case Subscribed():
                self._is_stale = True
            case MemberChanged() if self._later is not None:
                self._later.append(message)
            case MemberChanged():
                self._apply([message])
            case FloorAcknowledged() if self.snapshot is not None:
                self.snapshot = with_acknowledgements(self.snapshot, [message])
            case _:
                pass

    def _apply(self, changes: Sequence[MemberChanged]) -> None:
        if self.snapshot is not None:
            changed = with_changes(self.snapshot, changes)
            self._is_stale = self._is_stale or changed is None
            self.snapshot = changed or self.snapshot

    def receive_record(self, record: ClusterRecord | None) -> None:
        """Update the local copy of the store with the newest cluster state that the node knows."""
        if record is None or self.snapshot is None:
            return
        if record.identity != self.snapshot.identity:
            self._is_stale = True
        elif is_newer(record, self.snapshot.record):
            has_slots = record.rollout is not None  # a rollout changes slots without a broadcast
            self.snapshot = self.snapshot.updated(record=record)
            self._is_stale = self._is_stale or has_slots

    def must_read(self, now_s: float, store_now_ms: int) -> bool:
        """Return True if the local copy of the store may be outdated, and must be read again.

        `now_s` is the time on the node's clock, and `store_now_ms` that on the store's clock.
        """
        if self.snapshot is None or self._is_stale:
            return True
        if now_s < self._read_at_s + _POLL_S:
            return False
        pause_s = max(_CHECK_INS_S, least_pause_s(self.snapshot))
        if has_check_ins(self.snapshot) and now_s >= self._read_at_s + pause_s:
            return True
        members = self.snapshot.members.values()
        has_ended = any(member.has_lease_ended(store_now_ms) for member in members)
        has_job = self.snapshot.record is not None and self.snapshot.record.job is not None
        return has_ended or is_data_pending(self.snapshot) or has_job

    def begin_read(self) -> None:
        """Hold back broadcast changes of members from now on, to apply them to a read's result."""
        self._later, self._is_stale = [], False

    def read(self, now_s: float, snapshot: Snapshot | None) -> None:
        """Replace the local copy of the store, then apply the changes broadcast during the read.

        `snapshot` is what the caller has just read from the store, or None if that read has failed.
        After a failure, the old copy is kept and marked as outdated.
        """
        later, self._later = self._later or (), None
        if snapshot is None:
            self._is_stale = True
            return
        self.snapshot, self._read_at_s = snapshot, now_s
        self._apply(later)
