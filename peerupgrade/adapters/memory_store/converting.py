"""Requests to convert shared data to the formats of the acting version.

Theory of operation: a converter takes a batch of a collection (some documents in older formats),
converts them outside the store, and returns them with its next request. A document is written only
if it still has the format and stamp (a number that changes with each write) with which it was read
(R28). So each document is converted exactly once, and concurrent writes of the application are
kept.

The saved position of the conversion advances in the transaction that writes a batch, so it is never
ahead of the work. That position only says where to continue. Whether everything is converted is
known from the counters, which every write maintains, and from a final scan by the master, the
audit.

If a scan and the counters disagree, the scan is right. The store refuses new writes in older
formats (R8), so no older document can appear in the part that was already scanned, unless the
server process changes. A complete pass without any older document therefore corrects the counters,
and so does an audit that finds one. For the same reason, a new master can continue its
predecessor's audit, if that audit began after all members had confirmed the acting version.

"Older" stands for any format but the target. After a downgrade, those are the newer formats.
"""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.adapters.memory_store.documents import is_expired, purge, read_page, stale_reply
from peerupgrade.adapters.memory_store.state import Checkpoint, CollectionState, Pass, Transaction
from peerupgrade.core.messages.replies import (
    Audited,
    Batch,
    Conflict,
    Fenced,
    NoBatch,
    NothingToConvert,
    Reply,
    Resolved,
    Unverified,
)
from peerupgrade.core.messages.requests import (
    DROP_PAGE,
    Audit,
    Conversion,
    Convert,
    Resolve,
    StoredDocument,
)
from peerupgrade.core.model.collections import AcceptedLoss, Parked
from peerupgrade.core.model.history import HistoryKind

PARKED_MAX = 1000  # more failures mean that the codec is broken, not the documents


def convert(tx: Transaction, request: Convert) -> Reply:
    """Write a batch of converted documents, save the progress, and reply with the next, if any."""
    refused = stale_reply(tx, request.origin)
    if refused is not None:
        return refused
    record = tx.state.record
    assert record is not None
    # Conversion needs all members to have switched, and a store that has lost no writes.
    if not record.is_converting or record.identity != tx.identity:  # R13, R16; mutant: R28b
        return NothingToConvert()
    collection = tx.state.collections.get(request.collection)
    if collection is None:
        return NoBatch("done")
    purge(tx, collection)
    # A failure says nothing about the conversion in the other direction.
    if collection.checkpoint and collection.checkpoint.raised_revision != record.raised_revision:
        collection.parked.clear()  # mutant: R89 parked
    checkpoint = _checkpoint(tx, collection.checkpoint, record.raised_revision)
    # An operator may have accepted a loss since the batch was read. The next pass finds those.
    is_current = request.accepted == collection.accepted
    results = [result for result in request.results if is_current or not result.lost]
    converted = sum(_write_converted(tx, collection, request.target, result) for result in results)
    # The clock may have been set back since another node got its batch (R95).
    until_ms = min(checkpoint.until_ms, tx.now_ms + request.lease_ms)  # mutant: R95 converter
    checkpoint = collection.checkpoint = replace(
        checkpoint, converted=checkpoint.converted + converted, until_ms=until_ms
    )
    origin = request.origin
    mine = checkpoint.converter == origin.id and checkpoint.incarnation == origin.incarnation
    if not mine and tx.now_ms < checkpoint.until_ms:
        return NoBatch("taken", checkpoint.until_ms - tx.now_ms)
    if not all(_is_processed(collection, result) for result in results):
        return NoBatch("full")
    if request.batch_start == checkpoint.cursor:
        checkpoint = collection.checkpoint = _advanced(collection, checkpoint, request)
    older = sum(_older_counts(collection, request.target).values())
    if older <= len(collection.parked):
        return NoBatch("done")
    return _next_batch(tx, collection, checkpoint, request)


def _checkpoint(tx: Transaction, known: Checkpoint | None, raised_revision: int) -> Checkpoint:
    """Return the progress from which a conversion of documents to a new format continues.

    The conversion starts over whenever the acting version has changed, and its scan returns to the
    first document if the store's server process was replaced. `known` is the saved progress, if
    any. `raised_revision` is the number of the state change that set the current acting version.
    """
    if known is None or known.raised_revision != raised_revision:
        return Checkpoint(raised_revision, tx.identity, started_at_ms=tx.now_ms)
    if known.identity != tx.identity:
        return replace(known, identity=tx.identity, cursor="0", older=False)
    return known


def _unchanged_document(collection: CollectionState, result: Conversion) -> StoredDocument | None:
    """Return the document that `result` was converted from; None if it has changed or is gone."""
    document = collection.documents.get(result.key)
    # Storing the conversion of a changed document would overwrite the newer value (R28).
    # mutant: R28
    same = document is not None and (document.format, document.stamp) == (
        result.format,
        result.stamp,
    )
    return document if same else None


def _write_converted(
    tx: Transaction, collection: CollectionState, target: str, result: Conversion
) -> bool:
    """Store a converted document, or note that its conversion has failed.

    Return True if the document was stored. One that has changed since it was read is left as it is,
    so that the newer write is kept (R28). `target` is the document's new format.
    """
    document = _unchanged_document(collection, result)
    if document is None:
        return False
    if result.error:
        if len(collection.parked) < PARKED_MAX:
            collection.parked[result.key] = Parked(
                result.format, result.error, tx.now_ms, result.lost
            )
        return False
    collection.store(result.key, replace(document, format=target, payload=result.payload))
    collection.former |= {result.format}
    return True


def _is_processed(collection: CollectionState, result: Conversion) -> bool:
    """Return whether the conversion may move past a document without losing track of it.

    The result is False only if the document failed to convert, has not changed since, and is
    missing from the list of failures because that list was full.
    """
    return (
        not result.error
        or result.key in collection.parked
        or _unchanged_document(collection, result) is None
    )


def _advanced(collection: CollectionState, checkpoint: Checkpoint, request: Convert) -> Checkpoint:
    """Return the position from which a conversion of documents continues after a batch.

    At the end of the collection, the conversion returns to the first document. If that whole pass
    has found nothing to convert, the collection's counts of documents in older formats are
    corrected, so that they include only the documents whose conversion has failed.
    """
    if request.batch_end != "0":
        return replace(checkpoint, cursor=request.batch_end)
    if not checkpoint.older:  # a complete pass has found no older document
        for format_ in _older_counts(collection, request.target):
            real = sum(parked.format == format_ for parked in collection.parked.values())
            collection.count(format_, real - collection.counts[format_])
    return replace(checkpoint, cursor="0", older=False)


def _older_counts(collection: CollectionState, target: str) -> dict[str, int]:
    return {format_: n for format_, n in collection.counts.items() if format_ != target}


def _next_batch(
    tx: Transaction, collection: CollectionState, checkpoint: Checkpoint, request: Convert
) -> Batch:
    """Return the next batch of documents to convert, and reserve it for the requesting node."""
    next_cursor, page = read_page(collection, checkpoint.cursor, request.count)
    batch = tuple(
        (key, document)
        for key, document in page
        if document.format != request.target
        and key not in collection.parked
        and not is_expired(tx, document)
    )
    # The cursor stays until the batch is written, or a converter that dies would leave a gap.
    collection.checkpoint = replace(  # mutant: R28c
        checkpoint,
        older=checkpoint.older or bool(batch),
        converter=request.origin.id,
        incarnation=request.origin.incarnation,
        until_ms=tx.now_ms + request.lease_ms,
    )
    return Batch(checkpoint.cursor, next_cursor, batch, collection.accepted)


def audit(tx: Transaction, request: Audit) -> Reply:
    """Count the older documents in the next batch of the master's scan; see `Audit`."""
    state, record = tx.state, tx.state.record
    # A newer master has taken over (R1).
    if record is None or tx.is_fenced(request.epoch, request.token):
        return Fenced(tx.view)
    if record.identity != tx.identity:  # the store may have lost writes (R16)
        return Unverified(tx.view)
    collection = state.collections.get(request.collection, CollectionState())
    purge(tx, collection)
    now = Pass(record.raised_revision, tx.identity)
    checkpoint = collection.audit or now
    if checkpoint.raised_revision != now.raised_revision or checkpoint.identity != now.identity:
        checkpoint = now
    if checkpoint.ended:
        return Audited(True, 0)
    next_cursor, page = read_page(collection, checkpoint.cursor, request.count)
    older = [
        document.format
        for _, document in page
        if document.format != request.target and not is_expired(tx, document)
    ]
    for format_ in set(older) - set(collection.counts):
        collection.count(format_, older.count(format_))
    # Until all members have switched, older documents could still appear behind the scan (R13).
    if not record.is_settled:  # mutant: R13a
        return Audited(False, len(older))
    collection.audit = (
        now if older else replace(checkpoint, cursor=next_cursor, ended=next_cursor == "0")
    )
    return Audited(collection.audit.ended, len(older))


def resolve(tx: Transaction, request: Resolve) -> Reply:
    """Retry, skip or delete documents that could not be converted, as an operator has decided."""
    record = tx.state.record
    if record is None or record.identity != tx.identity:  # the store may have lost writes (R16)
        return Unverified(tx.view)
    # During a move, a document may have a copy on another server, which this would not change.
    if record.repartition is not None:  # mutant: R39 resolved
        return Conflict(tx.view)
    collection = tx.state.collections.get(request.collection, CollectionState())
    if request.action == "drop":
        return Resolved(_drop(tx, collection, request))
    if request.action == "restore":
        # The master has checked the formats for a downgrade, or is about to (R8).
        return Conflict(tx.view) if record.downgrade else _restore(tx, collection, request)
    if request.action == "accept":
        collection.accepted = request.accepted if request.accepted.fields else AcceptedLoss()
        if fields := ", ".join(request.accepted.fields):
            what = f"{request.collection}: {fields}"
            tx.add_history(HistoryKind.LOSS_ACCEPTED, request.by, what, record)
        return Resolved(0)
    among = collection.skipped if request.action == "discard" else collection.parked
    # If the operator has named a key, the other documents must not be skipped or deleted.
    keys = [key for key in among if request.key in ("", key)]  # mutant: parked key
    occupied = 0
    for key in keys:
        if request.action in ("retry", "discard"):
            del among[key]
        elif request.action != "skip":
            collection.drop(key)
        elif (earlier := collection.skipped.get(key)) and not is_expired(tx, earlier):
            occupied += 1
        # A skipped document is only set aside, so that the operator can restore it.
        elif stored := collection.drop(key):
            collection.skipped[key] = stored  # mutant: parked kept
    return Resolved(_conclude(tx, request, len(keys) - occupied), occupied)


def _conclude(tx: Transaction, request: Resolve, here: int) -> int:
    """Note a decision in the history, and return its number of documents in all partitions."""
    record, count = tx.state.record, here + request.done
    assert record is not None
    kind = f"{HistoryKind.PARKED} {request.action}"
    what = f"{request.collection}/{request.key or f'{count} records'}"
    if count and request.is_final and request.action in ("retry", "restore"):
        revision = record.revision + 1
        tx.write(
            replace(record, revision=revision, retried_revision=revision), kind, request.by, what
        )
    elif count:
        tx.add_history(kind, request.by, what, record)
    return count


def _restore(tx: Transaction, collection: CollectionState, request: Resolve) -> Resolved:
    """Bring skipped documents back as they were. Those that have expired meanwhile are deleted."""
    count, replaced, unreadable = 0, 0, 0
    for key in [key for key in collection.skipped if request.key in ("", key)]:
        skipped, present = collection.skipped[key], collection.documents.get(key)
        if is_expired(tx, skipped):
            del collection.skipped[key]
        elif present is not None and not is_expired(tx, present):
            replaced += 1
        elif skipped.format not in request.formats:
            unreadable += 1
        else:
            collection.store(key, collection.skipped.pop(key))
            count += 1
    return Resolved(_conclude(tx, request, count), replaced, unreadable)


def _drop(tx: Transaction, collection: CollectionState, request: Resolve) -> int:
    """Delete the next page's documents that have certain formats, or note the end of that."""
    if not request.formats:
        if request.done:
            what = f"{request.collection}/{request.done} records"
            tx.add_history(HistoryKind.RECORDS_DELETED, request.by, what, tx.state.record)
        return request.done
    collection.drop_cursor, page = read_page(collection, collection.drop_cursor, DROP_PAGE)
    # Documents in other formats are still in use, and must stay.
    # mutant: dropped formats
    keys = [key for key, document in page if document.format in request.formats]
    for key in keys:
        collection.drop(key)
    return len(keys) + request.done
