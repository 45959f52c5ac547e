"""Replies of the store to the requests in `requests`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Self, TypeAlias

from msgspec import Struct

from peerupgrade.base.wording.sentences import with_detail
from peerupgrade.core.messages.requests import StoredDocument
from peerupgrade.core.model.collections import AcceptedLoss
from peerupgrade.core.model.member import Member, MembershipState, Tombstone
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.errors import PeerUpgradeError, ServerRefusesError, UnavailableError


class View(Struct, frozen=True):
    """The store's reply with the current cluster record, and which server process sent it.

    The process's `identity` lets a node notice a restart or failover, which may have lost writes.
    `record` is None if the store has no cluster.
    """

    record: ClusterRecord | None
    identity: str
    verification: int = 0  # the id of the quarantine while the store is unverified; otherwise 0

    @property
    def verified(self) -> bool:
        """True if this reply came from the server process that the members have last verified."""
        return self.record is not None and self.record.identity == self.identity

    @property
    def takes_check_ins(self) -> bool:
        """False from a restart of the store until the first member has noticed it."""
        return self.verified or self.verification != 0


class SnapshotRead(Struct, frozen=True):
    """The store's reply with the whole state of the cluster."""

    snapshot: Snapshot


class CheckInsRead(Struct, frozen=True):
    """The store's reply with its clock, and the last check-in of each named member that it has."""

    now_ms: int
    checked_in_ms: Mapping[str, int]
    view: View


class SeedsFound(Struct, frozen=True):
    """The gossip addresses of a few other members, if any of them gossips."""

    addresses: tuple[str, ...]


class Admitted(Struct, frozen=True):
    """The store has registered the node. If it may not serve yet, `rule` says why.

    `acknowledged_revision` is the revision of the cluster record that the store now assumes the
    node to know.
    """

    incarnation: int
    membership: MembershipState
    rule: str
    acknowledged_revision: int
    view: View


class Attached(Struct, frozen=True):
    """The store has merged the state of an `Attach`. `now_ms` is on the store's clock."""

    incarnation: int
    view: View
    now_ms: int = 0


class Done(Struct, frozen=True):
    """The store has made the change; `durable` says whether enough replicas have confirmed it.

    The reply to a `Report` also has the store's clock, so that every node notices a step (R96).
    """

    view: View
    durable: bool = True
    now_ms: int = 0


class Claimed(Struct, frozen=True):
    """The store has accepted a new master; the epoch is a number that grows with each master."""

    epoch: int
    view: View
    durable: bool = True


class JobsOffered(Struct, frozen=True):
    """The store has the master's offers. `locked` names the jobs whose locks are held."""

    locked: tuple[str, ...]
    view: View


class JobHeld(Struct, frozen=True):
    """The store's reply about the lock of a job.

    Attributes:
        epoch: That of the sender's lock; 0 if it has none.
        is_offered: Whether the master still wants the sender to run the job.
        now_ms: The store's clock.
    """

    epoch: int
    is_offered: bool
    now_ms: int
    view: View


class Refused(Struct, frozen=True):
    """The store has refused the request, and `rule` names the reason. Nothing was written."""

    rule: str
    view: View
    other: Member | None = None
    tombstone: Tombstone | None = None


class NotMember(Struct, frozen=True):
    """The sender is not registered. If it was excluded, `tombstone` says by whom and why."""

    view: View
    tombstone: Tombstone | None = None


class Unverified(Struct, frozen=True):
    """Nothing was written, because the store may have lost writes or has no cluster record."""

    view: View


class Conflict(Struct, frozen=True):
    """The store's state has changed since the sender read it, so nothing was written."""

    view: View


class Fenced(Struct, frozen=True):
    """The sender is no longer master, because a newer one has begun. Nothing was written."""

    view: View


class Failed(Struct, frozen=True):
    """There was no usable reply, so the request may or may not have been carried out.

    It was `refused` if the server answered but would not work, for example because it is full.
    """

    reason: str
    hint: str = ""
    refused: bool = False

    @classmethod
    def from_error(cls, error: PeerUpgradeError) -> Self:
        """Convert an error of the connection to the store into a failed reply."""
        unreachable = isinstance(error, UnavailableError) and not isinstance(
            error, ServerRefusesError
        )
        return cls(error.message, error.hint, refused=not unreachable)

    def __str__(self) -> str:
        return with_detail(self.reason, self.hint)


class Written(Struct, frozen=True):
    """All changes were written. `stamps` has their new stamps in order, with 0 for a deletion."""

    stamps: tuple[int, ...]


class Mismatch(Struct, frozen=True):
    """Nothing was written, because the document of change number `index` now has this `stamp`.

    A write that keeps the expiry gets this reply with 0 if there is no such document.
    """

    index: int
    stamp: int


class MemberRead(Struct, frozen=True):
    """The cluster record and one member's incarnation, which is 0 if there is no such member."""

    incarnation: int
    members_revision: int
    view: View


class Stale(Struct, frozen=True):
    """Nothing was written, because the writer's acting version or membership has ended (R8).

    Attributes:
        reason: "acting" if the acting version has changed, "member" if the membership has ended,
            "fence" if the server of the data must first be sent the current cluster record, or
            "layout" if the number of partitions is changing or has changed (R39).
    """

    reason: str


class Unmoved(Struct, frozen=True):
    """Nothing was written, because a document must first be moved to its new partition."""

    change: int  # its index in the request


class Scattered(Struct, frozen=True):
    """Nothing was written, because the keys of the changes are in different partitions.

    A write of several documents of shared data is atomic, so they must all be in one partition.
    `keys` has one key from each of these partitions.
    """

    keys: tuple[str, ...]


class Fetched(Struct, frozen=True):
    """The requested documents of shared data in the order of their keys; None for a missing one.

    `expired` has the indexes of those that the store still keeps after their deletion or expiry.
    """

    documents: tuple[StoredDocument | None, ...]
    expired: tuple[int, ...] = ()


class Scanned(Struct, frozen=True):
    """The next documents in a scan of a collection of shared data, and the cursor to continue at.

    The cursor "0" means that the scan is complete. Documents that exist during the whole scan are
    returned at least once.
    """

    cursor: str
    documents: tuple[tuple[str, StoredDocument], ...]


class JobsCounted(Struct, frozen=True):
    """The open jobs of a backlog.

    Attributes:
        groups: A record's payload and a queue, with the numbers of open jobs and of due ones.
            Records that are not those of jobs have an empty payload.
        added: A number for each payload that rises whenever a job with it is added or renewed.
        is_complete: False while the store's index is being repaired. Each count advances that.
    """

    groups: tuple[tuple[bytes, str, int, int], ...]
    added: Mapping[bytes, int]
    is_complete: bool = True


class Imported(Struct, frozen=True):
    """A new partition of the shared data has received copies of documents from the old ones.

    The new partition has now recorded every key of the request, and ignores any further copies with
    these keys. `durable` says whether its replicas have confirmed the write.
    """

    durable: bool = True


class Removed(Struct, frozen=True):
    """The copied documents are gone from the old partition, in which `left` others remain."""

    left: int


class Moved(Struct, frozen=True):
    """The progress of moving documents to new partitions.

    `parts` has an entry for each piece of a collection in an old partition. The entry is the cursor
    at which to continue, and the number of documents that are left.
    """

    parts: Mapping[str, tuple[str, int]]


class Batch(Struct, frozen=True):
    """A batch of documents to convert, between the cursors `start` and `end` of a scan."""

    start: str
    end: str
    documents: tuple[tuple[str, StoredDocument], ...]
    accepted: AcceptedLoss = AcceptedLoss()


class NoBatch(Struct, frozen=True):
    """The store has no batch of shared documents for this node to convert to a new format now.

    Any converted documents that came with the request were written.

    Attributes:
        reason: "done" if nothing is left, "taken" if another node has reserved the work for
            `wait_ms`, or "full" if too many documents have failed.
    """

    reason: str
    wait_ms: int = 0


class NothingToConvert(Struct, frozen=True):
    """No conversion of shared data is due.

    Either not all members have confirmed the acting version, or the conversion is paused or
    complete, or the store may have lost writes and is not trusted yet.
    """


class Audited(Struct, frozen=True):
    """The reply to an `Audit`, which has found `older` documents in other formats.

    It has `ended` once a complete scan has found none.
    """

    ended: bool
    older: int


class Resolved(Struct, frozen=True):
    """How many documents were retried, skipped, deleted or restored at an operator's request.

    Attributes:
        replaced, unreadable: How many skipped documents were not restored, because their key is in
            use again, or because of their format. After a skip, `replaced` is the number of
            documents that stay parked, because others are skipped under their keys.
    """

    count: int
    replaced: int = 0
    unreadable: int = 0


DataReply: TypeAlias = (
    Written
    | Mismatch
    | Stale
    | Unmoved
    | Fetched
    | Scanned
    | JobsCounted
    | Imported
    | Removed
    | Batch
    | NoBatch
    | NothingToConvert
    | Audited
    | Resolved
)

Reply: TypeAlias = (
    View
    | SnapshotRead
    | CheckInsRead
    | SeedsFound
    | MemberRead
    | Admitted
    | Attached
    | Done
    | Claimed
    | JobsOffered
    | JobHeld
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


def clock_in(reply: Reply) -> int:
    """Return the time on the store's clock that a reply contains; 0 if it has none."""
    if isinstance(reply, SnapshotRead):
        return reply.snapshot.now_ms
    return reply.now_ms if isinstance(reply, Done | Attached) else 0
