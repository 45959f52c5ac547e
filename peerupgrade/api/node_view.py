"""Protocol of the node that the HTTP API serves, implemented by `runtime.operations`."""

# ruff: noqa: D102 - see `NodeView`

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from peerupgrade.adapters.ports import Traffic
from peerupgrade.api.node_output import NodeEvent, OutputLine
from peerupgrade.api.structs.status import Finding
from peerupgrade.base.telemetry.measurements import Measurements
from peerupgrade.core.data.open_jobs import OpenJobs
from peerupgrade.core.data.rehearsal import Rehearsal
from peerupgrade.core.explain.master_jobs import JobStatus, job_statuses
from peerupgrade.core.explain.node_status import NodeStatus
from peerupgrade.core.explain.raise_timeline import RaiseTimeline
from peerupgrade.core.gossip.view import GossipView
from peerupgrade.core.liveness.verdicts import ALL_ALIVE, Liveness
from peerupgrade.core.messages.replies import Reply
from peerupgrade.core.messages.requests import OperatorRequest, Resolve
from peerupgrade.core.model.collections import Parked
from peerupgrade.core.model.migration_notes import Migration
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.schemes import Scheme
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.stored import Stored
from peerupgrade.core.model.versions import Version
from peerupgrade.core.planning.back_conversions import PlannedBackConversion
from peerupgrade.core.raising.migration_orders import MigrationOrder
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.rollout.commands import OperatorCommand
from peerupgrade.errors import ConfigError


@dataclass(frozen=True, slots=True)
class ClusterReport:
    """State of the cluster as one node knows it.

    Attributes:
        blockers: The reasons why the upgrade has not finished; empty if it has.
        live: Whether the store answered. If not, the report shows the last known state, from the
            time `as_of_ms`.
        as_of_ms: The Unix time of the reported state.
        note: Why the report is not live, or what is wrong with the store; otherwise empty.
        snapshot: The contents of the store, or None if it has never answered.
        now_ms: The time on the store's clock, estimated while the store does not answer.
        liveness: Which members are alive.
        has_outdated_members: Whether the store has not answered since before the latest upgrade
            or turn that the node knows of. The members of `snapshot` then do not fit its record.
    """

    blockers: tuple[Blocker, ...]
    live: bool
    as_of_ms: int
    note: str
    snapshot: Snapshot | None
    now_ms: int
    liveness: Liveness = ALL_ALIVE
    has_outdated_members: bool = False

    @property
    def jobs(self) -> list[JobStatus]:
        """The master jobs of the members."""
        if self.snapshot is None:
            return []
        return job_statuses(self.snapshot, self.liveness, is_live=self.live)


class DataView(Protocol):
    """The part of `NodeView` that reads or deletes documents; `SharedData` implements it."""

    async def preview_back_conversion(
        self, snapshot: Snapshot, version: Version, liveness: Liveness
    ) -> list[PlannedBackConversion]: ...
    async def open_jobs(self, snapshot: Snapshot, version: Version) -> list[OpenJobs]: ...
    async def endangered_jobs(self, snapshot: Snapshot) -> list[OpenJobs]: ...
    async def parked(self, collection: str, key: str) -> tuple[Parked, str] | None: ...
    async def orphaned(self, collection: str) -> list[Stored]: ...
    async def delete_orphaned(self, collection: str, formats: tuple[str, ...], by: str) -> int: ...


class NodeView(Protocol):
    """What the HTTP API needs from its node; the runtime's `Operations` implements it."""

    @property
    def cluster(self) -> str: ...
    @property
    def shared_data(self) -> DataView: ...
    def status(self) -> NodeStatus: ...
    def live(self) -> bool: ...
    async def report(self) -> ClusterReport: ...
    def cached_report(self) -> ClusterReport: ...
    async def call_roll(self) -> tuple[Snapshot, Liveness]: ...
    def gossip(self) -> GossipView | None: ...
    def traffic(self) -> Traffic | None: ...
    def measurements(self) -> tuple[Measurements, int]: ...
    def follow(self) -> AsyncGenerator[ClusterReport]: ...
    async def read_scheme(self) -> Scheme: ...
    async def history(self, count: int) -> list[dict[str, str]]: ...
    async def raises(self) -> list[RaiseTimeline]: ...
    async def submit(self, request: OperatorRequest | Resolve) -> Reply: ...
    async def run_command(self, command: OperatorCommand | MigrationOrder) -> Reply: ...
    async def exclude(self, name: str, by: str, reason: str, confirm_stopped: bool) -> None: ...
    async def resign(self) -> bool: ...
    async def set_away(self, away: bool) -> None: ...
    async def wait_newer(self, revision: int, timeout_s: float) -> ClusterRecord | None: ...
    def events(self) -> AsyncGenerator[NodeEvent]: ...
    async def rehearse(self, version: str, sample: int) -> list[Rehearsal]: ...
    def output(self, newer_than: int, count: int) -> Sequence[OutputLine]: ...
    async def lowest_supported_by(self, version: str) -> str: ...
    async def failing_commands(self, version: str) -> Mapping[str, Sequence[ConfigError]]: ...
    async def missed_migrations(self, report: ClusterReport) -> Sequence[Migration]: ...
    async def refused_notifications(self) -> Sequence[str]: ...
    async def notify(self, text: str, by: str) -> Mapping[str, str]: ...
    async def doctor(self) -> list[Finding]: ...
