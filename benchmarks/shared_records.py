"""Lets all nodes of a process decode and encode each cluster record only once.

In a rollout, every node receives and saves several commits for every other node. Real nodes do that
on their own machines, at the same time. In the benchmark `rollout` a thousand nodes would do it one
after the other on one processor, and the result would describe only that processor.
"""

from __future__ import annotations

import gc
from collections.abc import Callable, Hashable, Mapping
from typing import Any

from peerupgrade.adapters.redis import store
from peerupgrade.adapters.wire import fields, record_from_fields, record_to_fields
from peerupgrade.adapters.wire.record_changes import mark_of, read_broadcast
from peerupgrade.core.messages.broadcasts import Broadcast
from peerupgrade.core.model.record import ClusterRecord

_KEPT_MAX = 2000  # some nodes are hundreds of commits behind the others
_YOUNG_OBJECTS = 200_000  # between two collections; Python's default suits a process with one node

_results: dict[Hashable, Any] = {}


def _once(key: Hashable, compute: Callable[[], Any]) -> Any:
    if key not in _results:
        if len(_results) >= _KEPT_MAX:
            del _results[next(iter(_results))]
        _results[key] = compute()
    return _results[key]


def read_once(text: str, known: ClusterRecord | None) -> Broadcast | None:
    """Decode a broadcast, or return the result of another node that knew the same record."""
    return _once((text, known and mark_of(known)), lambda: read_broadcast(text, known))


def _decode_once(stored: Mapping[str, str]) -> ClusterRecord:
    own_fields = tuple(item for item in stored.items() if not item[0].startswith("_"))
    return _once(own_fields, lambda: record_from_fields(stored))


def _encode_once(record: ClusterRecord) -> dict[str, str]:
    # The record is kept beside its fields, so that no other object gets its id.
    return _once(id(record), lambda: (record, record_to_fields(record)))[1]


def share_records() -> None:
    """Make the nodes of this process share the records in replies and those that they save."""
    store.record_from_fields = _decode_once
    fields.record_to_fields = _encode_once
    gc.set_threshold(_YOUNG_OBJECTS)
