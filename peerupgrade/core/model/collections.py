"""Counters of shared data, as the store keeps them for each collection."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Annotated

import msgspec
from msgspec import Struct
from msgspec.structs import astuple

from peerupgrade.core.model import levels

KEEP_TTL = -1  # as the lifetime in a write: the document keeps the expiry that it has


class Parked(Struct, frozen=True):
    """A document of shared data that could not be converted, and so stays in its old format."""

    format: str
    error: str
    at_ms: int
    lost: Annotated[tuple[str, ...], levels.ANY] = ()  # the fields, if it is parked for their loss


class AcceptedLoss(Struct, frozen=True):
    """The fields that an operator has allowed one conversion of a collection to lose.

    `acting_order` is that of the cluster record during the conversion, so the consent holds for no
    other. It can be given before a downgrade, for the conversion back that follows.
    """

    acting_order: tuple[int, str] = (0, "")
    fields: tuple[str, ...] = ()

    def fields_at(self, acting_order: tuple[int, str]) -> tuple[str, ...]:
        """Return the fields that the conversion at this acting version may lose."""
        return self.fields if acting_order == self.acting_order else ()


class CollectionView(Struct, frozen=True):
    """The store's counters for one collection of shared data, without the documents themselves.

    Attributes:
        counts: The number of documents in each format.
        parked: The documents that could not be converted, by key.
        skipped: The number of documents that an operator has decided to leave unconverted.
        converter: The node that converts the collection; "" if none has begun.
        converted: The number of documents converted since the acting version last rose.
        started_at_ms: When that conversion began, by the store's clock.
        former: The formats from which documents were ever converted. A stored collection may
            lack some.
        accepted: The latest loss that an operator has accepted.
    """

    counts: Mapping[str, int] = msgspec.field(default_factory=dict)
    parked: Mapping[str, Parked] = msgspec.field(default_factory=dict)
    skipped: int = 0
    converter: str = ""
    converted: int = 0
    started_at_ms: int = 0
    former: frozenset[str] = frozenset()
    accepted: AcceptedLoss = AcceptedLoss()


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
        accepted=max((part.accepted for part in parts), key=astuple, default=AcceptedLoss()),
    )
