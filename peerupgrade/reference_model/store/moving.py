"""Requests that move records to the partitions of another layout (R39).

Theory of operation: a copy is ignored if the partition knows the key already. So it may arrive
twice, late, or after newer writes, and several nodes can move the same records. That requires that
a partition forgets no key before the move is over; see `data`.
"""

from __future__ import annotations

from peerupgrade.core.messages.replies import Imported, Removed, Reply, Stale
from peerupgrade.core.messages.requests import Import, Remove
from peerupgrade.reference_model.store.state import DELETED, CollectionState, Transaction


def import_records(tx: Transaction, request: Import) -> Reply:
    """Copy records to their new partition."""
    record = tx.state.record
    if record is None or record.identity != tx.identity:  # R38
        return Stale("fence")
    if not tx.receives_records or tx.layout != request.layout:  # mutant: R39 ended
        return Stale("layout")
    collection = tx.state.collections.setdefault(request.collection, CollectionState())
    for key, stored in request.records:
        if key not in collection.records:  # mutant: R39 late
            collection.store(key, stored or DELETED)
    return Imported()


def remove(tx: Transaction, request: Remove) -> Removed:
    """Remove records that have been copied from their earlier partition."""
    collection = tx.state.collections.get(request.collection, CollectionState())
    for key in request.keys:
        collection.drop(key)
    return Removed(len(collection.records))
