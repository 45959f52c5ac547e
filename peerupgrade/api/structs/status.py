"""Responses about a node and its cluster."""

from __future__ import annotations

from msgspec import field

from peerupgrade.api.structs.base import Freshness, Response
from peerupgrade.api.structs.conversion import CollectionProgress, StepProgress


class Probe(Response, frozen=True, kw_only=True):
    """A health check: the status of the response is 200 if it passes, else 503."""

    @property
    def passes(self) -> bool:
        """True if the check passes."""
        raise NotImplementedError


class Live(Probe, frozen=True, kw_only=True):
    """`live`: the node's event loop runs."""

    live: bool = False

    @property
    def passes(self) -> bool:
        """True if the event loop runs."""
        return self.live


class Ready(Probe, frozen=True, kw_only=True):
    """`ready`: the node operates; if not, `state` and `reason` explain it."""

    ready: bool = False
    state: str = ""
    reason: str = ""

    @property
    def passes(self) -> bool:
        """True if the node operates."""
        return self.ready


class NodeInfo(Response, frozen=True, kw_only=True):
    """Status of the answering node.

    Attributes:
        operating: version that the node behaves as; null while it is suspended (see `reason`).
        acting: acting version in the newest cluster record that it knows.
        revision: of that record.
        epoch: of the node's own mastership; 0 unless it is the master.
        store_failure: why the store's last response is missing; else empty.
        quorum_lost: too few lock servers answered.
        callback_failure: why the node's callbacks failed; else empty.
        step_failure: why a hook before the raise failed; else empty.
        master_last_contact_s: seconds since the last contact with a master; null if there was none.
    """

    name: str = ""
    state: str = ""
    ready: bool = False
    reason: str = ""
    installed: str = ""
    lowest_supported: str = ""
    operating: str | None = None
    acting: str | None = None
    revision: int = 0
    incarnation: int = 0
    master: bool = False
    epoch: int = 0
    store_failure: str = ""
    quorum_lost: bool = False
    callback_failure: str = ""
    step_failure: str = ""
    master_last_contact_s: float | None = None


class Acting(Response, frozen=True, kw_only=True):
    """Versions for a program beside the node.

    Attributes:
        operating: version that the program should behave as.
        provisional: next version, during the probation of a rollout. What leaves nothing behind may
            follow this one.
        settled: every member has confirmed the acting version.
        data: all shared data is in the format of this version or newer.
        revision: parameter `wait` for the next request.
    """

    acting: str | None = None
    operating: str | None = None
    provisional: str | None = None
    state: str = ""
    settled: bool = False
    data: str | None = None
    generation: str = ""
    revision: int = 0


class Hold(Response, frozen=True, kw_only=True):
    """A hold or a pause. `until`: automatic end; null if an operator must end it."""

    by: str = ""
    reason: str = ""
    at: str | None = None
    at_ms: int | None = None
    until: str | None = None
    until_ms: int | None = None


class Freeze(Response, frozen=True, kw_only=True):
    """A period in which nothing is upgraded."""

    period: str = ""
    begins_at: str | None = None
    begins_at_ms: int | None = None
    ends_at: str | None = None
    ends_at_ms: int | None = None
    by: str = ""
    reason: str = ""


class Bake(Response, frozen=True, kw_only=True):
    """The time for which all members must have `version` before it becomes the acting one."""

    version: str = ""
    began_at: str | None = None
    began_at_ms: int | None = None
    ends_at: str | None = None
    ends_at_ms: int | None = None
    is_over: bool = False


class UpgradeInProgress(Response, frozen=True, kw_only=True):
    """The upgrade in progress. `before`: acting version when it started."""

    before: str = ""
    started_at: str | None = None
    started_at_ms: int | None = None


class CompletedUpgrade(Response, frozen=True, kw_only=True):
    """The last upgrade that was completed, from version `before` to `version`."""

    before: str = ""
    version: str = ""
    started_at: str | None = None
    started_at_ms: int | None = None
    ended_at: str | None = None
    ended_at_ms: int | None = None
    duration_s: float | None = None


class RequestedDowngrade(Response, frozen=True, kw_only=True):
    """Request to lower the acting version. `started`: newer formats can no longer be written."""

    version: str = ""
    by: str = ""
    reason: str = ""
    at: str | None = None
    at_ms: int | None = None
    started: bool = False


class Repartition(Response, frozen=True, kw_only=True):
    """A change of the number of partitions, from `before` to `to`.

    Attributes:
        moving: records are being moved; before that, the members are informed.
        records_left: how many are still in the old partitions; null if unknown.
    """

    before: int = 1
    to: int = 1
    by: str = ""
    reason: str = ""
    at: str | None = None
    at_ms: int | None = None
    moving: bool = False
    records_left: int | None = None


class ClusterRecord(Freshness, frozen=True, kw_only=True):
    """The cluster record. Versions are null until the cluster has formed.

    Attributes:
        generation: id of the cluster; a wiped store gets a new one.
        revision: increases with every change.
        master: name of the master; `epoch`: number of its mastership.
        acting: version that the cluster behaves as.
        raising_to: next acting version, while a raise is in progress.
        provisional: the same, while its provisional behaviour is on.
        settled: every member has confirmed the acting version.
        data: all shared data is in the format of this version or newer.
        lowest_supported: oldest version that every member supports.
        hold: holds back the acting version.
        bake: the bake time of the next version, once it has begun.
        data_pause: pauses the conversion of shared data.
        freezes: periods in which nothing is upgraded, by their begin.
        downgrades: number of completed downgrades.
        partitions: of the shared data; `repartition`: their number is changing.
    """

    generation: str = ""
    revision: int = 0
    master: str = ""
    epoch: int = 0
    acting: str | None = None
    raising_to: str | None = None
    provisional: str | None = None
    settled: bool | None = None
    data: str | None = None
    lowest_supported: str | None = None
    raised_at: str | None = None
    raised_at_ms: int | None = None
    bootstrap_expect: int = 1
    hold: Hold | None = None
    bake: Bake | None = None
    data_pause: Hold | None = None
    freezes: tuple[Freeze, ...] = ()
    upgrade: UpgradeInProgress | None = None
    last_upgrade: CompletedUpgrade | None = None
    downgrade: RequestedDowngrade | None = None
    downgrades: int = 0
    partitions: int = 1
    repartition: Repartition | None = None


class Health(Response, frozen=True, kw_only=True):
    """Health of a node's program.

    Attributes:
        state: `unknown`, `healthy` or `unhealthy`; `since`: when this state started.
        note: result of the newest probe.
        required: the acting version does not rise while the program is unhealthy.
        restarts: unexpected exits since the agent started.
    """

    state: str = ""
    note: str = ""
    required: bool = False
    restarts: int = 0
    since: str | None = None
    since_ms: int | None = None


class DegradedMember(Response, frozen=True, kw_only=True):
    """A member that does not serve; the fields are those of a member."""

    name: str = ""
    state: str = ""
    state_since: str | None = None
    state_since_ms: int | None = None
    drained: bool | None = None
    health: Health | None = None


class Cluster(ClusterRecord, frozen=True, kw_only=True):
    """The cluster record, and a summary of members, data and blockers.

    Attributes:
        answered_by: name of the answering node.
        verified: the store has not changed since its record was last verified.
        member_count: number of members; null if the store has never answered.
        degraded: members that do not serve.
        collections, steps: progress; null if the store has never answered.
        blocker_count: see `/v1/why`.
    """

    answered_by: str = ""
    verified: bool | None = None
    member_count: int | None = None
    members_by_installed: dict[str, int] = field(default_factory=dict)
    degraded: tuple[DegradedMember, ...] = ()
    collections: tuple[CollectionProgress, ...] | None = None
    steps: tuple[StepProgress, ...] | None = None
    blocker_count: int | None = None


class Blocker(Response, frozen=True, kw_only=True):
    """A reason why the upgrade has not finished.

    Attributes:
        code: kind of blocker.
        subject: name of a node, or empty.
        evidence: what was observed.
        remedy: what to do about it.
        in_progress: the cluster works on it, and needs no operator.
        urgent: something has gone wrong, and an operator must act.
    """

    code: str = ""
    subject: str = ""
    since: str | None = None
    since_ms: int | None = None
    evidence: str = ""
    remedy: str = ""
    in_progress: bool = False
    urgent: bool | None = None


class Why(Freshness, frozen=True, kw_only=True):
    """Why an upgrade has not finished.

    Attributes:
        blockers: empty if no upgrade is unfinished.
        refused_notifications: what receivers have answered, so operators do not learn of blockers.
    """

    blockers: tuple[Blocker, ...] | None = None
    refused_notifications: tuple[str, ...] = ()


class HistoryEntry(Response, frozen=True, kw_only=True):
    """A committed change.

    Attributes:
        kind: kind of change; `by`: node or operator that made it.
        before, after: acting version before and after the change.
        inputs: data that the decision was based on.
    """

    id: str = ""
    at: str | None = None
    at_ms: int | None = None
    kind: str = ""
    by: str = ""
    epoch: int = 0
    revision: int = 0
    before: str | None = None
    after: str | None = None
    inputs: str = ""


class History(Response, frozen=True, kw_only=True):
    """`entries`: newest first."""

    entries: tuple[HistoryEntry, ...] = ()


class SlowMember(Response, frozen=True, kw_only=True):
    """One of the last members to confirm a raise."""

    name: str = ""
    confirmed_ms: float = 0.0


class Raise(Response, frozen=True, kw_only=True):
    """Times of one raise, in milliseconds after the floor, by the clock of its master.

    Attributes:
        before, version: acting version before and after it.
        at: time of the floor.
        nodes: members that have confirmed the version.
        acknowledged_ms: when members acknowledged the floor; of many members only some.
        raised_ms: when the acting version rose.
        persisted_ms: when members had that on disk.
        switched_ms: when they began to operate at it.
        confirmed_ms: when members confirmed that they operate at it.
        settled_ms: when the last one had confirmed.
        slowest: the last members to confirm.
    """

    version: str = ""
    before: str = ""
    master: str = ""
    at: str | None = None
    at_ms: int | None = None
    nodes: int = 0
    acknowledged_ms: tuple[float, ...] = ()
    raised_ms: float = 0.0
    persisted_ms: tuple[float, ...] = ()
    switched_ms: tuple[float, ...] = ()
    confirmed_ms: tuple[float, ...] = ()
    settled_ms: float = 0.0
    slowest: tuple[SlowMember, ...] = ()


class Raises(Response, frozen=True, kw_only=True):
    """`raises`: the latest ones, newest first."""

    raises: tuple[Raise, ...] = ()


class OutputLine(Response, frozen=True, kw_only=True):
    """A line of output.

    Attributes:
        id: unique, ascending.
        source: `program`, or the setting of the step, such as `install_command`.
    """

    id: int = 0
    at: str | None = None
    at_ms: int | None = None
    source: str = ""
    text: str = ""


class Output(Response, frozen=True, kw_only=True):
    """`lines`: what the program and the steps of the node have printed, oldest first."""

    lines: tuple[OutputLine, ...] = ()


class Event(Response, frozen=True, kw_only=True):
    """An event. `revision`: of the newest cluster record that the node knew."""

    at: str | None = None
    at_ms: int | None = None
    node: str = ""
    event: str = ""
    detail: str = ""
    revision: int = 0


class Finding(Response, frozen=True, kw_only=True):
    """Result of one check. `level`: `ok`, `warning` or `error`."""

    level: str = ""
    subject: str = ""
    text: str = ""
    hint: str = ""


class Doctor(Response, frozen=True, kw_only=True):
    """`findings`: in the order of the checks."""

    findings: tuple[Finding, ...] | None = None


class Notified(Response, frozen=True, kw_only=True):
    """`receivers`: why each has refused the message, by its setting; empty if it has not."""

    receivers: dict[str, str] = field(default_factory=dict)


class Excluded(Response, frozen=True, kw_only=True):
    """`excluded`: name of the former member."""

    excluded: str = ""


class Resigned(Response, frozen=True, kw_only=True):
    """`resigned`: the node gave up mastership."""

    resigned: bool = False


class Away(Response, frozen=True, kw_only=True):
    """`away`: as requested."""

    away: bool | None = None
