"""Responses about rollouts, plans and downgrades."""

from __future__ import annotations

from msgspec import field

from peerupgrade.api.structs.base import Freshness, Response
from peerupgrade.api.structs.conversion import BackConversion, CollectionRehearsal
from peerupgrade.api.structs.status import Assessment, Blocker, ClusterRecord, Finding, Health, Hold
from peerupgrade.api.structs.strategy import StrategyOptions
from peerupgrade.core.model.rollout_kinds import (
    RolloutKind,
    RolloutPhase,
    TurnKind,
    derive_kind,
    derive_phase,
)


class RolloutMember(Response, frozen=True, kw_only=True):
    """The progress of one node in a rollout.

    Attributes:
        membership: `serving`, `standby` (it may not serve yet) or `away` (it was stopped or is
            being upgraded).
        reachable: False if the node is down, or suspected to be; null if that is unknown.
        state: `waiting`, `in_progress`, `done` or `skipped`.
        step, step_state, attempt, note: The current step of its upgrade, with that step's state,
            attempt and message. While the node waits, they describe the step `prepare`, such as a
            download. They are null or empty before any step has begun.
    """

    name: str = ""
    zone: str = ""
    installed: str = ""
    membership: str = ""
    reachable: bool | None = None
    state: str = ""
    step: str | None = None
    step_state: str | None = None
    attempt: int | None = None
    note: str = ""
    health: Health | None = None
    changed_at: str | None = None
    changed_at_ms: int | None = None


class Rollout(Response, frozen=True, kw_only=True):
    """The rollout in progress.

    Attributes:
        failed: The nodes that were left out after a failure.
        pause: The pause, if any, during which no further node is taken down.
        aborted: Whether the rollout ends once the nodes that are down are back.
        rollback: Whether all upgraded nodes are rolled back.
        cause: Why they are rolled back, if no operator requested it.
        rolling_back: The nodes that are rolled back because they became unhealthy.
        prepare_only: Whether the rollout ends once every node has run the step `prepare`, such as a
            download.
        task: What every node runs instead of an upgrade, such as a restart; empty if the rollout
            installs `version`.
        downgrade: Whether `version` is older than what the nodes have.
        done, total: The number of finished nodes, and of all nodes.
        remaining_s: The estimated seconds until the end; null without an estimate.
        members: The nodes, in the order of the rollout.
        unprepared: The nodes that have gone back without the step `prepare`, and so have installed
            whatever was on their disks.
    """

    id: str = ""
    version: str = ""
    by: str = ""
    reason: str = ""
    started_at: str | None = None
    started_at_ms: int | None = None
    strategy: StrategyOptions | None = None
    failed: tuple[str, ...] = ()
    pause: Hold | None = None
    aborted: bool = False
    rollback: bool = False
    rolling_back: tuple[str, ...] = ()
    cause: str = ""
    prepare_only: bool = False
    task: str = ""
    downgrade: bool = False
    done: int | None = None
    total: int | None = None
    remaining_s: float | None = None
    members: tuple[RolloutMember, ...] = ()
    unprepared: tuple[str, ...] = ()

    @property
    def kind(self) -> RolloutKind:
        """What the rollout does on each node."""
        return derive_kind(self.task, downgrade=self.downgrade, prepare_only=self.prepare_only)

    @property
    def phase(self) -> RolloutPhase:
        """Running, rolling back or aborted. Only `rollback` tells whether a rollback is aborted."""
        return derive_phase(aborted=self.aborted, rollback=self.rollback)


class EndedRollout(Response, frozen=True, kw_only=True):
    """A rollout that has ended.

    Attributes:
        outcome: `done`, `prepared` (the nodes only got the version ready, as requested), `aborted`
            or `rolled back`.
        skipped: The nodes that were left out.
        cause: Why it was rolled back, if no operator requested it.
        task: What every node ran instead of an upgrade, such as a restart; empty if the rollout
            installed `version`.
        all_left_out: Whether nothing has happened on any node, because all were skipped or have
            failed.
        unprepared: The nodes that went back without the step `prepare`, and so installed whatever
            was on their disks.
    """

    id: str = ""
    version: str = ""
    outcome: str = ""
    skipped: tuple[str, ...] = ()
    cause: str = ""
    task: str = ""
    all_left_out: bool = False
    started_at: str | None = None
    started_at_ms: int | None = None
    ended_at: str | None = None
    ended_at_ms: int | None = None
    duration_s: float | None = None
    unprepared: tuple[str, ...] = ()

    @property
    def turn_kind(self) -> TurnKind:
        """What each node did. The response does not tell an upgrade from a downgrade."""
        return TurnKind.of(self.task)


class AcceptedRollout(Response, frozen=True, kw_only=True):
    """The rollout that a command has started or changed, as the store has accepted it.

    Attributes:
        rollback: Whether it was then returning the nodes to the last good release.
    """

    id: str = ""
    rollback: bool = False


class Upgrade(Freshness, frozen=True, kw_only=True):
    """The rollout in progress, if any, and the most recently ended upgrade and task.

    Attributes:
        rollback_to: Where `peerupgrade rollback` leads by default; null if that is not known.
        switch_pending: Whether the acting version is about to rise, or a node has not confirmed it
            yet. It is also true while the store is not verified.
        verified: False while the store may have lost writes, so that this report may be outdated.
        migration_in_doubt: Whether a migration has failed and not succeeded since, or has not run
            for 10 seconds yet. Records that cannot be converted count as such a failure.
        accepted: Only in the response to a command, the rollout to follow. The other fields may
            show an earlier or a later one.
        failed_starts: One clause for each node that has failed to start. These block no upgrade.
        failed_jobs: One clause for each master job that needs an operator. These block none either.
        failing: One clause for each member that is in service although its program fails.
        converting_back_from: The version from whose formats records are being converted back.
        unchecked: What nothing has checked, such as which release a program runs.
        assessment: The verdict on the cluster; null from a node with 0.6.0.
    """

    acting: str | None = None
    rollout: Rollout | None = None
    last_rollout: EndedRollout | None = None
    last_task: EndedRollout | None = None
    switch_pending: bool = False
    verified: bool | None = None
    migration_in_doubt: bool = False
    accepted: AcceptedRollout | None = None
    warnings: tuple[str, ...] = ()
    blockers: tuple[Blocker, ...] = ()
    failed_starts: tuple[str, ...] = ()
    failed_jobs: tuple[str, ...] = ()
    failing: tuple[str, ...] = ()
    rollback_to: str | None = None
    converting_back_from: str | None = None
    unchecked: tuple[Finding, ...] = ()
    assessment: Assessment | None = None

    @property
    def is_outdated(self) -> bool:
        """True if the store has not answered, or may have lost writes."""
        return self.live is False or self.verified is False


class TimelinePart(Response, frozen=True, kw_only=True):
    """A period in the timeline of a rollout: one step of a node's upgrade, or a pause.

    Attributes:
        what: The step, followed by its state unless it simply ran, such as `install failed`; empty
            if it is not known.
        from_s, to_s: The start and the end, in seconds since the rollout began.
    """

    what: str = ""
    from_s: float = 0.0
    to_s: float = 0.0


class TimelineNode(Response, frozen=True, kw_only=True):
    """The periods that one node has spent in each step of its upgrade.

    Attributes:
        parts: The periods; empty while the node waits to be upgraded.
    """

    name: str = ""
    parts: tuple[TimelinePart, ...] = ()


class Timeline(Response, frozen=True, kw_only=True):
    """The timeline of the latest rollout, as far as the cluster's history still records it.

    The timeline shows when each node ran each of its steps.

    Attributes:
        title: A title such as `rollout to 2.0`; empty if there was no rollout.
        outcome: How the rollout ended; empty while it runs.
        duration_s: The seconds until its end, or until now.
        pauses: The periods in which no further node was taken down.
        nodes: The nodes, in the order of their upgrades.
    """

    title: str = ""
    started_at: str | None = None
    started_at_ms: int | None = None
    outcome: str = ""
    duration_s: float | None = None
    pauses: tuple[TimelinePart, ...] = ()
    nodes: tuple[TimelineNode, ...] = ()


class PlannedNode(Response, frozen=True, kw_only=True):
    """A node in the plan of an upgrade.

    Attributes:
        state: The same as in the list of members.
        membership: `serving`, `standby` (it may not serve yet) or `away` (it was stopped or is
            being upgraded).
        reachable: False if its membership has expired, or it is down or suspected to be.
        resigns: Whether it hands the role of master over before it is taken down.
        slot_by: The holder of its slot; null if there is none.
    """

    name: str = ""
    installed: str = ""
    zone: str = ""
    state: str = ""
    membership: str = ""
    reachable: bool | None = None
    master: bool = False
    resigns: bool = False
    slot_by: str | None = None


class Batch(Response, frozen=True, kw_only=True):
    """Nodes in an upgrade plan that are down together, if all upgrades take equally long.

    Attributes:
        after: What the batch waits for. With `place`, it starts as soon as fewer nodes are down
            than allowed; with `all`, once all earlier nodes are back; with `resume`, once an
            operator resumes the paused upgrade.
        starts_at: The estimated start.
    """

    nodes: tuple[str, ...] = ()
    after: str = ""
    starts_at: str | None = None
    starts_at_ms: int | None = None


class Capacity(Response, frozen=True, kw_only=True):
    """How many members a zone has, how many serve, and how many an upgrade would take down.

    Attributes:
        down_max: How many members the upgrade takes down at the same time.
    """

    zone: str = ""
    members: int | None = None
    serving: int | None = None
    down_max: int | None = None


class IntermediateVersion(Response, frozen=True, kw_only=True):
    """A version that the cluster must be upgraded to first, before the planned one.

    One is needed if the planned release no longer supports a version that is still in use.

    Attributes:
        exists: False if no version is suitable, because the range from `at_least` to `below` is
            empty.
        at_least, below: A suitable version is at least `at_least`, and older than `below`.
        must_support: The oldest version in use, which the intermediate version must support.
    """

    exists: bool = False
    at_least: str = ""
    below: str = ""
    must_support: str = ""


class PlannedSteps(Response, frozen=True, kw_only=True):
    """The nodes that can run the once-per-upgrade functions of one version and phase.

    `phase` says whether the functions run before the acting version rises, or after it as
    migrations.
    """

    phase: str = ""
    version: str = ""
    nodes: tuple[str, ...] = ()


class PlannedConversion(Response, frozen=True, kw_only=True):
    """How an upgrade would convert one collection of shared data.

    Attributes:
        to_convert: The number of records to convert; null while no member knows the new format.
    """

    name: str = ""
    format: str | None = None
    records: int | None = None
    records_by_format: dict[str, int] = field(default_factory=dict)
    to_convert: int | None = None
    estimated_s: float | None = None
    rehearsal: CollectionRehearsal | None = None


class UpgradePlan(Freshness, frozen=True, kw_only=True):
    """What an upgrade to `version` would do, and whether it could finish.

    Attributes:
        ok: Whether the upgrade could finish; otherwise see `blockers`.
        intermediate: The version that the cluster must be upgraded to first; null if none is
            needed.
        order: The nodes to upgrade, first to last.
        batches: The same nodes, grouped by when they are down.
        starts_at: The earliest start; null if there is nothing to do.
        turn_s: How long one node took in the last rollout.
        duration_s: The estimated duration of the whole upgrade. Without `turn_s`, it includes only
            the waits, and not the steps.
        done: The nodes that already have the version.
        skipped: The nodes that are left out.
        no_rehearsal: Why no sample of the shared data was converted as a trial, or empty.
        blockers: The reasons why this upgrade could not finish. With `ok`, they only delay it.
        current_blockers: The reasons why the upgrade in progress has not finished.
        unchecked: What nothing has checked, such as which release a program runs.
        is_rejected: Whether this release was aborted or rolled back before.
    """

    ok: bool = False
    is_rejected: bool = False
    version: str = ""
    lowest_supported: str | None = None
    acting: str | None = None
    data: str | None = None
    intermediate: IntermediateVersion | None = None
    strategy: StrategyOptions | None = None
    order: tuple[PlannedNode, ...] = ()
    batches: tuple[Batch, ...] = ()
    starts_at: str | None = None
    starts_at_ms: int | None = None
    turn_s: float | None = None
    duration_s: float | None = None
    done: tuple[PlannedNode, ...] | None = None
    skipped: tuple[str, ...] = ()
    zones: tuple[Capacity, ...] = ()
    hold: Hold | None = None
    steps: tuple[PlannedSteps, ...] = ()
    collections: tuple[PlannedConversion, ...] = ()
    no_rehearsal: str = ""
    blockers: tuple[Blocker, ...] = ()
    current_blockers: tuple[Blocker, ...] = ()
    warnings: tuple[str, ...] = ()
    unchecked: tuple[Finding, ...] = ()


class Obstacle(Response, frozen=True, kw_only=True):
    """A rule that forbids a downgrade, with what was observed and what to do about it."""

    rule: str = ""
    evidence: str = ""
    remedy: str = ""


class OpenJobs(Response, frozen=True, kw_only=True):
    """The jobs of one `Backlog` that were sent under a newer version than that of a downgrade.

    Attributes:
        backlog: The name of the backlog.
        jobs: The number of those jobs that are not done.
        due: How many of them may have begun by now; null from a node with 0.6.0.
        schedules: The number of tasks with repeated schedules, which keep sending such jobs.
        is_complete: Whether the whole backlog was read. Otherwise there may be more.
        evidence: The same as a sentence.
        has_workers: Whether each due job has a living worker with its release.
        warning: The evidence with its remedies, as it appears among the plan's warnings.
    """

    backlog: str = ""
    jobs: int = 0
    due: int | None = None
    schedules: int = 0
    is_complete: bool = False
    evidence: str = ""
    has_workers: bool = False
    warning: str = ""


class DowngradePlan(Freshness, frozen=True, kw_only=True):
    """Whether the cluster can return to an older version.

    Attributes:
        ok: Whether it can; otherwise see `obstacles`.
        lowers: Whether the acting version would fall.
        records: The number of records of shared data.
        order: The nodes that get `version` installed, first to last.
        strategy: The options for installing it node by node; null if nothing is installed.
        warnings: The safeguards that this installation would lack, such as health checks.
        waits_for: The nodes that do not answer. It ends only once they are back, or excluded.
        gives_up: The release whose rollout would be rolled back; otherwise null.
        repeats: The rollout that does this already, or has done it; otherwise null.
        open_jobs: The backlogs that have jobs of newer versions.
        conversions: The collections with records in newer formats, if `convert_back` was given.
    """

    ok: bool = False
    version: str = ""
    acting: str | None = None
    obstacles: tuple[Obstacle, ...] = ()
    lowers: bool = False
    records: int = 0
    order: tuple[str, ...] = ()
    strategy: StrategyOptions | None = None
    warnings: tuple[str, ...] = ()
    waits_for: tuple[str, ...] = ()
    gives_up: str | None = None
    repeats: AcceptedRollout | None = None
    conversions: tuple[BackConversion, ...] = ()
    open_jobs: tuple[OpenJobs, ...] = ()


class RollbackPlan(DowngradePlan, frozen=True, kw_only=True):
    """What a rollback would do. The node chooses that by the state of the cluster.

    Attributes:
        installs: Whether a rollout would install `version`. If all newer members are ephemeral,
            only the acting version would fall.
        is_lowered: Whether an earlier order has done the latter already, or has asked for it.
    """

    installs: bool = True
    is_lowered: bool = False


class GoingBack(ClusterRecord, frozen=True, kw_only=True):
    """The state of the cluster once it has accepted an order to return to an older version.

    Attributes:
        installs: Whether the rollout `rollout_id` installs that version.
        rolls_back: Whether that is the rollout of the newer release, which now goes backwards.
        is_repeated: Whether an earlier order has done the same, so that nothing has changed.
    """

    installs: bool = False
    rolls_back: bool = False
    is_repeated: bool = False


class Admission(Response, frozen=True, kw_only=True):
    """How the cluster would answer a node that asks to join with a given version.

    Attributes:
        membership: The state that the node would get, such as `serving` or `standby` (it may not
            serve yet); null if it would be refused.
        rule: The id of the rule by which the node would be refused or could not serve yet.
    """

    membership: str | None = None
    rule: str = ""


class Deployment(Freshness, frozen=True, kw_only=True):
    """The answer to whether a node with the installed version `version` could join the cluster.

    `lowest_supported` is the oldest version that this release can work with.

    Attributes:
        ok: Whether a new node would be admitted; otherwise `error` and `hint` explain why not.
        new_node, member: The result for a new node, and for a member that installs the version.
    """

    ok: bool = False
    version: str = ""
    lowest_supported: str = ""
    acting: str | None = None
    data: str | None = None
    new_node: Admission = Admission()
    member: Admission = Admission()
    error: str = ""
    hint: str = ""
