"""Responses about rollouts, plans and downgrades."""

from __future__ import annotations

from msgspec import field

from peerupgrade.api.structs.base import Freshness, Response
from peerupgrade.api.structs.conversion import CollectionRehearsal
from peerupgrade.api.structs.status import Blocker, Health, Hold
from peerupgrade.api.structs.strategy import StrategyOptions


class RolloutMember(Response, frozen=True, kw_only=True):
    """One node in a rollout.

    Attributes:
        membership: `serving`, `standby` or `away`.
        reachable: false if gossip cannot reach it; null if that is unknown.
        state: `waiting`, `in_progress`, `done` or `skipped`.
        step, step_state, attempt, note: progress of its upgrade, or of the step `prepare` while it
            waits; null before that.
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
        failed: nodes that were left out after a failure.
        pause: no further node is taken down.
        aborted: it ends once the nodes that are down are back.
        rollback: all upgraded nodes are rolled back; `cause`: why, if no operator requested it.
        rolling_back: nodes that are rolled back because they became unhealthy.
        prepare_only: it ends once every node has prepared the version.
        task: what every node runs instead of an upgrade; empty if `version` is installed.
        downgrade: `version` is older than what the nodes have.
        done, total: number of nodes.
        remaining_s: estimate; null if there is none.
        members: in the order of the rollout.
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


class EndedRollout(Response, frozen=True, kw_only=True):
    """A rollout that has ended.

    Attributes:
        outcome: `done`, `prepared`, `aborted` or `rolled back`.
        skipped: nodes that were left out.
        cause: why it was rolled back, if no operator requested it.
        task: as for `Rollout`.
        all_left_out: nothing has happened on any node, because all were skipped or have failed.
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


class Upgrade(Freshness, frozen=True, kw_only=True):
    """The rollout or task in progress, and the last ones that ended, if any.

    Attributes:
        switch_pending: the acting version is about to rise, or a node has not confirmed it yet.
    """

    acting: str | None = None
    rollout: Rollout | None = None
    last_rollout: EndedRollout | None = None
    last_task: EndedRollout | None = None
    switch_pending: bool = False
    warnings: tuple[str, ...] = ()
    blockers: tuple[Blocker, ...] = ()


class TimelinePart(Response, frozen=True, kw_only=True):
    """Something that lasted.

    Attributes:
        what: step of a node upgrade, with its state if it did not just run, such as `install
            failed`; empty if it is not known.
        from_s, to_s: seconds since the rollout began.
    """

    what: str = ""
    from_s: float = 0.0
    to_s: float = 0.0


class TimelineNode(Response, frozen=True, kw_only=True):
    """A node; `parts`: empty while it waits."""

    name: str = ""
    parts: tuple[TimelinePart, ...] = ()


class Timeline(Response, frozen=True, kw_only=True):
    """The latest rollout over time, as far as the history has it.

    Attributes:
        title: such as `rollout to 2.0`; empty if there was none.
        outcome: how it ended; empty while it runs.
        duration_s: until its end, or until now.
        pauses: when no further node was taken down.
        nodes: in the order of their upgrades.
    """

    title: str = ""
    started_at: str | None = None
    started_at_ms: int | None = None
    outcome: str = ""
    duration_s: float | None = None
    pauses: tuple[TimelinePart, ...] = ()
    nodes: tuple[TimelineNode, ...] = ()


class PlannedNode(Response, frozen=True, kw_only=True):
    """A node in a plan.

    Attributes:
        membership: `serving`, `standby` or `away`.
        reachable: false if its lease has ended or gossip cannot reach it.
        resigns: it hands mastership over before it is taken down.
        slot_by: holder of the permission to take it down; null if there is none.
    """

    name: str = ""
    installed: str = ""
    zone: str = ""
    membership: str = ""
    reachable: bool | None = None
    master: bool = False
    resigns: bool = False
    slot_by: str | None = None


class Batch(Response, frozen=True, kw_only=True):
    """Nodes that are down together if all node upgrades take equally long.

    Attributes:
        after: what the batch waits for: a free `place`, `all` earlier nodes, or `resume` by an
            operator.
        starts_at: estimated start.
    """

    nodes: tuple[str, ...] = ()
    after: str = ""
    starts_at: str | None = None
    starts_at_ms: int | None = None


class Capacity(Response, frozen=True, kw_only=True):
    """Members of a zone. `down_max`: how many the rollout takes down at the same time."""

    zone: str = ""
    members: int | None = None
    serving: int | None = None
    down_max: int | None = None


class IntermediateVersion(Response, frozen=True, kw_only=True):
    """An upgrade that must come first.

    Attributes:
        exists: false if no version can be both old and new enough.
        at_least, below: range of suitable versions.
        must_support: oldest version in use.
    """

    exists: bool = False
    at_least: str = ""
    below: str = ""
    must_support: str = ""


class PlannedSteps(Response, frozen=True, kw_only=True):
    """The application's hooks for a version, and the nodes that have them."""

    phase: str = ""
    version: str = ""
    nodes: tuple[str, ...] = ()


class PlannedConversion(Response, frozen=True, kw_only=True):
    """One collection. `to_convert`: null while no member knows the new format."""

    name: str = ""
    format: str | None = None
    records: int | None = None
    records_by_format: dict[str, int] = field(default_factory=dict)
    to_convert: int | None = None
    estimated_s: float | None = None
    rehearsal: CollectionRehearsal | None = None


class UpgradePlan(Freshness, frozen=True, kw_only=True):
    """What an upgrade would do.

    Attributes:
        ok: the upgrade could finish; otherwise see `blockers`.
        intermediate: version that must come first; null if none must.
        order: nodes to upgrade, first to last; `batches`: the same, by time.
        starts_at: earliest start; null if there is nothing to do.
        turn_s: duration of a node upgrade in the last rollout.
        duration_s: estimate for the whole rollout.
        done: nodes that have the version; `skipped`: those left out.
        no_rehearsal: why the conversion was not rehearsed; else empty.
        blockers: reasons why this upgrade could not finish.
        current_blockers: reasons why the upgrade in progress has not finished.
    """

    ok: bool = False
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


class Obstacle(Response, frozen=True, kw_only=True):
    """A rule that forbids a downgrade."""

    rule: str = ""
    evidence: str = ""
    remedy: str = ""


class DowngradePlan(Freshness, frozen=True, kw_only=True):
    """Whether the cluster can return to an older version.

    Attributes:
        ok: it can; otherwise see `obstacles`.
        lowers: the acting version falls.
        records: number of records of shared data.
        order: nodes that get `version` installed, first to last.
        strategy: of that rollout; null if nothing is installed.
        warnings: missing safeguards of that rollout.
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


class Admission(Response, frozen=True, kw_only=True):
    """`membership`: state that the node would get; null if refused. `rule`: why it cannot serve."""

    membership: str | None = None
    rule: str = ""


class Deployment(Freshness, frozen=True, kw_only=True):
    """Whether a node with these versions would be admitted.

    Attributes:
        ok: a new node would be admitted; otherwise `error` and `hint` explain why not.
        new_node, member: result for a new node, and for a member that installs the version.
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
