"""The cluster record, and what the store knows about each member.

Theory of operation: the store holds one `ClusterRecord`, one `Member` for each registered node, and
a counter `members_revision` that grows with every change of a member. The master decides from a
`Snapshot` of all three. The store accepts the decision only if none of them has changed since.

The successive records of one cluster are ordered by `(revision, epoch)`. Each change of the record
increases the revision. Each new master increases the epoch, and keeps the revision.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, TypeGuard

from msgspec import Struct

from peerupgrade.core.model.holds import Freeze, Hold, HoldList
from peerupgrade.core.model.hooks import HookPhase, Job
from peerupgrade.core.model.levels import ANY, LOWEST_LEVEL
from peerupgrade.core.model.member import StoppedNode, VanishedMember
from peerupgrade.core.model.migration_notes import BeforeNote, MigrationNote, NoteState
from peerupgrade.core.model.partitions import Layout
from peerupgrade.core.model.rollout import EndedRollout, Rollout
from peerupgrade.core.model.schemes import PEP440
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.work import NO_NOTES, WorkNotes

EPOCHS_BEGIN_MS = 1_700_000_000_000  # before the first cluster was created


def epoch_by_clock(at_ms: int) -> int:
    """Return the lowest epoch that a job may get at this time on the store's clock (R75).

    Epochs grow no faster than the clock, so a database that has seen those of another store accepts
    this one.
    """
    return max(0, at_ms - EPOCHS_BEGIN_MS)  # mutant: R75


class Setback(Struct, frozen=True):
    """Why and when the bake time last started over, and how often it has since the last raise."""

    reason: str
    at_ms: int
    times: int


class UpgradeInProgress(Struct, frozen=True):
    """An upgrade that has begun, because a member has a release above the acting version."""

    before: str  # the acting version at its start
    started_at_ms: int
    setback: Setback | None = None


class CompletedUpgrade(Struct, frozen=True):
    """The summary of the last completed upgrade: its versions, its start and its end."""

    before: str
    version: str
    started_at_ms: int
    ended_at_ms: int

    @property
    def duration_s(self) -> float:
        """The seconds from when the first member had the new release until the upgrade ended."""
        return (self.ended_at_ms - self.started_at_ms) / 1000


class Downgrade(Struct, frozen=True):
    """An operator's request to lower the acting version. The master decides about it.

    Attributes:
        version: The acting version to return to.
        formats: The formats of shared data that the older version can read. Only formats that are
            in use or known to a member are listed.
        formats_enforced: Whether writes in other formats are refused. The master sets it after it
            has found no document in another format.
        rollout: The rollout that installs the older release. It begins when the acting version is
            lowered. With None, the members keep their software.
        converts_back: Whether documents in newer formats are converted back.
    """

    version: Version
    by: str
    reason: str
    at_ms: int
    formats: tuple[str, ...] = ()
    formats_enforced: bool = False
    rollout: Rollout | None = None
    converts_back: bool = False


class BackConversion(Struct, frozen=True):
    """The conversion of shared data to older formats; see `core/raising/back_conversion.py`.

    Attributes:
        origin: The acting version before the downgrade.
        kept: The collections that the older release does not know, and that stay as they are.
        is_over: Whether no newer document is left in the other collections.
    """

    origin: Version
    kept: tuple[str, ...] = ()
    is_over: bool = False


class Probation(Struct, frozen=True):
    """A trial period in which the next version's behaviour is on, but can be taken back.

    It precedes the raise of the acting version; see `core/raising/probation.py`.

    Attributes:
        version: The next acting version.
        began_at_ms: Its start, by the store's clock.
        formats: The formats of shared data that are newer than the acting version. No document may
            be written in them.
        is_over: Whether its time has passed, so that the raise continues.
    """

    version: Version
    began_at_ms: int
    formats: tuple[str, ...] = ()
    is_over: bool = False


class Bake(Struct, frozen=True):
    """The waiting time in which all members must run the next version before it is activated.

    Until it is over, the acting version does not rise, so the older release can still return.
    `core/raising/bake.py` has the rules.

    Attributes:
        later: Newer versions that all members have by now, each with the start of its own time.
        was_ended: Whether an operator has ended it, which crashes do not undo.
    """

    version: Version
    began_at_ms: int
    ends_at_ms: int
    is_over: bool = False
    later: tuple[tuple[Version, int], ...] = ()
    was_ended: bool = False

    @property
    def starts(self) -> tuple[tuple[Version, int], ...]:
        """All waiting versions, oldest first, each with the start of its bake time."""
        return ((self.version, self.began_at_ms), *self.later)


class BakeWatch(Struct, frozen=True):
    """The master's latest note that a bake time runs; see `core/raising/bake_clock.py`.

    Attributes:
        at_ms: Until when the time is known to count.
        is_stopped: Whether the time since then does not count.
    """

    at_ms: int
    is_stopped: bool = False


class LevelBake(Struct, frozen=True):
    """The bake time of a protocol level, in which an update of peerupgrade can be rolled back."""

    level: int
    began_at_ms: int
    is_over: bool = False


class SchemaBake(Struct, frozen=True):
    """The bake time of the contractions of one database; see `core/raising/schema_bake.py`.

    Attributes:
        schema: The announcement of the database and its contractions, which all members share.
        renewed_at_ms: When a master has last confirmed that it watches the members.
        ended_at_ms: When an operator has ended the bake time; 0 if none has.
        setback: Why it has last started over; "" if it has not.
    """

    schema: str
    began_at_ms: int
    renewed_at_ms: int
    ended_at_ms: int = 0
    setback: str = ""


class Repartition(Struct, frozen=True):
    """A change of the number of partitions of the shared data, while it is in progress.

    `core/raising/repartition.py` describes its phases.

    Attributes:
        before, to: The old and the new number of partitions.
        revision: The revision of the cluster record that announced the change. Every serving member
            must acknowledge that revision before any data moves.
    """

    before: int
    to: int
    by: str
    reason: str
    at_ms: int
    revision: int


class ClusterRecord(Struct, frozen=True):
    """The cluster's shared state in the store: its versions, its master and its rollout.

    The versions are None until it is a `FormedRecord`. The `revision` grows with each change.
    """

    generation: str
    revision: int = 0
    epoch: int = 0
    master: str = ""
    acting: Version | None = None
    floor: Version | None = None  # the oldest release that may join; above `acting` during a raise
    prepared: Version | None = None  # the version whose `before` hooks have succeeded
    data: Version | None = None
    lowest: Version | None = None  # the highest "lowest supported" of the members
    floor_revision: int = 0
    raised_revision: int = 0
    settled_revision: int = 0  # equals raised_revision once every member has confirmed
    floor_at_ms: int = 0
    raised_at_ms: int = 0
    hold: Hold | None = None  # the summary of the holds; rules ask `holders` instead
    pause: Hold | None = None  # a pause of the conversion of shared data
    upgrade: UpgradeInProgress | None = None
    completion: CompletedUpgrade | None = None
    rollout: Rollout | None = None
    rollout_end: EndedRollout | None = None
    # The end of a task is kept apart, because the last upgrade may still be rolled back.
    task_end: EndedRollout | None = None
    downgrade: Downgrade | None = None
    downgrades: int = 0  # how often the acting version was lowered; see `acting_order`
    # This is set until all members have confirmed a downgrade, and its data is converted back.
    downgraded_from: Version | None = None
    bootstrap_expect: int = 1
    created_at_ms: int = 0
    identity: str = ""  # the server process on which this record was last verified
    # The id of that verification. Members that missed it must confirm their membership.
    verification: int = 0
    # Phase and version of the members' hooks for this raise, until its data is converted.
    announced_steps: tuple[tuple[str, Version], ...] = ()
    scheme: str = PEP440.text  # the version scheme of all members (R35); see `Scheme.text`
    level: int = LOWEST_LEVEL  # the protocol level (R36); see `levels`
    level_revision: int = 0  # the revision that raised the level
    freezes: tuple[Freeze, ...] = ()
    probation: Probation | None = None
    withdrawn_revision: int = 0  # the revision that took the last probation back
    partitions: int = 1  # how many the shared data has
    layout: int = 0  # the number of the layout; odd while no shared data may be written (R39)
    repartition: Repartition | None = None
    # The era and the members' revision of the last exclusion, if there are partitions. They use it
    # to forget excluded writers; see `adapters/memory_store/fence.py`.
    exclusion: tuple[int, int] = (0, 0)
    bake: Bake | None = None
    level_bake: LevelBake | None = None
    schema_bakes: tuple[SchemaBake, ...] = ()
    # The stopped nodes that the raise waits for. A wiped store gets them back from here (R70).
    awaited: tuple[StoppedNode, ...] = ()
    # Whether the hold of an abort has ended by itself. Without this, a node of 0.6.0 would refuse
    # the `release` with which a script ends after every abort.
    hold_lapsed: bool = False
    back_conversion: BackConversion | None = None
    migration_notes: tuple[MigrationNote, ...] = ()
    # The highest data version that members had saved, and that the store had lost (R85).
    migrated: Version | None = None
    # The data version before the first upgrade whose migrations this store has recorded (R87).
    first_migrated_from: Version | None = None
    # When a master has last moved the waits, because the store's clock had stepped forward (R96).
    stepped_at_ms: int = 0
    hold_list: HoldList | None = None
    # The revision at which parked or skipped documents were last retried, until they are converted.
    retried_revision: Annotated[int, ANY] = 0
    before_notes: Annotated[tuple[BeforeNote, ...], ANY] = ()
    # A master that ignores these notes only runs migrations without waiting for them (R98).
    vanished: Annotated[tuple[VanishedMember, ...], ANY] = ()
    # A master that ignores this note only counts all time for a bake time (R99).
    bake_watch: Annotated[BakeWatch | None, ANY] = None
    # A master that ignores these notes judges a bake time only by the totals of each process (R69).
    work: Annotated[WorkNotes, ANY] = NO_NOTES

    @property
    def open_notes(self) -> list[MigrationNote]:
        """The notes of the migrations that wait for an operator, or run on an operator's order."""
        return [note for note in self.migration_notes if note.is_open]

    @property
    def ordered_hooks(self) -> set[str]:
        """The keys of the migrations that an operator has ordered to run."""
        notes = self.migration_notes
        return {note.migration.hook.key for note in notes if note.state is NoteState.ORDERED}

    @property
    def has_just_moved(self) -> bool:
        """True if this very revision has changed the acting version."""
        return self.revision == self.raised_revision

    @property
    def era(self) -> int:
        """A number that grows whenever the cluster forms anew or recovers from lost writes.

        It is the time of the latest such event on the store's clock. The revision numbers of
        records can repeat after the store has lost writes. If records are compared by this number
        first, a record that the store has lost sorts before every record written after the loss.
        """
        return max(self.verification, self.created_at_ms)

    @property
    def lifted_epoch(self) -> int:
        """The epoch from which on the store goes by its clock; a master with jobs asks for it."""
        return epoch_by_clock(self.created_at_ms)

    @property
    def may_have_lost_hooks(self) -> bool:
        """True if the store may have lost writes since the acting version last changed.

        Members restore the record from their disks, but not the progress of hooks. So a migration
        may have run although the store has no trace of it.
        """
        return self.verification > self.raised_at_ms

    @property
    def order(self) -> tuple[int, int]:
        """A key that sorts the successive records of one cluster from old to new."""
        return (self.revision, self.epoch)

    @property
    def next_id(self) -> str:
        """The id, "EPOCH.REVISION", of a rollout or turn that begins with the next change."""
        return f"{self.epoch}.{self.revision + 1}"

    @property
    def rollout_id(self) -> str | None:
        """The id of the rollout that runs, or that a requested downgrade will begin."""
        rollout = self.rollout or (self.downgrade.rollout if self.downgrade is not None else None)
        return rollout.id if rollout is not None else None

    @property
    def acting_order(self) -> tuple[int, str]:
        """A key that grows with every change of the acting version, even with a downgrade."""
        return (self.downgrades, self.acting.key if self.acting is not None else "")

    @property
    def formats_allowed(self) -> tuple[str, ...] | None:
        """The only formats in which documents may be written during a downgrade; None if any."""
        if self.downgrade is None or not self.downgrade.formats_enforced:
            return None
        return self.downgrade.formats

    def refuses_format(self, format_: str) -> bool:
        """True if documents must not be written in this format, because it is too new for now.

        That applies during a downgrade. It also applies to the next version's formats during
        probation.
        """
        allowed = self.formats_allowed
        barred = self.probation.formats if self.probation is not None else ()
        # The older release may return, and could not read such a document (R37).
        # mutant: R37 formats
        return format_ in barred or (allowed is not None and format_ not in allowed)

    def freeze_at(self, now_ms: int) -> Freeze | None:
        """Return the freeze in force that ends last, or None. `now_ms` is on the store's clock."""
        in_force = (
            freeze for freeze in self.freezes if freeze.begins_at_ms <= now_ms < freeze.ends_at_ms
        )
        return max(in_force, key=lambda freeze: freeze.ends_at_ms, default=None)

    @property
    def is_raising(self) -> bool:
        """True from the announcement of a raise, which lifts the floor, until it takes effect."""
        floor, acting = self.floor, self.acting
        return acting is not None and floor is not None and floor.key > acting.key

    @property
    def rollout_holds_raise(self) -> bool:
        """True while a rollout, such as a paused one, holds the acting version and the floor."""
        return self.rollout is not None and self.rollout.holds_raise

    @property
    def awaits_probation(self) -> bool:
        """True while the acting version must not rise, because a probation has yet to pass."""
        if self.rollout is None or not self.rollout.strategy.probation_ms:
            return False
        return self.probation is None or not self.probation.is_over

    @property
    def is_settled(self) -> bool:
        """True once every member has confirmed the acting version."""
        return self.acting is not None and self.settled_revision >= self.raised_revision

    @property
    def converting_back_from(self) -> Version | None:
        """The version whose formats are being converted back after a downgrade; or None."""
        back = self.back_conversion
        return None if back is None or back.is_over else back.origin

    @property
    def is_conversion_due(self) -> bool:
        """True if all members have switched, and documents may have another version's formats."""
        is_unfinished = self.data != self.acting or self.converting_back_from is not None
        return is_unfinished and self.is_settled

    @property
    def has_retried_documents(self) -> bool:
        """True if an operator has put documents back, which the nodes convert without an upgrade.

        A later release may delete their format, as it may once an upgrade is complete.
        """
        return self.retried_revision > self.raised_revision

    @property
    def is_converting(self) -> bool:
        """True while nodes should convert shared data to the formats of the acting version.

        That begins when all members have confirmed the version. It stops while an operator has
        paused it, or while documents are moved to other partitions.
        """
        # A downgrade that has counted the newer documents must not get further ones.
        may_retry = self.has_retried_documents and self.is_settled and self.downgrade is None
        is_due = self.is_conversion_due or may_retry
        # A copy that is on its way could otherwise bring back the format from before the
        # conversion.
        return is_due and self.pause is None and self.repartition is None  # mutant: R39 converting

    @property
    def is_closed(self) -> bool:
        """True while nobody may write shared data, because its partitions are about to change."""
        return self.layout % 2 == 1

    @property
    def is_moving(self) -> bool:
        """True while documents of shared data are being moved to a new set of partitions."""
        return self.repartition is not None and self.partitions == self.repartition.to

    @property
    def layouts(self) -> tuple[Layout, ...]:
        """The layouts in use, newest first. During a change, a document may be in either."""
        change, now = self.repartition, self.data_layout
        if change is None:
            return (now,)
        if self.is_moving:
            return (now, self.layout_of(now.number - 2, change.before))
        return (self.layout_of(now.number + 2, change.to), now)

    @property
    def data_layout(self) -> Layout:
        """The layout to which writes go, or last went if they are stopped for a change of it."""
        return self.layout_of(self.layout - self.layout % 2, self.partitions)

    def layout_of(self, number: int, partitions: int) -> Layout:
        """Return this cluster's layout with a given number and count of partitions."""
        return Layout(number, partitions, self.generation if number else "")

    @property
    def job(self) -> Job | None:
        """The hooks that are due now, even if an operator has paused them; or None."""
        if not has_formed(self):
            return None
        # Hooks cannot be undone, so they wait until a probation has passed (R37).
        # mutant: R37 steps
        if self.is_raising and self.prepared != self.floor and not self.awaits_probation:
            return Job(HookPhase.BEFORE, self.acting, self.floor)
        if self.is_settled and self.data != self.acting:
            return Job(HookPhase.MIGRATION, self.data, self.acting)
        return None

    @property
    def is_job_paused(self) -> bool:
        """True while migrations are due, but an operator has paused the conversion of data."""
        job = self.job
        return job is not None and job.phase is HookPhase.MIGRATION and self.pause is not None

    @property
    def job_awaits(self) -> list[VanishedMember]:
        """The vanished members that may still write what the due migrations have to convert."""
        job = self.job if self.vanished else None
        # Without this wait, what such a member writes next would never be converted (R98).
        return [  # mutant: R98 master
            note
            for note in self.vanished
            if job and any(job.covers(HookPhase.MIGRATION, version) for version in note.closed)
        ]


if TYPE_CHECKING:

    class FormedRecord(ClusterRecord, frozen=True, kw_only=True):
        """The record of a cluster that has chosen its first acting version.

        Four versions are set in it: `acting`; `floor`, the oldest release that may join;
        `prepared`, the newest version whose `before` hooks (functions that run once, before the
        acting version rises) have succeeded; and `data`, the oldest version whose formats shared
        data may have.

        The master sets them in one commit, and they never become None again. Only the type checker
        tells this class from `ClusterRecord`, so `has_formed` narrows a record without copying it.
        """

        acting: Version
        floor: Version
        prepared: Version
        data: Version

    class RolloutRecord(FormedRecord, frozen=True, kw_only=True):
        """Tells the type checker that neither `rollout` nor the acting version is None."""

        rollout: Rollout

else:
    FormedRecord = RolloutRecord = ClusterRecord


def has_formed(record: ClusterRecord | None) -> TypeGuard[FormedRecord]:
    """True if there is a record, and the cluster has chosen its first acting version."""
    return record is not None and record.acting is not None


def is_newer(record: ClusterRecord, than: ClusterRecord | None) -> bool:
    """True if the cluster record `record` was written after `than`, or if `than` is None.

    Both must belong to one cluster, which is not checked. A record from an earlier master is never
    newer, even with a higher revision number, because the store has lost that write (R24).
    """
    # mutant: R10, R24b
    return than is None or (record.order > than.order and record.epoch >= than.epoch)


def is_same_and_newer(record: ClusterRecord, than: ClusterRecord | None) -> bool:
    """True if both records belong to the same cluster, and `record` is the later one."""
    return than is not None and record.generation == than.generation and is_newer(record, than)


def is_ahead(persisted: ClusterRecord, store: ClusterRecord) -> bool:
    """True if the record on a node's disk is newer than the store's, which has lost writes.

    A higher epoch counts, too, because the node would ignore all records with a lower one (R24).
    """
    is_later = persisted.revision > store.revision or persisted.epoch > store.epoch
    return is_later or persisted.acting_order > store.acting_order
