"""Partitions of the shared data, each of which can be on another server.

Theory of operation: a cluster with partitions stores each collection as several ones, one in each
partition. Conversions, scans and counters treat them like any other collections.

A `Layout` says how many partitions there are. While their number changes, documents can be in two
layouts; see `core/raising/repartition.py`.
"""

from __future__ import annotations

from zlib import crc32

from msgspec import Struct

PARTITIONS_MAX = 1024
CLUSTER_SLOTS = 16_384  # of every Redis Cluster
_SEPARATOR = " "  # no collection has one in its name


class Layout(Struct, frozen=True):
    """How the shared data is divided.

    Attributes:
        number: grows with each change, so that no two layouts use the same keys.
        partitions: how many there are. The first layout may have none: then its only place is the
            cluster's own store.
        generation: of the cluster; "" for the first layout, which a new cluster takes over.
    """

    number: int = 0
    partitions: int = 1
    generation: str = ""

    @property
    def is_own_store(self) -> bool:
        """True if the shared data is in the cluster's own store."""
        return self.number == 0 and self.partitions == 1

    @property
    def places(self) -> tuple[Place | None, ...]:
        """All places of shared data; None: the cluster's own store."""
        if self.is_own_store:
            return (None,)
        return tuple(Place(self, partition) for partition in range(self.partitions))

    def place_of(self, key: str) -> Place | None:
        """Return the place of a key."""
        return None if self.is_own_store else Place(self, partition_of(key, self.partitions))


class Place(Struct, frozen=True):
    """A partition of a layout."""

    layout: Layout
    partition: int


def partition_of(key: str, partitions: int) -> int:
    """Return the partition of a key.

    If the key has a text in braces, only that counts: `{ann}:1` and `{ann}:2` are together.
    """
    _, opened, rest = key.partition("{")
    tag, closed, _ = rest.partition("}")
    counts = tag if opened and closed and tag else key
    return crc32(counts.encode("utf-8", "surrogatepass")) % partitions


def part_name(collection: str, partition: int) -> str:
    """Return the name of the part of a collection that is in a partition."""
    return f"{collection}{_SEPARATOR}{partition}"


def split_part_name(name: str) -> tuple[str, int | None]:
    """Return the collection and the partition of a part; None: the collection has no partitions."""
    collection, _, partition = name.partition(_SEPARATOR)
    return collection, int(partition) if partition else None
