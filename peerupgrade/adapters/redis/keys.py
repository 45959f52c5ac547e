"""Names of the keys and channels of a cluster."""

from __future__ import annotations

from binascii import crc_hqx
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import count

from peerupgrade.core.model.partitions import CLUSTER_SLOTS, Layout
from peerupgrade.errors import ConfigError

BOOKS = ("told", "told-url", "raises", "commands")  # see `ports.Store.read_notes`


@dataclass(frozen=True, slots=True)
class Keys:
    """Names of the keys and channels; their braces put all keys into the same slot."""

    cluster: str

    def __post_init__(self) -> None:
        if not self.cluster or set(self.cluster) & set("{}"):
            raise ConfigError(
                f"the cluster name {self.cluster!r} cannot be used in a key",
                hint="choose a name without { and }",
            )

    def _named(self, name: str) -> str:
        return f"pu:{{{self.cluster}}}:{name}"

    @property
    def record(self) -> str:
        """A hash: the cluster record, and internal fields of the scripts."""
        return self._named("record")

    @property
    def members(self) -> str:
        """A hash: id -> member."""
        return self._named("members")

    @property
    def excluded(self) -> str:
        """A hash: id -> tombstone."""
        return self._named("excluded")

    @property
    def history(self) -> str:
        """A stream."""
        return self._named("history")

    def notes(self, book: str) -> str:
        """Return the name of a hash in which masters note something for each other."""
        return self._named(book)

    @property
    def lock(self) -> str:
        """A string on every lock server: the token of the master."""
        return self._named("lock")

    @property
    def epoch(self) -> str:
        """A string on every lock server: the highest epoch that it knows."""
        return self._named("epoch")

    @property
    def writers(self) -> str:
        """A hash, only in a partition: id -> the incarnation that may write."""
        return self._named("writers")

    @property
    def probe(self) -> str:
        """A key that tests whether the server accepts writes."""
        return self._named("probe")

    @property
    def kinds(self) -> dict[str, str]:
        """Types of all keys except those of the shared data."""
        hashes = (self.record, self.members, self.excluded, self.steps, *map(self.notes, BOOKS))
        return {
            **dict.fromkeys(hashes, "hash"),
            self.history: "stream",
            self.collections: "set",
            self.lock: "string",
            self.epoch: "string",
        }

    @property
    def control(self) -> tuple[str, ...]:
        """Keys of every script about the record and the members."""
        return (self.record, self.members, self.excluded, self.history, self.lock)

    @property
    def collections(self) -> str:
        """A set: the names of all collections."""
        return self._named("collections")

    @property
    def steps(self) -> str:
        """A hash: progress of the application's hooks."""
        return self._named("steps")

    def records(self, collection: str) -> str:
        """A hash: key -> record."""
        return self._named(f"data:{collection}")

    def data(self, collection: str) -> tuple[str, ...]:
        """Return the keys of every script about shared data, in the order of `_data.lua`."""
        parts = ("about", "expiry", "parked", "skipped")
        named = (self._named(f"{part}:{collection}") for part in parts)
        return (self.records(collection), *named, self.collections)

    @property
    def record_channel(self) -> str:
        """Channel of all nodes."""
        return self._named("record!")

    def node_channel(self, node_id: str) -> str:
        """Return the channel of one node."""
        return f"{self.record_channel}{node_id}"

    @property
    def members_channel(self) -> str:
        """Channel of the master."""
        return self._named("members!")


def slot_of(cluster: str) -> int:
    """Return the slot of a Redis Cluster that has the keys of a cluster of nodes."""
    return crc_hqx(cluster.encode(), 0) % CLUSTER_SLOTS


@lru_cache(maxsize=8)
def partition_names(cluster: str, layout: Layout) -> Sequence[str]:
    """Return the names under which the partitions of a layout have their keys.

    The names are chosen so that the slots of the partitions are evenly spaced. So each primary of a
    Redis Cluster gets its share of them.
    """
    partitions = layout.partitions
    share, found = CLUSTER_SLOTS / partitions, dict[int, str]()
    series = f"{cluster}/{partitions}"
    if layout.number:
        series += f".{layout.number}.{layout.generation}"
    for number in count():
        name = f"{series}.{number}"
        partition, place = divmod(slot_of(name) / share, 1)
        if 0.4 < place < 0.6:
            found.setdefault(int(partition), name)
            if len(found) == partitions:
                break
    return [found[partition] for partition in range(partitions)]
