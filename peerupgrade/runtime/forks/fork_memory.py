"""Passes the cluster record from the worker processes of a server to their replacements.

A server such as gunicorn replaces workers at any time, also while the store is down. An ephemeral
node has no disk from which the new worker could learn the acting version. But all processes that
are forked after the node was made share this memory. If the record in it is torn, the worker starts
without one, as it would in a new container.
"""

from __future__ import annotations

from peerupgrade.adapters.wire import persisted_from_bytes, persisted_to_bytes
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.membership.serving import is_barred_from_serving
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.runtime.forks.shared_file import SharedFile


class ForkMemory:
    """The last cluster record at which any process of one server has operated."""

    def __init__(self) -> None:
        self._file = SharedFile()
        self._written: ClusterRecord | None = None

    def update(self, membership: Membership) -> None:
        """Keep the record of a node that operates, or erase it if the release is refused."""
        if membership.operating is None and not is_barred_from_serving(membership):
            return
        record = None if membership.operating is None else membership.record
        if record is not self._written:
            self._written = record
            self._file.write(0, persisted_to_bytes(PersistedState(record=record)))

    def recall(self) -> ClusterRecord | None:
        """Return the record that was kept last, or None."""
        entry = self._file.read(0) if self._file.is_open else None
        return persisted_from_bytes(entry).record if entry else None
