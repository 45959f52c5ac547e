"""Partitions of the shared data, each of which can be on another server.

Theory of operation: a cluster with partitions stores each collection as several "parts", one in
each partition. Conversions, scans and counters treat a part like any other collection.

A `Layout` says how many partitions there are. While their number changes, documents can be in two
layouts; see `core/raising/repartition.py`.
"""

from __future__ import annotations

from zlib import crc32

from msgspec import Struct

PARTITIONS_MAX = 1024
CLUSTER_SLOTS = 16_384  # the number of hash slots in every Redis Cluster
_SEPARATOR = " "  # no name of a collection contains a space


class Layout(Struct, frozen=True):
    """How the shared data is divided into partitions, each of which can be on its own server.

    Attributes:
        number: Grows with each change, so that no two layouts use the same keys in a server.
        partitions: The number of partitions. If it is 1 and has never changed, the data is in the
            cluster's own store.
        generation: The id of the cluster that owns the partitions. It is "" until the number of
            partitions first changes, so that a cluster that forms anew finds the same data.
    """

    number: int = 0
    partitions: int = 1
    generation: str = ""

    @property
    def is_own_store(self) -> bool:
        """True if the shared data is not partitioned, but is in the store of the cluster itself."""
        return self.number == 0 and self.partitions == 1

    @property
    def places(self) -> tuple[Place | None, ...]:
        """All partitions of the shared data; a single None if it is in the cluster's own store."""
        if self.is_own_store:
            return (None,)
        return tuple(Place(self, partition) for partition in range(self.partitions))

    def place_of(self, key: str) -> Place | None:
        """Return the partition of shared data that holds a key; None if there are no partitions."""
        return None if self.is_own_store else Place(self, partition_of(key, self.partitions))


class Place(Struct, frozen=True):
    """One partition of the shared data, identified by its `Layout` and its number in that."""

    layout: Layout
    partition: int


def partition_of(key: str, partitions: int) -> int:
    """Return the number of the partition that a key is hashed to.

    As with the hash tags of Redis Cluster, only the text in braces counts if the key has any. So
    `{ann}:1` and `{ann}:2` are in the same partition.
    """
    _, opened, rest = key.partition("{")
    tag, closed, _ = rest.partition("}")
    counts = tag if opened and closed and tag else key
    return crc32(counts.encode("utf-8", "surrogatepass")) % partitions


def part_name(collection: str, partition: int) -> str:
    """Return the name, such as "users 3", for one partition's piece of a collection."""
    return f"{collection}{_SEPARATOR}{partition}"


def split_part_name(name: str) -> tuple[str, int | None]:
    """Split a name such as "users 3" into a collection and its partition, if it has one."""
    collection, _, partition = name.partition(_SEPARATOR)
    return collection, int(partition) if partition else None
