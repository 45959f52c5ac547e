"""Tries out a conversion of shared data on the live documents, without writing.

Theory of operation: a scan returns documents in no particular order, so the first ones are a
sample. Documents in an older format are converted with the real codecs, and then converted back, as
a newer release does when it writes for older ones. The store counts how many there are, so the scan
ends with the last of them.

A rehearsal of all documents consists of parts, each of which continues the scan for a few seconds.
Only the end of the scan ends it, because documents may be written meanwhile.

For the preview of a downgrade, the documents have a newer format, and take the opposite trip.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Mapping
from contextlib import suppress

import msgspec

from peerupgrade.adapters.ports import Store
from peerupgrade.core.data.field_names import add_names
from peerupgrade.core.data.rehearsal import END, FAILURES_MAX, Failure, Part, Rehearsal
from peerupgrade.core.messages.replies import Failed, Scanned
from peerupgrade.core.messages.requests import Scan, StoredDocument
from peerupgrade.core.model.collections import CollectionView, merged
from peerupgrade.core.model.versions import Version
from peerupgrade.errors import UnavailableError
from peerupgrade.runtime.collections.formats import Formats
from peerupgrade.runtime.collections.losses import UpgradeLosses, find_unkept
from peerupgrade.runtime.collections.round_trips import convert, lossy_argument

_PAGE_DOCUMENTS = 100
_PART_S = 4.0
# In this many documents, and in each with another set of fields, each field is changed to see
# whether the older format keeps the change.
_UNKEPT_DOCUMENTS = 10


async def rehearse(
    formats: Formats,
    store: Store,
    version: Version,
    parts: Mapping[str, CollectionView],
    sample: int,
) -> Rehearsal:
    """Try converting up to `sample` documents to the format of `version`, without writing them.

    The documents are those of the collection (a named set of shared data) to which `formats`
    belongs. Return the numbers of successes and failures, with sizes and timings. `parts` has the
    document counts of each part into which the collection is split across servers; there may be
    only one.

    Raises:
        UnavailableError: The store does not answer.
        DataError: No format is registered for this version.
    """
    rehearsal = _begin(formats, version, parts)
    losses = UpgradeLosses(formats, rehearsal.target)
    cursor, sample = "", min(sample, rehearsal.to_convert)
    while cursor != END and rehearsal.sampled < sample:
        cursor, due = await _read_page(store, rehearsal, cursor)
        for key, document in due:
            if rehearsal.sampled == sample:
                return rehearsal
            _try_document(rehearsal, formats, losses, key, document)
            await asyncio.sleep(0)  # the node goes on serving
    rehearsal.cursor = END if cursor == END else ""
    return rehearsal


async def rehearse_part(
    formats: Formats,
    store: Store,
    version: Version,
    parts: Mapping[str, CollectionView],
    part: Part,
) -> Rehearsal:
    """Like `rehearse`, but try every document from the cursor of `part` on, for a few seconds."""
    rehearsal = _begin(formats, version, parts)
    losses, clock = UpgradeLosses(formats, rehearsal.target), asyncio.get_running_loop().time
    pauses_s = clock() + _PART_S
    ends_s = math.inf if part.within_s is None else clock() + part.within_s
    cursor = part.cursor
    while True:
        cursor, due = await _read_page(store, rehearsal, cursor)
        for key, document in due:
            if rehearsal.sampled and clock() >= ends_s:
                return rehearsal  # without a cursor, because none leads into the middle of a page
            _try_document(rehearsal, formats, losses, key, document)
            await asyncio.sleep(0)  # the node goes on serving
        if cursor != END and clock() >= ends_s:
            return rehearsal
        if cursor == END or clock() >= pauses_s:
            rehearsal.cursor = cursor
            return rehearsal


def _begin(formats: Formats, version: Version, parts: Mapping[str, CollectionView]) -> Rehearsal:
    records = dict(merged(list(parts.values())).counts)
    return Rehearsal(formats.collection, formats.written_at(version), records)


async def _read_page(
    store: Store, rehearsal: Rehearsal, cursor: str
) -> tuple[str, list[tuple[str, StoredDocument]]]:
    """Return the cursor after the next page, and that page's documents in other formats."""
    began_s = time.perf_counter()
    reply = await store.call(Scan(rehearsal.collection, cursor or "0", _PAGE_DOCUMENTS))
    if not isinstance(reply, Scanned):
        reason = reply.reason if isinstance(reply, Failed) else repr(reply)
        raise UnavailableError(f"{rehearsal.collection!r} cannot be read: {reason}")
    rehearsal.store_s += time.perf_counter() - began_s
    rehearsal.scanned += len(reply.documents)
    return reply.cursor, [one for one in reply.documents if one[1].format != rehearsal.target]


def _try_document(
    rehearsal: Rehearsal,
    formats: Formats,
    losses: UpgradeLosses,
    key: str,
    document: StoredDocument,
) -> None:
    rehearsal.sampled += 1
    began_s = time.perf_counter()
    converted = convert(formats, key, document, rehearsal.target)
    rehearsal.codec_s += time.perf_counter() - began_s
    error = converted.error
    is_convertible = not error or bool(converted.lost)
    rehearsal.converted += is_convertible
    if is_convertible and formats.is_newer(document.format, rehearsal.target):
        # An operator may accept these with the command that begins the conversion.
        add_names(rehearsal.unkept, converted.lost)
        error = ""
    elif is_convertible:
        is_reversible = formats.is_reversible(rehearsal.target, document.format)
        rehearsal.is_reversible &= is_reversible
        if error:
            error += f"; to give that up, add {lossy_argument(converted.lost)} to the format"
        else:
            rehearsal.bytes_before += len(document.payload)
            rehearsal.bytes_after += len(converted.payload)
            newer = StoredDocument(rehearsal.target, 0, converted.payload)
            is_due = losses.has_new_fields(newer) or rehearsal.converted <= _UNKEPT_DOCUMENTS
            if is_reversible and is_due:
                add_names(rehearsal.unkept, find_unkept(formats, newer, document.format))
        if error or not is_reversible:  # a document that comes back unchanged has lost nothing
            with suppress(RecursionError, msgspec.MsgspecError):  # it cannot be examined
                rehearsal.dropped |= losses.find(document)
    if error:
        rehearsal.failed += 1
        if len(rehearsal.failures) < FAILURES_MAX:
            rehearsal.failures.append(Failure(key, document.format, error))
