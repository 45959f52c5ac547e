"""Requests that move documents when shared data is split into a new number of partitions.

Theory of operation: a partition, which is one part of the shared data, ignores a copied document
whose key it already knows. So a copy may arrive twice, late, or after newer writes, and several
nodes can move the same documents. That requires that a partition forgets no key before the move is
over, not even that of a deleted document (R39).
"""

from __future__ import annotations

from peerupgrade.adapters.memory_store.state import DELETED, CollectionState, Transaction
from peerupgrade.core.messages.replies import Imported, Removed, Reply, Stale
from peerupgrade.core.messages.requests import Import, Remove


def import_documents(tx: Transaction, request: Import) -> Reply:
    """Store documents that are moved to this partition, except those whose keys it has already."""
    record = tx.state.record
    if record is None or record.identity != tx.identity:  # it may have lost writes (R38)
        return Stale("fence")
    # After the move, a late copy could bring back a document that was deleted since (R39).
    if not tx.receives_documents or tx.layout != request.layout:  # mutant: R39 ended
        return Stale("layout")
    collection = tx.state.collections.setdefault(request.collection, CollectionState())
    for key, stored in request.documents:
        # A document that is already here was written after the move began, so it is newer (R39).
        if key not in collection.documents:  # mutant: R39 late
            collection.store(key, stored or DELETED)
    return Imported()


def remove(tx: Transaction, request: Remove) -> Removed:
    """Delete documents that were copied to another partition, and reply how many are left."""
    collection = tx.state.collections.get(request.collection, CollectionState())
    for key in request.keys:
        collection.drop(key)
    return Removed(len(collection.documents))
