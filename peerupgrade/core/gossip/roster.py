"""All nodes known by gossip, each with its latest heartbeat."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Mapping, MutableMapping, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import overload

from msgspec.structs import replace

from peerupgrade.core.messages.packets import Condition, Heartbeat
from peerupgrade.core.model.record import ClusterRecord

_RANK = {condition: rank for rank, condition in enumerate(Condition)}
_ABSENT = (Condition.FAILED, Condition.LEFT)


def supersedes(new: Heartbeat, known: Heartbeat) -> bool:
    """True if `new` is newer gossip about a node than `known`, and so replaces it.

    Gossip from a later start of the node ("incarnation") is newer, and within one start, gossip
    with a higher number. With equal numbers, the worse condition counts, such as failed over alive,
    until the node refutes it with a higher number.
    """
    # Packets arrive in any order, so old gossip must not revive a dead node or accuse a living one.
    return _order(new) > _order(known)  # mutant: heartbeat


def _order(heartbeat: Heartbeat) -> tuple[int, int, int]:
    return (heartbeat.incarnation, heartbeat.number, _RANK[heartbeat.condition])


def is_present(heartbeat: Heartbeat) -> bool:
    """True unless a node's gossiped state says that it has failed or left."""
    return heartbeat.condition not in _ABSENT


def settled_version(record: ClusterRecord | None) -> str:
    """Return the version that all serving members have confirmed; "" in the middle of a raise."""
    return str(record.acting) if record is not None and record.is_settled else ""


def as_implied(heartbeat: Heartbeat, record: ClusterRecord | None) -> Heartbeat:
    """Return a heartbeat with the operating version that a settled record implies.

    Nodes do not gossip such a switch. A node that is no longer alive follows no later record.
    """
    version = settled_version(record)
    if not version or heartbeat.operating in ("", version):
        return heartbeat
    follows = heartbeat.condition is Condition.ALIVE and not heartbeat.lags
    return replace(heartbeat, operating=version) if follows else heartbeat


@dataclass(slots=True)  # a frozen one takes far longer to create
class Others(Sequence[str]):
    """A view of `size` names in the sorted ring of present nodes, from the index `begin` on."""

    present: tuple[str, ...]
    begin: int
    size: int

    def __len__(self) -> int:
        return self.size

    @overload
    def __getitem__(self, at: int) -> str: ...
    @overload
    def __getitem__(self, at: slice) -> tuple[str, ...]: ...
    def __getitem__(self, at: int | slice) -> str | tuple[str, ...]:
        if isinstance(at, slice):
            return tuple(self)[at]
        if not 0 <= at < self.size:
            raise IndexError(at)
        return self.present[(self.begin + at) % len(self.present)]

    def __contains__(self, node_id: object) -> bool:
        if not isinstance(node_id, str):
            return False
        at = bisect_left(self.present, node_id)
        is_listed = at < len(self.present) and self.present[at] == node_id
        return is_listed and (self.size == len(self.present) or at != self.begin - 1)


@dataclass(slots=True)
class Roster:
    """The latest gossiped state, or heartbeat, of each known node.

    Attributes:
        present: The sorted names of the nodes that have not failed or left.
        digest: A hash that is equal on two nodes if they know the same heartbeats of the present
            nodes.
        not_alive: The condition of each node that is not alive. This mapping is replaced, never
            changed.
    """

    heartbeats: MutableMapping[str, Heartbeat] = field(default_factory=dict)
    present: tuple[str, ...] = ()
    digest: int = 0
    not_alive: Mapping[str, Condition] = field(default_factory=dict)

    def update(self, heartbeat: Heartbeat) -> bool:
        """Store a node's gossiped state; return False if it is not newer than the known one.

        An unknown node that has already failed or left is ignored. Otherwise other nodes that still
        remember it would keep bringing it back.
        """
        known = self.heartbeats.get(heartbeat.id)
        if not (is_present(heartbeat) if known is None else supersedes(heartbeat, known)):
            return False
        self._replace(heartbeat.id, known, heartbeat)
        return True

    def forget(self, node_id: str) -> None:
        """Forget everything that gossip knows about a node."""
        self._replace(node_id, self.heartbeats.get(node_id), None)

    def after(self, node_id: str, until: str) -> tuple[str, ...]:
        """Return the present nodes after `node_id` in the ring of names, ending with `until`."""
        first, last = bisect_right(self.present, node_id), bisect_right(self.present, until)
        if first <= last and node_id < until:
            return self.present[first:last]
        return self.present[first:] + self.present[:last]

    def others(self, node_id: str) -> Others:
        """Return all other present nodes, as a ring of names that begins after `node_id`."""
        at = bisect_left(self.present, node_id)
        here = at < len(self.present) and self.present[at] == node_id
        return Others(self.present, at + here, len(self.present) - here)

    def _replace(self, node_id: str, known: Heartbeat | None, new: Heartbeat | None) -> None:
        was = known is not None and is_present(known)
        now = new is not None and is_present(new)
        if known is not None and was:
            self.digest ^= _mark(known)
        if new is not None and now:
            self.digest ^= _mark(new)
        if new is None:
            self.heartbeats.pop(node_id, None)
        else:
            self.heartbeats[node_id] = new
        if new is not None and new.condition is not Condition.ALIVE:
            self.not_alive = {**self.not_alive, node_id: new.condition}
        elif node_id in self.not_alive:
            self.not_alive = others = dict(self.not_alive)
            del others[node_id]
        if was != now:
            at = bisect_left(self.present, node_id)
            rest = self.present[at + was :]
            self.present = self.present[:at] + ((node_id,) if now else ()) + rest


def _mark(heartbeat: Heartbeat) -> int:
    text = f"{heartbeat.id} {heartbeat.incarnation} {heartbeat.number}"
    return int.from_bytes(blake2b(text.encode(), digest_size=8).digest())
