"""Messages that nodes receive from the store by publish/subscribe."""

from __future__ import annotations

from typing import TypeAlias

from msgspec import Struct

from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord


class RecordChanged(Struct, frozen=True):
    """A new cluster record was committed."""

    record: ClusterRecord


class MemberChanged(Struct, frozen=True):
    """A member changed, or was removed if `member` is None."""

    id: str
    member: Member | None
    members_revision: int


class FloorAcknowledged(Struct, frozen=True):
    """A member knows the admission floor of a raise. Sent directly to the master."""

    id: str
    incarnation: int
    epoch: int  # of the record with the floor
    floor_revision: int


class MasterHeartbeat(Struct, frozen=True):
    """The master has extended its lease.

    Attributes:
        epoch: of the mastership.
        record_epoch: the newest epoch in the store; losing the store's verification increases it,
            too.
        revision, members_revision: of the store at that moment.
        members: number of members at that moment; 0: unknown.
        identity: of its server process. It can change without breaking any connection, for example
            when a slot of a Redis Cluster moves. "": unknown.
    """

    epoch: int
    record_epoch: int
    revision: int
    members_revision: int
    ttl_ms: int
    identity: str = ""
    members: int = 0


class LockReleased(Struct, frozen=True):
    """The master has released its lease."""


class MemberExcluded(Struct, frozen=True):
    """A member was excluded."""

    id: str
    incarnation: int


class MemberReplaced(Struct, frozen=True):
    """A later start was registered in a member's place. Only nodes of that name receive this."""

    id: str
    incarnation: int  # the one that was replaced


class StoreUnverified(Struct, frozen=True):
    """The store may have lost writes: every member must attach."""


class Subscribed(Struct, frozen=True):
    """The subscription was made or renewed; earlier messages may have been missed."""


# On the members' channel, to which only the master subscribes.
MemberMessage: TypeAlias = MemberChanged | FloorAcknowledged
Broadcast: TypeAlias = (
    RecordChanged
    | MemberMessage
    | MasterHeartbeat
    | LockReleased
    | MemberExcluded
    | MemberReplaced
    | StoreUnverified
    | Subscribed
)
