"""The cluster record, and what the store knows about each member.

Theory of operation: the store holds one `ClusterRecord`, one `Member` for each registered node, and
a counter `members_revision` that grows with every change of a member. The master decides from a
`Snapshot` of all three. The store accepts the decision only if none of them has changed since.

Records of one generation are ordered by `(revision, epoch)`: a commit creates a new revision, a new
mastership a new epoch at the same revision.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, TypeGuard

from msgspec import Struct

from peerupgrade.core.model import levels
from peerupgrade.core.model.holds import Freeze, Hold
from peerupgrade.core.model.hooks import HookPhase, Job
from peerupgrade.core.model.levels import LOWEST_LEVEL
from peerupgrade.core.model.old_names import OldClusterRecord
from peerupgrade.core.model.partitions import Layout
from peerupgrade.core.model.rollout import EndedRollout, Rollout
from peerupgrade.core.model.schemes import PEP440
from peerupgrade.core.model.versions import Version


class UpgradeInProgress(Struct, frozen=True):
    """An upgrade is in progress while a member has a version above the acting one installed."""

    before: str  # the acting version at its start
    started_at_ms: int


class CompletedUpgrade(Struct, frozen=True):
    """The last completed upgrade."""

    before: str
    version: str
    started_at_ms: int
    ended_at_ms: int

    @property
    def duration_s(self) -> float:
        """Seconds from the first newer installed version to the completion."""
        return (self.ended_at_ms - self.started_at_ms) / 1000


class Downgrade(Struct, frozen=True):
    """An operator's request to lower the acting version. The master decides about it.

    Attributes:
        version: the acting version to return to.
        by, reason, at_ms: author, reason and time of the request.
        formats: of records that this version can read, as far as they are in use or known to a
            member.
        formats_enforced: whether writes in other formats are refused. A commit sets it after it has
            found no record in another format.
        rollout: begins together with the lower acting version, and installs it; None: the members
            keep their software.
    """

    version: Version
    by: str
    reason: str
    at_ms: int
    formats: tuple[str, ...] = ()
    formats_enforced: bool = False
    rollout: Annotated[Rollout | None, levels.DOWNGRADE_ROLLOUTS] = None


class Probation(Struct, frozen=True):
    """Provisional behaviour of the next version, before the acting version rises; see `probation`.

    Attributes:
        version: the next acting version.
        began_at_ms: by the store's clock.
        formats: newer ones than that of the acting version. No record may be written in them.
        is_over: whether its time has passed, and the raise continues.
    """

    version: Version
    began_at_ms: int
    formats: tuple[str, ...] = ()
    is_over: bool = False


class Bake(Struct, frozen=True):
    """The time for which all members must have the next version; see `core/raising/bake.py`."""

    version: Version
    began_at_ms: int
    ends_at_ms: int
    is_over: bool = False


class Repartition(Struct, frozen=True):
    """A change of the number of partitions; see `core/raising/repartition.py`.

    Attributes:
        before, to: the numbers of partitions.
        by, reason, at_ms: author, reason and time of the request.
        revision: of the record that announced it. Every member must have acknowledged that.
    """

    before: int
    to: int
    by: str
    reason: str
    at_ms: int
    revision: int


class ClusterRecord(OldClusterRecord, frozen=True):
    """The state that the cluster agrees on; the versions are None until it has formed.

    Rules that need the versions take a `FormedRecord`.
    """

    generation: str
    revision: int = 0
    epoch: int = 0
    master: str = ""
    acting: Version | None = None
    floor: Version | None = None  # admission floor; above `acting` during a raise
    prepared: Version | None = None  # the version whose `before` hooks have succeeded
    data: Version | None = None
    lowest: Version | None = None  # the highest "lowest supported" of the members
    floor_revision: int = 0
    raised_revision: int = 0
    settled_revision: int = 0  # equals raised_revision once every member has confirmed
    floor_at_ms: int = 0
    raised_at_ms: int = 0
    hold: Hold | None = None
    pause: Hold | None = None  # of the conversion of shared data
    upgrade: UpgradeInProgress | None = None
    completion: CompletedUpgrade | None = None
    rollout: Rollout | None = None
    rollout_end: EndedRollout | None = None
    task_end: Annotated[EndedRollout | None, levels.TASKS] = (
        None  # apart, because the last upgrade may be rolled back
    )
    downgrade: Downgrade | None = None
    downgrades: int = 0  # how often the acting version was lowered; see `acting_order`
    downgraded_from: Version | None = None  # until all members have confirmed a downgrade
    bootstrap_expect: int = 1
    created_at_ms: int = 0
    identity: str = ""  # the server process on which this record was last verified
    # Id of that verification; members that missed it must confirm their membership.
    verification: int = 0
    # Phase and version of the members' hooks for this raise, until its data is converted.
    announced_steps: tuple[tuple[str, Version], ...] = ()
    scheme: str = PEP440.text  # R35: the version scheme of all members; see `Scheme.text`
    level: int = LOWEST_LEVEL  # R36: of the protocol; see `levels`
    level_revision: int = 0  # of the record that raised it
    freezes: Annotated[tuple[Freeze, ...], levels.SCHEDULES] = ()
    probation: Annotated[Probation | None, levels.SCHEDULES] = None
    withdrawn_revision: int = 0  # of the record that took the last probation back
    partitions: Annotated[int, levels.PARTITIONS] = 1  # of the shared data; see `partitions`
    layout: int = 0  # the number of the layout; odd while no shared data may be written (R39)
    repartition: Annotated[Repartition | None, levels.PARTITIONS] = None
    # Era and members' revision of the last exclusion, if there are partitions; see `store/fence`.
    exclusion: tuple[int, int] = (0, 0)
    bake: Annotated[Bake | None, levels.BAKE_TIME] = None

    @property
    def era(self) -> int:
        """Sort key of everything that the cluster's store has had, across its losses.

        What it has lost does not count once it was verified again, or has begun another cluster.
        Both are numbered by its clock.
        """
        return max(self.verification, self.created_at_ms)

    @property
    def order(self) -> tuple[int, int]:
        """Sort key of the records of one generation."""
        return (self.revision, self.epoch)

    @property
    def next_id(self) -> str:
        """The id of a rollout or a turn that begins with the next revision."""
        return f"{self.epoch}.{self.revision + 1}"

    @property
    def acting_order(self) -> tuple[int, str]:
        """Sort key of the acting version: it grows with each raise and each downgrade."""
        return (self.downgrades, self.acting.key if self.acting is not None else "")

    @property
    def formats_allowed(self) -> tuple[str, ...] | None:
        """The formats in which records may be written during a downgrade; None: any format."""
        if self.downgrade is None or not self.downgrade.formats_enforced:
            return None
        return self.downgrade.formats

    def refuses_format(self, format_: str) -> bool:
        """True if no record may be written in this format during a downgrade or a probation."""
        allowed = self.formats_allowed
        barred = self.probation.formats if self.probation is not None else ()
        # mutant: R37 formats
        return format_ in barred or (allowed is not None and format_ not in allowed)

    def freeze_at(self, now_ms: int) -> Freeze | None:
        """Return the freeze that is in force, by the store's clock; the one that ends last."""
        found = (one for one in self.freezes if one.begins_at_ms <= now_ms < one.ends_at_ms)
        return max(found, key=lambda freeze: freeze.ends_at_ms, default=None)

    @property
    def is_raising(self) -> bool:
        """True while the admission floor is above the acting version."""
        floor, acting = self.floor, self.acting
        return acting is not None and floor is not None and floor.key > acting.key

    @property
    def rollout_holds_raise(self) -> bool:
        """True while a rollout holds the acting version, and the admission floor below it."""
        return self.rollout is not None and self.rollout.holds_raise

    @property
    def awaits_probation(self) -> bool:
        """True if a raise must not continue before the probation of the rollout is over."""
        if self.rollout is None or not self.rollout.strategy.probation_ms:
            return False
        return self.probation is None or not self.probation.is_over

    @property
    def is_settled(self) -> bool:
        """True once every member has confirmed the acting version."""
        return self.acting is not None and self.settled_revision >= self.raised_revision

    @property
    def is_converting(self) -> bool:
        """True while shared data may be converted: all members have settled, and it is not moved.

        An operator can pause the conversion.
        """
        is_due = self.is_settled and self.data != self.acting
        return is_due and self.pause is None and self.repartition is None  # mutant: R39 converting

    @property
    def is_closed(self) -> bool:
        """True while nobody may write shared data, because its layout changes."""
        return self.layout % 2 == 1

    @property
    def is_moving(self) -> bool:
        """True while records are moved to the partitions of a new layout."""
        return self.repartition is not None and self.partitions == self.repartition.to

    @property
    def layouts(self) -> tuple[Layout, ...]:
        """The layouts in which a record can be, the newest first."""
        change, now = self.repartition, self.data_layout
        if change is None:
            return (now,)
        if self.is_moving:
            return (now, self.layout_of(now.number - 2, change.before))
        return (self.layout_of(now.number + 2, change.to), now)

    @property
    def data_layout(self) -> Layout:
        """The layout to which records are written, or were until now."""
        return self.layout_of(self.layout - self.layout % 2, self.partitions)

    def layout_of(self, number: int, partitions: int) -> Layout:
        """Return a layout of this cluster."""
        return Layout(number, partitions, self.generation if number else "")

    @property
    def job(self) -> Job | None:
        """The hooks that are due now, if there are any; see `is_job_paused`."""
        if not has_formed(self):
            return None
        # mutant: R37 steps
        if self.is_raising and self.prepared != self.floor and not self.awaits_probation:
            return Job(HookPhase.BEFORE, self.acting, self.floor)
        if self.is_settled and self.data != self.acting:
            return Job(HookPhase.MIGRATION, self.data, self.acting)
        return None

    @property
    def is_job_paused(self) -> bool:
        """True while migrations are paused, together with the conversion."""
        job = self.job
        return job is not None and job.phase is HookPhase.MIGRATION and self.pause is not None


if TYPE_CHECKING:

    class FormedRecord(ClusterRecord, frozen=True, kw_only=True):
        """The record of a cluster that has formed, and so has all four versions.

        The master sets them in one commit, and they never become None again. Only the type checker
        tells this class from `ClusterRecord`, so `has_formed` narrows a record without copying it.
        """

        acting: Version
        floor: Version
        prepared: Version
        data: Version

    class RolloutRecord(FormedRecord, frozen=True, kw_only=True):
        """The record of a cluster with a rollout in progress, which only a formed cluster has."""

        rollout: Rollout

else:
    FormedRecord = RolloutRecord = ClusterRecord


def has_formed(record: ClusterRecord | None) -> TypeGuard[FormedRecord]:
    """True if there is a record, and the cluster has chosen its first acting version."""
    return record is not None and record.acting is not None


def is_newer(record: ClusterRecord, than: ClusterRecord | None) -> bool:
    """True if `record` is later than `than`; both are of one generation.

    A newer revision of an older mastership does not count: the store has lost that write (R24).
    """
    # mutant: R10, R24b
    return than is None or (record.order > than.order and record.epoch >= than.epoch)


def is_same_and_newer(record: ClusterRecord, than: ClusterRecord | None) -> bool:
    """True if `record` is later than `than`, and of the same generation."""
    return than is not None and record.generation == than.generation and is_newer(record, than)


def is_ahead(persisted: ClusterRecord, store: ClusterRecord) -> bool:
    """True if a node has persisted more than the store knows, so the store has lost writes."""
    return persisted.revision > store.revision or persisted.acting_order > store.acting_order
