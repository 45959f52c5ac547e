"""The deploys of a cluster, as `peerupgrade history --deploys` derives them from its history."""

from __future__ import annotations

from peerupgrade.api.structs.base import Response


class Deploy(Response, frozen=True, kw_only=True):
    """One deploy: a rollout, a task, a downgrade, or a release that arrived without any order.

    Attributes:
        kind: "upgrade", "preparation", "rollback", "downgrade", "restart" or "task". A rollback
            removes a release that never became active. A preparation counts as an upgrade until it
            ends. The kind is "unknown" for a running rollout whose start the store has dropped.
        version: The version that it leads to; null for a task, or if the history does not say.
        task: The name of the task.
        acting_before: The acting version at its start.
        was_ordered: False if a platform or an administrator has installed the release.
        by, reason: Who gave the order, and why. `by` is null if that is not known.
        started_at: Its start; the first sign of it if `has_known_start` is false.
        has_known_start: False if the store has dropped its first entries, or if its release arrived
            while another upgrade was unfinished. It has then taken longer than `duration_s`.
        ended_at: The end of its rollout, or the completion of an upgrade without one.
        duration_s: The time until its end, or until now; null if the outcome is unknown.
        outcome: "running", "paused" or "rolling back" until it ends. Then "done", "prepared",
            "aborted", "rolled back" or "refused"; "withdrawn" if a release that arrived without an
            order has disappeared again; "superseded" if another deploy began before its end; or
            "unknown" if the store has lost entries.
        stopped_by: The operator who has aborted it, or rolled it back.
        is_automatic_rollback: Whether the rollout has rolled itself back.
        cause: Why it was aborted, rolled back or refused.
        left_out: The names of the nodes that the rollout has skipped, as text.
        became_active: Whether the version of an upgrade has become the acting one.
        was_undone: Whether an upgrade was taken back after it had ended or become active.
    """

    kind: str = ""
    version: str | None = None
    task: str | None = None
    acting_before: str | None = None
    was_ordered: bool = True
    by: str | None = None
    reason: str = ""
    started_at: str | None = None
    started_at_ms: int | None = None
    has_known_start: bool = True
    ended_at: str | None = None
    ended_at_ms: int | None = None
    duration_s: float | None = None
    outcome: str = ""
    stopped_by: str | None = None
    is_automatic_rollback: bool = False
    cause: str = ""
    left_out: str = ""
    became_active: bool = False
    was_undone: bool = False


class Deploys(Response, frozen=True, kw_only=True):
    """The latest deploys of a cluster.

    Attributes:
        deploys: The deploys, newest first.
        has_older: Whether the history has further deploys.
    """

    deploys: tuple[Deploy, ...] = ()
    has_older: bool = False
