"""Passes the cluster record from the worker processes of a server to their replacements.

A server such as gunicorn replaces workers at any time, also while the store is down. An ephemeral
node has no disk from which the new worker could learn the acting version. But all processes that
are forked after the node was made share this memory. If the record in it is torn, the worker starts
without one, as it would in a new container.

The record comes with the time at which the store last confirmed it. Otherwise each new worker of a
server that is cut off would keep a gate closed for another grace period (R98).
"""

from __future__ import annotations

import struct

from peerupgrade.adapters.wire import persisted_from_bytes, persisted_to_bytes
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.membership.serving import is_barred_from_serving
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.runtime.forks.shared_file import SharedFile

_RENEWED = struct.Struct("d")  # on a clock that all processes of a machine share


class ForkMemory:
    """The last cluster record at which any process of one server has operated."""

    def __init__(self) -> None:
        self._file = SharedFile()
        self._record: ClusterRecord | None = None
        self._encoded, self._renewed_s = b"", 0.0

    def update(self, membership: Membership) -> None:
        """Keep the record of a node that operates, or erase it if the release is refused."""
        if membership.operating is None and not is_barred_from_serving(membership):
            return
        record = None if membership.operating is None else membership.record
        if record is not self._record:
            self._record, self._encoded = record, persisted_to_bytes(PersistedState(record=record))
        elif record is None or membership.lease.renewed_s == self._renewed_s:
            return
        self._renewed_s = membership.lease.renewed_s
        self._file.write(0, _RENEWED.pack(self._renewed_s) + self._encoded)

    def recall(self) -> tuple[ClusterRecord, float] | None:
        """Return the record that was kept last, and when its node last renewed its lease."""
        entry = self._file.read(0) if self._file.is_open else None
        if not entry or (record := persisted_from_bytes(entry[_RENEWED.size :]).record) is None:
            return None
        return record, _RENEWED.unpack_from(entry)[0]
