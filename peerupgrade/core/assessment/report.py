"""One snapshot of a cluster with its blockers, from which every response and verdict is made."""

from __future__ import annotations

from dataclasses import dataclass

from peerupgrade.core.explain.master_jobs import JobStatus, job_statuses
from peerupgrade.core.liveness.verdicts import ALL_ALIVE, Liveness
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.reasons.codes import Blocker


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
