"""Requests that move documents to the partitions of another layout (R39).

Theory of operation: a copy is ignored if the partition knows the key already. So it may arrive
twice, late, or after newer writes, and several nodes can move the same documents. That requires
that a partition forgets no key before the move is over; see `documents`.
"""

from __future__ import annotations

from peerupgrade.core.messages.replies import Imported, Removed, Reply, Stale
from peerupgrade.core.messages.requests import Import, Remove
from peerupgrade.reference_model.store.state import DELETED, CollectionState, Transaction


def import_documents(tx: Transaction, request: Import) -> Reply:
    """Copy documents to their new partition."""
    record = tx.state.record
    if record is None or record.identity != tx.identity:  # it may have lost writes (R38)
        return Stale("fence")
    if not tx.receives_documents or tx.layout != request.layout:  # mutant: R39 ended
        return Stale("layout")
    collection = tx.state.collections.setdefault(request.collection, CollectionState())
    for key, stored in request.documents:
        if key not in collection.documents:  # mutant: R39 late
            collection.store(key, stored or DELETED)
    return Imported()


def remove(tx: Transaction, request: Remove) -> Removed:
    """Remove documents that have been copied from their earlier partition."""
    collection = tx.state.collections.get(request.collection, CollectionState())
    for key in request.keys:
        collection.drop(key)
    return Removed(len(collection.documents))
