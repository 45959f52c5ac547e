"""Passes the cluster's state from the worker processes of a server to their replacements.

A server such as gunicorn replaces workers at any time, also while the store is down. An ephemeral
node (one in a short-lived container) has no file from which the new worker could learn the acting
version. But all processes that are forked after the node was made share this piece of memory.

There is no lock, because a worker can be killed while it holds one. A checksum reveals a torn write
instead, and the reader then starts without a state, as it would in a new container.
"""

from __future__ import annotations

import mmap
import os
import struct
import zlib

from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.wire import persisted_from_bytes, persisted_to_bytes

_HEAD = struct.Struct("II")  # length and checksum
_SIZE = 2**20  # only pages that are written take up memory


class ForkMemory:
    """Shared memory in which forked worker processes find the last known state of the cluster."""

    def __init__(self) -> None:
        self._process = os.getpid()
        self._shared = mmap.mmap(-1, _SIZE)
        self._written: ClusterRecord | None = None

    def keep(self, record: ClusterRecord | None) -> None:
        """Store the cluster's state for later worker processes, or erase it by passing None."""
        if record is self._written:
            return
        self._written = record
        body = persisted_to_bytes(PersistedState(record=record))
        if _HEAD.size + len(body) > _SIZE:
            body = b""
        self._shared[: _HEAD.size + len(body)] = _HEAD.pack(len(body), zlib.crc32(body)) + body

    def recall(self) -> ClusterRecord | None:
        """Return the cluster's state as an earlier worker process has stored it, or None.

        The process that created the memory always gets None. That process may restart its node much
        later, when the stored state is outdated.
        """
        length, checksum = _HEAD.unpack_from(self._shared)
        body = self._shared[_HEAD.size : _HEAD.size + length]
        if os.getpid() == self._process or not body or zlib.crc32(body) != checksum:
            return None
        return persisted_from_bytes(body).record
