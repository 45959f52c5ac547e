"""Requests to the store.

The store carries out each request as one transaction. The adapters for Redis and for memory give
the same replies. All times are milliseconds of the store's own clock.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import TypeAlias

import msgspec
from msgspec import Struct

from peerupgrade.core.model.holds import Freeze
from peerupgrade.core.model.levels import LOWEST_LEVEL
from peerupgrade.core.model.member import Health, Member, MembershipState
from peerupgrade.core.model.record import Bake, ClusterRecord, Downgrade, Repartition
from peerupgrade.core.model.rollout import Rollout, TurnProgress
from peerupgrade.core.model.schemes import PEP440
from peerupgrade.core.model.versions import Version

# --- membership, decisions, operators -------------------------------------------------------------


class ReadRecord(Struct, frozen=True):
    """Read the cluster record only, as a node does after it has subscribed."""


class ReadSnapshot(Struct, frozen=True):
    """Read the whole state: record, members, exclusions, slots, collections and hooks."""


class ReadMember(Struct, frozen=True):
    """Read the record and the incarnation of one member at the same moment."""

    id: str


class FindSeeds(Struct, frozen=True):
    """Find the gossip addresses of a few other members.

    Attributes:
        id: the node that asks.
        draw: a random number, for stores that cannot draw one themselves.
    """

    id: str
    draw: int


class Init(Struct, frozen=True):
    """Create the cluster record, unless there is one."""

    generation: str
    bootstrap_expect: int
    quarantine_ms: int
    scheme: str = PEP440.text
    partitions: int = 1


class Admit(Struct, frozen=True):
    """Register a node, or register it again with other versions."""

    id: str
    token: str  # new with each start of the process
    # Accepted earlier and kept on disk: they prove that this node owns the name.
    earlier_tokens: tuple[str, ...]
    incarnation: int  # the last one on disk
    generation: str  # "" if there is none on disk
    number: int  # grows with each request of the same token
    installed: Version
    lowest: Version
    lease_ms: int = 0
    address: str = ""
    gossip: str = ""
    zone: str = ""
    labels: Mapping[str, str] = msgspec.field(default_factory=dict)
    collections: Mapping[str, tuple[Version, ...]] = msgspec.field(default_factory=dict)
    steps: Mapping[str, tuple[Version, ...]] = msgspec.field(default_factory=dict)
    scheme: str = PEP440.text  # how the node parses versions
    lowest_level: int = LOWEST_LEVEL  # of the protocol, as for `Member`
    highest_level: int = LOWEST_LEVEL
    release: str = ""  # of peerupgrade
    prepares: bool = False  # whether it has a prepare step
    bake_ms: int = 0  # as for `Member`
    ephemeral: bool = False
    health: Health | None = None  # so that no raise begins before its first report (R33)


class Report(Struct, frozen=True):
    """Report the state of a member and its installed versions, and renew its lease.

    The installed versions are facts, so they are recorded whatever they are (R31). A member that
    reports versions unknown to the store is on standby until it is admitted with them.
    """

    id: str
    incarnation: int
    generation: str
    number: int  # grows with each request of the same token
    installed: Version
    lowest: Version
    membership: MembershipState
    acknowledged_revision: int
    operating: Version | None
    operating_revision: int
    failure: str = ""
    turn_progress: TurnProgress | None = None
    health: Health | None = None
    preparation: TurnProgress | None = None
    delays_ms: tuple[int, int] = (0, 0)  # as for `Member`


class Leave(Struct, frozen=True):
    """Remove a member at its own request.

    With `linger_ms`, it stays on standby under a last lease of that length, so that the acting
    version cannot rise before a successor has taken its place (R52).
    """

    id: str
    incarnation: int
    generation: str
    linger_ms: int = 0


class Exclude(Struct, frozen=True):
    """Remove a member that is unreachable. The excluded incarnation never returns.

    Attributes:
        incarnation: the one to remove; the request does nothing if another one has registered.
        token, epoch: the mastership, if a master asks; "" for an operator.
        lease_until_ms: end of the lease as the master knows it; a lease renewed since then is
            respected.
    """

    id: str
    by: str
    reason: str
    confirm_stopped: bool
    incarnation: int
    token: str = ""
    epoch: int = 0
    lease_until_ms: int = 0


class SetHold(Struct, frozen=True):
    """Set a hold; `by` and `reason` are shown to everyone.

    Attributes:
        kind: "hold" holds the acting version, "pause" pauses the conversion of shared data.
    """

    by: str
    reason: str
    until_ms: int = 0
    kind: str = "hold"


class ReleaseHold(Struct, frozen=True):
    """End a hold; `kind` as for `SetHold`."""

    by: str
    reason: str = ""
    kind: str = "hold"


class SetRollout(Struct, frozen=True):
    """Start or change a rollout, unless the record has changed since the operator's decision.

    Attributes:
        revision: of the record that the decision was made from.
        rollout: the new state.
        kind, by, reason: for the history.
    """

    revision: int
    rollout: Rollout
    kind: str
    by: str
    reason: str


class SetDowngrade(Struct, frozen=True):
    """Request a lower acting version; attributes as for `SetRollout`."""

    revision: int
    downgrade: Downgrade
    kind: str
    by: str
    reason: str


class SetFreezes(Struct, frozen=True):
    """Replace all freezes; attributes as for `SetRollout`."""

    revision: int
    freezes: tuple[Freeze, ...]
    kind: str
    by: str
    reason: str


class SetBake(Struct, frozen=True):
    """End the bake time early; attributes as for `SetRollout`."""

    revision: int
    bake: Bake
    kind: str
    by: str
    reason: str


class SetRepartition(Struct, frozen=True):
    """Announce another number of partitions; attributes as for `SetRollout`."""

    revision: int
    repartition: Repartition
    kind: str
    by: str
    reason: str


class TakeSlot(Struct, frozen=True):
    """Ask for permission to take a member down.

    Attributes:
        budget: how many members may be down at the same time.
        token, epoch: the mastership, if a master asks; "" for an operator.
        revision: of the record that the master decided from.
        others: more members to take down. The slots are granted for all of them, or for none.
    """

    id: str
    by: str
    budget: int
    token: str = ""
    epoch: int = 0
    revision: int = 0
    others: tuple[str, ...] = ()

    @property
    def ids(self) -> tuple[str, ...]:
        """All members whose slots are taken."""
        return (self.id, *self.others)


class SlotOutcome(StrEnum):
    """What happened to a member that held a slot."""

    UP = "up"  # it was down and operates again
    UNUSED = "unused"  # it was not taken down
    GONE = "gone"  # it has left the cluster for good


class ReturnSlot(Struct, frozen=True):
    """Return a slot.

    The store checks that a member is `UP`; for the other outcomes it trusts the caller. `token`,
    `epoch` and `others` are as for `TakeSlot`.
    """

    id: str
    by: str
    outcome: SlotOutcome = SlotOutcome.UP
    token: str = ""
    epoch: int = 0
    others: tuple[str, ...] = ()

    @property
    def ids(self) -> tuple[str, ...]:
        """All members whose slots are returned."""
        return (self.id, *self.others)


class Claim(Struct, frozen=True):
    """Take the next epoch. The lock in the store must be held with `token`."""

    id: str
    token: str
    epoch_floor: int  # the highest epoch known to a lock server or to the node


class Commit(Struct, frozen=True):
    """Write a new record, unless anything that it was decided from has changed.

    The store itself counts the revision and sets the times.

    Attributes:
        record: the new record.
        inputs: what the decision was made from, for the history.
        repair: whether the record verifies the store after its quarantine.
    """

    token: str
    epoch: int
    revision: int
    members_revision: int
    record: ClusterRecord
    kind: str
    inputs: str
    repair: bool = False
    # Server processes of the partitions whose replicas must have all data first.
    partitions: tuple[str, ...] = ()


class SaveHook(Struct, frozen=True):
    """Save the progress of one of the application's hooks.

    Attributes:
        phase, version, name: identify the hook.
        checkpoint: JSON that only the hook understands.
        done, total: its progress.
        number: grows with each save.
        finished: whether the hook has succeeded.
        failure: why it failed.
    """

    token: str
    epoch: int
    phase: str
    version: Version
    name: str
    checkpoint: str
    done: int
    total: int
    number: int
    finished: bool = False
    failure: str = ""


class Attach(Struct, frozen=True):
    """Bring a node's persisted state to a store that may have lost writes.

    A node that operates keeps its incarnation; a node that has just started gets a new one. A node
    without persisted state attaches on standby, so that there is a candidate for master.
    """

    member: Member
    persisted_record: ClusterRecord | None
    quarantine_ms: int
    scheme: str = PEP440.text


class Fence(Struct, frozen=True):
    """Bring a partition of the shared data up to date, so that it accepts the right writes (R38).

    Attributes:
        identity: the partition's server process, which was read before the record.
        record: of the cluster, read from its own store.
        writer: a member that wants to write, or must not any longer; "": none.
        incarnation: of the writer; 0: it is no longer a member.
        members_revision: when the writer was read.
    """

    identity: str
    record: ClusterRecord
    writer: str = ""
    incarnation: int = 0
    members_revision: int = 0


ControlRequest: TypeAlias = (
    ReadRecord
    | ReadSnapshot
    | ReadMember
    | Fence
    | FindSeeds
    | Init
    | Admit
    | Report
    | Leave
    | Exclude
    | SetHold
    | ReleaseHold
    | SetRollout
    | SetDowngrade
    | SetFreezes
    | SetBake
    | SetRepartition
    | TakeSlot
    | ReturnSlot
    | Claim
    | Commit
    | SaveHook
    | Attach
)

# --- shared data ----------------------------------------------------------------------------------


class Origin(Struct, frozen=True):
    """The writer of shared data, and the acting version under which it writes (R8)."""

    id: str
    incarnation: int
    generation: str
    raised_revision: int


class StoredDocument(Struct, frozen=True):
    """One document of shared data.

    Attributes:
        format: the version that introduced its format, as text. It is compared for equality only.
        stamp: changes with every write of an application; a conversion keeps it.
        payload: the encoded document.
        expires_at_ms: 0: it does not expire.
    """

    format: str
    stamp: int
    payload: bytes
    expires_at_ms: int = 0


class Put(Struct, frozen=True):
    """Write one document.

    Attributes:
        expect: the stamp that the document must have now; 0: it must not exist; None: no condition.
    """

    key: str
    format: str
    payload: bytes
    ttl_ms: int = 0
    expect: int | None = None


class Delete(Struct, frozen=True):
    """Delete one document, if it exists; `expect` as for `Put`."""

    key: str
    expect: int | None = None


class Write(Struct, frozen=True):
    """Change documents of one collection, all or none; `layout` is where the writer looks."""

    origin: Origin
    collection: str
    changes: tuple[Put | Delete, ...]
    layout: int = 0


class Fetch(Struct, frozen=True):
    """Read documents by key."""

    collection: str
    keys: tuple[str, ...]


class Scan(Struct, frozen=True):
    """Read about `count` documents from a cursor; "0" is the start.

    Attributes:
        expired: whether expired documents are returned, too.
    """

    collection: str
    cursor: str
    count: int
    expired: bool = False


class Import(Struct, frozen=True):
    """Copy documents from an earlier layout, unless this one knows their keys already (R39).

    Attributes:
        layout: number of the layout to which this partition belongs.
        documents: by key; None: the earlier layout does not have it.
    """

    collection: str
    layout: int
    documents: tuple[tuple[str, StoredDocument | None], ...]


class Remove(Struct, frozen=True):
    """Remove documents from an earlier layout, because they have been copied."""

    collection: str
    keys: tuple[str, ...]


class MoveDocuments(Struct, frozen=True):
    """Move about `count` documents of each part to the current layout.

    Attributes:
        parts: parts of collections in the earlier layout, each with the cursor where to continue.
    """

    parts: tuple[tuple[str, str], ...]
    count: int


class Conversion(Struct, frozen=True):
    """The result of converting one document: its new payload, or an error."""

    key: str
    format: str  # with which the document was read, like the stamp
    stamp: int
    payload: bytes = b""
    error: str = ""


class Convert(Struct, frozen=True):
    """Write converted documents, advance the checkpoint and request the next share of the work.

    Attributes:
        target: the format to convert to.
        share_start, share_end: cursors of the share that `results` belong to; "" without one.
        count: about how many documents the next share should cover.
        lease_ms: how long the next share is reserved for this node.
    """

    origin: Origin
    collection: str
    target: str
    share_start: str = ""
    share_end: str = ""
    results: tuple[Conversion, ...] = ()
    count: int = 100
    lease_ms: int = 3000


class Audit(Struct, frozen=True):
    """Scan the next documents of a collection for formats other than `target`.

    The store keeps the position, so the next master continues from there.
    """

    token: str
    epoch: int
    collection: str
    target: str
    count: int


class Resolve(Struct, frozen=True):
    """Decide about documents that could not be converted; "" as `key` means all of them.

    Attributes:
        action: "retry" converts them again, "skip" sets them aside unconverted, "delete" deletes
            them.
    """

    collection: str
    key: str
    action: str
    by: str
    done: int = 0  # number of documents to which partitions have applied it


OperatorRequest: TypeAlias = (
    SetHold
    | ReleaseHold
    | SetRollout
    | SetDowngrade
    | SetFreezes
    | SetBake
    | SetRepartition
    | TakeSlot
    | ReturnSlot
    | Exclude
)
DataRequest: TypeAlias = Write | Fetch | Scan | Import | Remove | Convert | Audit | Resolve
ServerRequest: TypeAlias = ControlRequest | DataRequest  # carried out by one server
Request: TypeAlias = ServerRequest | MoveDocuments
