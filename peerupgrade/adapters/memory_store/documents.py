"""Requests to read and write shared data.

Theory of operation: a document consists of its format, a stamp and a payload that only the codec
understands. A write names its writer and the acting version under which it was made (`Origin`). It
is refused once either is outdated (R8), so the origin works as a fencing token. After every member
has confirmed an acting version, no document in an older format can appear any more, not even from a
delayed write. Conversions rely on that.

Writes are accepted even while the store is being checked for lost writes. Lost writes are always
the latest ones, so the remaining state existed at some time, and the write is checked against it.
Nothing more is converted until that check has ended and every member has confirmed the acting
version again. Refusing writes would only stop applications during the check.

Before the acting version is lowered (`Downgrade`), writes in formats that the older version cannot
read are refused. Writes that are delayed until after the downgrade are refused because their acting
version is outdated. Newer formats are also refused while a release is only being tried out
(`Probation`).

An expired document counts as deleted, whether or not it has been removed yet. Every write removes a
few expired documents, so the counters remain nearly exact.

While documents are moved between the parts of the split shared data, the receiving part keeps
deleted and expired ones. They prove that a copy which arrives later is outdated.
"""

from __future__ import annotations

from peerupgrade.adapters.memory_store.state import DELETED, CollectionState, Transaction
from peerupgrade.core.messages.replies import (
    Fetched,
    Mismatch,
    Reply,
    Scanned,
    Stale,
    Unmoved,
    Written,
)
from peerupgrade.core.messages.requests import (
    Author,
    Delete,
    Fetch,
    Origin,
    Put,
    Scan,
    StoredDocument,
    Write,
)
from peerupgrade.core.model.collections import KEEP_TTL

PURGED_MAX = 20  # expired documents that one request removes, unless it says otherwise
# No stamp of an earlier layout is used again. write.lua also skips those of lost writes.
_STAMPS_PER_LAYOUT = 2**40  # mutant: R39 stamps


def stale_reply(tx: Transaction, origin: Origin) -> Stale | None:
    """Return the refusal of a write whose `Origin` is outdated (R8), or else None."""
    record, is_partition = tx.state.record, tx.state.writers is not None
    # A partition that has lost writes may have forgotten a raise or an exclusion (R38).
    if is_partition and (record is None or record.identity != tx.identity):  # mutant: R38
        return Stale("fence")
    if record is None or record.generation != origin.generation:
        return Stale("member")
    incarnation = tx.state.incarnation_of(origin.id)
    # A raise does not wait for an excluded node, so that node may still write an old format.
    if not incarnation or incarnation != origin.incarnation:  # mutant: R8b
        return Stale("member")
    # A paused node could otherwise write an old format after the conversion has ended.
    if record.raised_revision != origin.raised_revision:  # mutant: R8
        return Stale("acting")
    return None


def _is_replaced(tx: Transaction, author: Author) -> bool:
    """True if a job or hook no longer holds the lock that gave it its epoch.

    A partition does not know the locks, so it keeps the highest epoch with which a job has written.
    """
    state = tx.state
    assert state.record is not None
    if state.writers is None:
        lock = state.job_locks.get(author.job)
        holder = lock if lock is not None and tx.now_ms < lock.until_ms else state.record
        return author.epoch != holder.epoch
    if not author.job:
        return author.epoch < state.record.epoch
    state.job_epochs[author.job] = max(author.epoch, state.job_epochs.get(author.job, 0))
    return author.epoch < state.job_epochs[author.job]


def is_expired(tx: Transaction, document: StoredDocument) -> bool:
    """True if a document of shared data has an expiry time that the store's clock has reached."""
    return 0 < document.expires_at_ms <= tx.now_ms


def purge(tx: Transaction, collection: CollectionState, most: int = PURGED_MAX) -> None:
    """Remove up to `most` expired documents, those that expired first.

    Nothing is removed while documents are being moved here from other servers.
    """
    # An expired document must stay in its place, or a late copy would bring an older value back.
    if tx.receives_documents:  # mutant: R39 expired
        return
    due = sorted(
        (document.expires_at_ms, key)
        for key, document in collection.documents.items()
        if is_expired(tx, document)
    )
    for _, key in due[:most]:
        collection.drop(key)


def write(tx: Transaction, request: Write) -> Reply:
    """Write or delete documents of one collection, all or none."""
    refused = stale_reply(tx, request.origin)
    if refused is not None:
        return refused
    # The key may belong to another partition by now, so nobody would read this write (R39).
    if tx.layout != request.layout:  # mutant: R39 layout
        return Stale("layout")
    # A job that was frozen would otherwise overwrite what its successor has written (R72).
    if request.author is not None and _is_replaced(tx, request.author):
        return Stale("replaced")
    # Once a downgrade has checked the formats, no document in a newer format may appear.
    if _writes_forbidden_format(tx, request):  # mutant: R8d
        return Stale("acting")
    collection = tx.state.collections.get(request.collection, CollectionState())
    purge(tx, collection, max(PURGED_MAX, 2 * len(request.changes)))  # more than it adds
    exists: dict[str, bool] = {}  # after the earlier changes of this request
    for index, change in enumerate(request.changes):
        known = collection.documents.get(change.key)
        # The document may still be on its former server, so it must not count as absent (R39).
        # mutant: R39 expected
        if known is None and _needs_predecessor(change) and tx.receives_documents:
            return Unmoved(index)
        stamp = known.stamp if known is not None and not is_expired(tx, known) else 0
        if change.expect not in (None, stamp):
            return Mismatch(index, stamp)
        # Without a document there is no expiry to keep, and the new one would be permanent.
        keeps_ttl = isinstance(change, Put) and change.ttl_ms == KEEP_TTL
        if keeps_ttl and not exists.get(change.key, stamp):
            return Mismatch(index, 0)
        exists[change.key] = isinstance(change, Put)
    written = Written(tuple(change_document(tx, collection, change) for change in request.changes))
    if collection.last_stamp or collection.documents:
        tx.state.collections[request.collection] = collection
    return written


def _writes_forbidden_format(tx: Transaction, request: Write) -> bool:
    """True if a write uses a format that is too new during a downgrade or a probation."""
    record = tx.state.record
    return record is not None and any(
        isinstance(change, Put) and record.refuses_format(change.format)
        for change in request.changes
    )


def _needs_predecessor(change: Put | Delete) -> bool:
    """True if the result of a change depends on the document that it replaces."""
    return change.expect is not None or (isinstance(change, Put) and change.ttl_ms == KEEP_TTL)


def _expiry_ms(tx: Transaction, put: Put, before: StoredDocument | None) -> int:
    if put.ttl_ms == KEEP_TTL:
        assert before is not None
        return before.expires_at_ms
    return tx.now_ms + put.ttl_ms if put.ttl_ms else 0


def change_document(tx: Transaction, collection: CollectionState, change: Put | Delete) -> int:
    """Write or delete one document without any check, and return its new stamp or 0."""
    if isinstance(change, Delete):
        collection.drop(change.key)
        collection.skipped.pop(change.key, None)  # or an operator could bring the document back
        # Without this marker, a late copy would bring the deleted document back (R39).
        if tx.receives_documents:  # mutant: R39 deleted
            collection.documents[change.key] = DELETED
        return 0
    collection.last_stamp = max(collection.last_stamp, tx.layout * _STAMPS_PER_LAYOUT) + 1
    expires_at_ms = _expiry_ms(tx, change, collection.documents.get(change.key))
    document = StoredDocument(change.format, collection.last_stamp, change.payload, expires_at_ms)
    collection.store(change.key, document)
    return document.stamp


def fetch(tx: Transaction, request: Fetch) -> Fetched:
    """Read documents by their keys, with None for each that is missing or has expired."""
    collection = tx.state.collections.get(request.collection, CollectionState())
    among = collection.skipped if request.skipped else collection.documents
    documents = [among.get(key) for key in request.keys]
    expired = tuple(
        at for at, document in enumerate(documents) if document and is_expired(tx, document)
    )
    there = (None if at in expired else document for at, document in enumerate(documents))
    return Fetched(tuple(there), expired)


def scan(tx: Transaction, request: Scan) -> Scanned:
    """Read the next page of documents from a collection; see `Scanned`."""
    collection = tx.state.collections.get(request.collection, CollectionState())
    cursor, page = read_page(collection, request.cursor, request.count)
    if not request.expired:
        page = [(key, document) for key, document in page if not is_expired(tx, document)]
    return Scanned(cursor, tuple(page))


def read_page(
    collection: CollectionState, cursor: str, count: int
) -> tuple[str, list[tuple[str, StoredDocument]]]:
    """Return the cursor for the next page, and up to `count` documents after `cursor`.

    The cursor "0" begins a scan, and is returned at its end. Every other cursor is a dot followed
    by the last key that was returned.
    """
    after = cursor[1:] if cursor != "0" else None
    keys = sorted(key for key in collection.documents if after is None or key > after)
    page = [(key, collection.documents[key]) for key in keys[:count]]
    return (f".{keys[count - 1]}" if len(keys) > count else "0"), page
