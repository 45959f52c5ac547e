"""The names of a cluster's keys and pub/sub channels in Redis."""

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
    """The names of one cluster's keys and pub/sub channels in Redis.

    All contain the cluster's name in braces, so a Redis Cluster keeps them on the same server.
    """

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
        """The key of the hash with the cluster's state, and with internal fields of the scripts."""
        return self._named("record")

    @property
    def members(self) -> str:
        """The key of the hash that maps the name of each member to its state."""
        return self._named("members")

    @property
    def excluded(self) -> str:
        """The key of the hash that records, by name, the members that were removed by force."""
        return self._named("excluded")

    @property
    def history(self) -> str:
        """The key of the stream that logs the changes of the cluster."""
        return self._named("history")

    def notes(self, book: str) -> str:
        """Return the key of a hash in which nodes keep notes, such as sent notifications."""
        return self._named(book)

    @property
    def lock(self) -> str:
        """The key of the master's lock on each lock server, whose value is the master's token."""
        return self._named("lock")

    @property
    def epoch(self) -> str:
        """The key under which a server of the master's election keeps the highest epoch."""
        return self._named("epoch")

    @property
    def writers(self) -> str:
        """The key of the hash of the members that may write to one part of the shared data."""
        return self._named("writers")

    @property
    def gossip_key(self) -> str:
        """The key of the hash with the secret that encrypts gossip, for nodes without a keyring."""
        return self._named("gossip-key")

    @property
    def receipts(self) -> str:
        """The key of the hash in which an anonymous store notes its latest writes."""
        return self._named("receipts")

    @property
    def ahead(self) -> str:
        """The key of the hash with a raise that waits for acknowledgements. It expires."""
        return self._named("ahead")

    @property
    def probe(self) -> str:
        """The key that is used to test whether the server accepts writes."""
        return self._named("probe")

    @property
    def kinds(self) -> dict[str, str]:
        """The expected Redis type of each of the cluster's keys, except those of shared data."""
        hashes = (self.record, self.members, self.excluded, self.steps, *map(self.notes, BOOKS))
        return {
            **dict.fromkeys(hashes, "hash"),
            self.gossip_key: "hash",
            self.receipts: "hash",
            self.history: "stream",
            self.collections: "set",
            self.lock: "string",
            self.epoch: "string",
        }

    @property
    def control(self) -> tuple[str, ...]:
        """The keys that are passed to every Lua script about the cluster's state and members."""
        return (self.record, self.members, self.excluded, self.history, self.lock)

    @property
    def collections(self) -> str:
        """The key of the set with the names of all collections of shared data."""
        return self._named("collections")

    @property
    def steps(self) -> str:
        """The key of the hash with the progress of the application's hooks."""
        return self._named("steps")

    def records(self, collection: str) -> str:
        """Return the key of the hash that holds the documents of a collection."""
        return self._named(f"data:{collection}")

    def data(self, collection: str) -> tuple[str, ...]:
        """Return a collection's keys for records and bookkeeping, in the Lua scripts' order."""
        kinds = ("about", "expiry", "parked", "skipped")
        named = (self._named(f"{kind}:{collection}") for kind in kinds)
        return (self.records(collection), *named, self.collections)

    @property
    def record_channel(self) -> str:
        """The pub/sub channel on which all nodes hear about changes of the cluster's state."""
        return self._named("record!")

    def targets(self, database: int) -> tuple[str, str]:
        """Return the channels of the record and the members, in the form of `_broadcast.lua`."""
        return f"{database}{self.record_channel}", f"{database}{self.members_channel}"

    def node_channel(self, node_id: str) -> str:
        """Return the pub/sub channel for messages to one node."""
        return f"{self.record_channel}{node_id}"

    @property
    def members_channel(self) -> str:
        """The pub/sub channel on which the master hears about changes of members."""
        return self._named("members!")


def slot_of(cluster: str) -> int:
    """Return the Redis Cluster hash slot of the keys that belong to this cluster name."""
    return crc_hqx(cluster.encode(), 0) % CLUSTER_SLOTS


@lru_cache(maxsize=8)
def partition_names(cluster: str, layout: Layout) -> Sequence[str]:
    """Return the name that each partition of a layout uses in its Redis keys.

    A later layout has other names. Their hash slots are evenly spaced, so that each primary of a
    Redis Cluster gets its share of them.
    """
    partitions = layout.partitions
    share, names = CLUSTER_SLOTS / partitions, dict[int, str]()
    series = f"{cluster}/{partitions}"
    if layout.number:
        series += f".{layout.number}.{layout.generation}"
    for number in count():
        name = f"{series}.{number}"
        partition, place = divmod(slot_of(name) / share, 1)
        if 0.4 < place < 0.6:
            names.setdefault(int(partition), name)
            if len(names) == partitions:
                break
    return [names[partition] for partition in range(partitions)]
