"""Counters of shared data, as the store keeps them for each collection."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

import msgspec
from msgspec import Struct

KEEP_TTL = -1  # as the lifetime in a write: the document keeps the expiry that it has


class Parked(Struct, frozen=True):
    """A document of shared data that could not be converted, and so stays in its old format."""

    format: str
    error: str
    at_ms: int


class Losses(Struct, frozen=True):
    """The store's count of what a conversion back has lost; see `core/data/lost_fields.py`.

    Attributes:
        downgrade: The cluster's number of downgrades at that time, which identifies the conversion.
        compared: The number of documents that were compared with their originals.
        fields: For each field that was lost or changed, the number of documents.
    """

    downgrade: int = 0
    compared: int = 0
    fields: Mapping[str, int] = msgspec.field(default_factory=dict)


class CollectionView(Struct, frozen=True):
    """The store's counters for one collection of shared data, without the documents themselves.

    Attributes:
        counts: The number of documents in each format.
        parked: The documents that could not be converted, by key.
        skipped: The number of documents that an operator has decided to leave unconverted.
        converter: The node that converts the collection; "" if none has begun.
        converted: The number of documents converted since the acting version last rose.
        started_at_ms: When that conversion began, by the store's clock.
        former: The formats from which documents were ever converted. Release 0.4.0 and older
            have not noted them.
        raised_revision: The change of the acting version to which `converted` belongs.
        losses: What the latest conversion back has lost. `merged` leaves this and `raised_revision`
            out, because each partition may have them from another conversion.
    """

    counts: Mapping[str, int] = msgspec.field(default_factory=dict)
    parked: Mapping[str, Parked] = msgspec.field(default_factory=dict)
    skipped: int = 0
    converter: str = ""
    converted: int = 0
    started_at_ms: int = 0
    former: frozenset[str] = frozenset()
    raised_revision: int = 0
    losses: Losses = Losses()


def merged(parts: Sequence[CollectionView]) -> CollectionView:
    """Add up the document counters of a collection's partitions."""
    if len(parts) == 1:
        return parts[0]
    counts = Counter[str]()
    for part in parts:
        counts.update(part.counts)
    begun = [part for part in parts if part.started_at_ms]
    return CollectionView(
        counts=counts,
        parked={key: parked for part in parts for key, parked in part.parked.items()},
        skipped=sum(part.skipped for part in parts),
        converter=", ".join(sorted({part.converter for part in parts if part.converter})),
        converted=sum(part.converted for part in parts),
        started_at_ms=min((part.started_at_ms for part in begun), default=0),
        former=frozenset[str]().union(*(part.former for part in parts)),
    )
