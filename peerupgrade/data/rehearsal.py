"""Rehearses a conversion on a sample of the live documents, without writing.

Theory of operation: a scan returns documents in no particular order, so the first ones are a
sample. Documents in an older format are converted with the real codecs, and then converted back, as
a newer release does when it writes for older ones. The store counts how many there are, so the scan
ends with the last of them.
"""

from __future__ import annotations

import time
from collections.abc import Mapping

from peerupgrade.core.data.rehearsal import FAILURES_MAX, Failure, Rehearsal
from peerupgrade.core.messages.replies import Failed, Scanned
from peerupgrade.core.messages.requests import Scan, StoredDocument
from peerupgrade.core.model.collections import CollectionView, merged
from peerupgrade.core.model.versions import Version
from peerupgrade.data.formats import Formats
from peerupgrade.errors import UnavailableError
from peerupgrade.ports import Store

_PAGE_DOCUMENTS = 100
_UNKEPT_DOCUMENTS = 10  # whose fields are changed, one by one, to see whether they are kept


async def rehearse(
    formats: Formats,
    store: Store,
    version: Version,
    parts: Mapping[str, CollectionView],
    sample: int,
) -> Rehearsal:
    """Convert up to `sample` documents of a collection to the format of `version`, writing none.

    Args:
        formats: of the collection.
        store: has the documents.
        version: to convert to.
        parts: name -> counters of each part of the collection; one without partitions is one part.
        sample: number of documents.

    Raises:
        UnavailableError: the store does not answer.
        DataError: no format is registered for this version.
    """
    records = dict(merged(list(parts.values())).counts)
    found = Rehearsal(formats.collection, formats.written_at(version), records)
    cursor, sample = "", min(sample, found.to_convert)
    while cursor != "0" and found.sampled < sample:
        began_s = time.perf_counter()
        reply = await store.call(Scan(formats.collection, cursor or "0", _PAGE_DOCUMENTS))
        if not isinstance(reply, Scanned):
            reason = reply.reason if isinstance(reply, Failed) else repr(reply)
            raise UnavailableError(f"{formats.collection!r} cannot be read: {reason}")
        found.store_s += time.perf_counter() - began_s
        found.scanned += len(reply.documents)
        for key, document in reply.documents:
            if document.format != found.target and found.sampled < sample:
                _try_document(found, formats, key, document)
        cursor = reply.cursor
    return found


def _try_document(found: Rehearsal, formats: Formats, key: str, document: StoredDocument) -> None:
    found.sampled += 1
    began_s = time.perf_counter()
    converted = formats.convert(key, document, found.target)
    found.codec_s += time.perf_counter() - began_s
    error = converted.error
    if not error:
        found.converted += 1
        found.bytes_before += len(document.payload)
        found.bytes_after += len(converted.payload)
        if formats.is_reversible(found.target, document.format):
            newer = StoredDocument(found.target, 0, converted.payload)
            error = formats.find_loss(newer, document)
            if found.converted <= _UNKEPT_DOCUMENTS:
                found.unkept |= formats.find_unkept(newer, document.format)
        else:
            found.is_reversible = False
    if error:
        found.failed += 1
        if len(found.failures) < FAILURES_MAX:
            found.failures.append(Failure(key, document.format, error))
