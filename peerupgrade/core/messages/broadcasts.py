"""Messages that nodes receive from the store by publish/subscribe."""

from __future__ import annotations

from typing import TypeAlias

from msgspec import Struct

from peerupgrade.core.model.member import Member, StoppedNode
from peerupgrade.core.model.record import ClusterRecord


class RecordChanged(Struct, frozen=True):
    """The broadcast that the cluster's state in the store, its record, has changed."""

    record: ClusterRecord


class MemberChanged(Struct, frozen=True):
    """The broadcast that a member has changed, or was removed if `member` is None.

    `stopped` is set if the removed member is expected back.
    """

    id: str
    member: Member | None
    members_revision: int
    stopped: StoppedNode | None = None


class FloorAcknowledged(Struct, frozen=True):
    """A member tells the master directly that it knows of the lifted floor."""

    id: str
    incarnation: int
    epoch: int  # the epoch of the record that raised the floor
    floor_revision: int


class MasterHeartbeat(Struct, frozen=True):
    """The broadcast that the master has extended its lock, with a summary of the store.

    The master holds its role by a lock that expires unless it is extended. Nodes compare the
    summary with what they know, and so notice missed broadcasts.

    Attributes:
        record_epoch: The store's newest epoch, which also grows when it may have lost writes.
        revision, members_revision: The store's counts of changes to the cluster record and to the
            members.
        members: The number of members; 0 if it is unknown.
        identity: Identifies the store's server process; "" if it is unknown. It can change without
            breaking any connection, for example when a slot of a Redis Cluster moves.
    """

    epoch: int
    record_epoch: int
    revision: int
    members_revision: int
    ttl_ms: int
    identity: str = ""
    members: int = 0


class LockReleased(Struct, frozen=True):
    """The broadcast that others may compete for the lock now; a `successor` gets a head start."""

    successor: str = ""


class JobsVacant(Struct, frozen=True):
    """The broadcast that no node holds the locks of these jobs, which the master has offered."""

    names: tuple[str, ...]


class MemberExcluded(Struct, frozen=True):
    """The broadcast that a member was removed from the cluster, by an operator or the master."""

    id: str
    incarnation: int


class MemberReplaced(Struct, frozen=True):
    """Tells the nodes of one name that a newer process has registered under it."""

    id: str
    incarnation: int  # the one that was replaced


class StoreUnverified(Struct, frozen=True):
    """The broadcast that the store may have lost writes, so every member must send `Attach`."""


class RollCalled(Struct, frozen=True):
    """The broadcast that every member should check in now, because one is to be taken down."""


class Subscribed(Struct, frozen=True):
    """The node has subscribed to the store's broadcasts, and may have missed earlier ones."""


# On the members' channel, to which only the master and nodes with a list of peers subscribe.
MemberMessage: TypeAlias = MemberChanged | FloorAcknowledged
Broadcast: TypeAlias = (
    RecordChanged
    | MemberMessage
    | MasterHeartbeat
    | LockReleased
    | JobsVacant
    | MemberExcluded
    | MemberReplaced
    | StoreUnverified
    | RollCalled
    | Subscribed
)
