"""Replies of the store to the requests in `requests`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Self, TypeAlias

from msgspec import Struct

from peerupgrade.core.messages.requests import StoredDocument
from peerupgrade.core.model.member import Member, MembershipState, Tombstone
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.errors import PeerUpgradeError, ServerRefusesError, UnavailableError
from peerupgrade.wording.sentences import with_detail


class View(Struct, frozen=True):
    """The current cluster record."""

    record: ClusterRecord | None
    identity: str
    verification: int = 0  # id of the quarantine while the store is unverified; 0: none

    @property
    def verified(self) -> bool:
        """True if the record was verified on the server process that replied."""
        return self.record is not None and self.record.identity == self.identity


class SnapshotRead(Struct, frozen=True):
    """Reply to `ReadSnapshot`."""

    snapshot: Snapshot


class SeedsFound(Struct, frozen=True):
    """Reply to `FindSeeds`: `host:port` of each member, empty if no other member gossips."""

    addresses: tuple[str, ...]


class Admitted(Struct, frozen=True):
    """The node is registered. On standby, `rule` says why it may not operate yet.

    `acknowledged_revision` is what the store assumes to be acknowledged; see `Member`.
    """

    incarnation: int
    membership: MembershipState
    rule: str
    acknowledged_revision: int
    view: View


class Attached(Struct, frozen=True):
    """The persisted state was merged. A master verifies the store when the quarantine ends."""

    incarnation: int
    view: View


class Done(Struct, frozen=True):
    """The change was written; `durable`: enough replicas have confirmed it."""

    view: View
    durable: bool = True


class Claimed(Struct, frozen=True):
    """The epoch of the new mastership."""

    epoch: int
    view: View
    durable: bool = True


class Refused(Struct, frozen=True):
    """A rule forbids the request. Nothing was written."""

    rule: str
    view: View
    other: Member | None = None
    tombstone: Tombstone | None = None


class NotMember(Struct, frozen=True):
    """The node is not registered under this incarnation."""

    view: View
    tombstone: Tombstone | None = None


class Unverified(Struct, frozen=True):
    """The store's identity has changed, or it has no record. Nothing was written."""

    view: View


class Conflict(Struct, frozen=True):
    """The state has changed since the request was decided. Nothing was written."""

    view: View


class Fenced(Struct, frozen=True):
    """A newer mastership has begun. Nothing was written."""

    view: View


class Failed(Struct, frozen=True):
    """There was no usable reply, so the request may or may not have been carried out.

    Attributes:
        reason: what went wrong.
        hint: how to fix it.
        refused: whether the server answered but refused to work, for example because it is full.
    """

    reason: str
    hint: str = ""
    refused: bool = False

    @classmethod
    def from_error(cls, error: PeerUpgradeError) -> Self:
        """Convert an error of an adapter."""
        unreachable = isinstance(error, UnavailableError) and not isinstance(
            error, ServerRefusesError
        )
        return cls(error.message, error.hint, refused=not unreachable)

    def __str__(self) -> str:
        return with_detail(self.reason, self.hint)


class Written(Struct, frozen=True):
    """All changes were written; `stamps` in the order of the changes, 0 for a deleted document."""

    stamps: tuple[int, ...]


class Mismatch(Struct, frozen=True):
    """Nothing was written, because change number `index` expected another stamp than `stamp`."""

    index: int
    stamp: int


class MemberRead(Struct, frozen=True):
    """The reply to `ReadMember`; incarnation 0: there is no such member."""

    incarnation: int
    members_revision: int
    view: View


class Stale(Struct, frozen=True):
    """Nothing was written, because the writer's acting version or membership has ended (R8).

    Attributes:
        reason: "acting" or "member"; "fence": the partition must be fenced first; "layout": the
            shared data is being repartitioned, or has been (R39).
    """

    reason: str


class Unmoved(Struct, frozen=True):
    """Nothing was written: the document of a change must first be copied from the older layout."""

    change: int  # its index in the request


class Scattered(Struct, frozen=True):
    """Nothing was written, because the keys of the changes are in different partitions.

    `keys`: one of each partition.
    """

    keys: tuple[str, ...]


class Fetched(Struct, frozen=True):
    """The documents in the order of the keys; None for a missing one.

    Attributes:
        expired: indexes of missing ones that the store still has, because they were deleted or have
            expired a short time ago.
    """

    documents: tuple[StoredDocument | None, ...]
    expired: tuple[int, ...] = ()


class Scanned(Struct, frozen=True):
    """Some documents and the next cursor; "0" means that the scan is complete.

    Documents that exist during the whole scan are returned at least once.
    """

    cursor: str
    documents: tuple[tuple[str, StoredDocument], ...]


class Imported(Struct, frozen=True):
    """The partition knows all keys of the request; `durable`: the replicas do, too."""

    durable: bool = True


class Removed(Struct, frozen=True):
    """Number of documents that this part of the collection still has."""

    left: int


class Moved(Struct, frozen=True):
    """Progress of each part: the cursor where to continue, and how many documents it still has."""

    parts: Mapping[str, tuple[str, int]]


class Share(Struct, frozen=True):
    """Documents to convert, found between the cursors `start` and `end`."""

    start: str
    end: str
    documents: tuple[tuple[str, StoredDocument], ...]


class NoShare(Struct, frozen=True):
    """There is nothing to convert now; the results of the request were written.

    Attributes:
        reason: "done"; "taken": another node has a share for `wait_ms`; "full": too many documents
            have failed.
    """

    reason: str
    wait_ms: int = 0


class NothingToConvert(Struct, frozen=True):
    """No conversion is due: the raise has not settled, or it is paused, complete or unverified."""


class Audited(Struct, frozen=True):
    """Result of one audit request.

    Attributes:
        ended: a complete scan has found no document in another format.
        older: documents in other formats that this request has found.
    """

    ended: bool
    older: int


class Resolved(Struct, frozen=True):
    """Number of documents that the decision applied to."""

    count: int


DataReply: TypeAlias = (
    Written
    | Mismatch
    | Stale
    | Unmoved
    | Fetched
    | Scanned
    | Imported
    | Removed
    | Share
    | NoShare
    | NothingToConvert
    | Audited
    | Resolved
)

Reply: TypeAlias = (
    View
    | SnapshotRead
    | SeedsFound
    | MemberRead
    | Admitted
    | Attached
    | Done
    | Claimed
    | Refused
    | NotMember
    | Unverified
    | Conflict
    | Fenced
    | Failed
    | DataReply
    | Scattered
    | Moved
)
