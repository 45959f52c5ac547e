"""All endpoints of the HTTP API: path, request, response and description.

Routes, parameter checks, the OpenAPI document and the methods of `Client` are derived from these
tables. The handlers are in `routes`, the types in `structs`.
"""

from __future__ import annotations

from typing import Any

from peerupgrade.api.declare import HTML, Endpoint, Get, Page, Post, Stream, Trial
from peerupgrade.api.structs import conversion, requests, status
from peerupgrade.api.structs.base import Author, NoParameters, Reason
from peerupgrade.api.structs.board import Board
from peerupgrade.api.structs.members import Members, Topology
from peerupgrade.api.structs.upgrade import (
    Deployment,
    DowngradePlan,
    GoingBack,
    RollbackPlan,
    Timeline,
    Upgrade,
    UpgradePlan,
)
from peerupgrade.api.tokens import Scope

_METRICS = "text/plain; version=0.0.4; charset=utf-8"


class NodeOperations:
    """The endpoints about the node that answers the request, such as its health and metrics."""

    live = Get(
        "/livez",
        NoParameters,
        status.Live,
        "Check that the node's event loop runs.",
        scope=Scope.PUBLIC,
    )
    ready = Get(
        "/readyz", NoParameters, status.Ready, "Check that the node operates.", scope=Scope.PUBLIC
    )
    metrics = Get(
        "/metrics",
        NoParameters,
        str,
        "Export metrics in the text format of Prometheus.",
        scope=Scope.LOCAL,
        media_type=_METRICS,
    )
    openapi = Get(
        "/openapi.json", NoParameters, dict[str, Any], "Describe this API.", scope=Scope.LOCAL
    )
    node = Get("/v1/node", NoParameters, status.NodeInfo, "Show the answering node.")
    output = Get(
        "/v1/output",
        requests.OutputPage,
        status.Output,
        "Show what the program and the steps of this node have printed.",
        scope=Scope.OPERATE,
    )
    events = Stream("/v1/events", NoParameters, status.Event, "Follow events as they happen.")
    doctor = Get(
        "/v1/doctor",
        NoParameters,
        status.Doctor,
        "Check servers, settings and clocks.",
        is_slow=True,
    )
    notify = Post(
        "/v1/notify",
        requests.Notify,
        status.Notified,
        "Send a test message to the receivers of notifications.",
        is_slow=True,
    )
    resign = Post(
        "/v1/resign", NoParameters, status.Resigned, "Hand mastership over to another node."
    )
    set_away = Post(
        "/v1/away",
        requests.SetAway,
        status.Away,
        "Take the answering node out of service, or return it to service.",
        scope=Scope.ADMIN,
    )


class PageOperations:
    """The endpoints that serve the live page and the guide to browsers."""

    guide = Page("/guide", NoParameters, str, "Show the contents of the guide, for browsers.")
    guide_page = Page("/guide/{topic}", requests.GuidePage, str, "Show a page of the guide.")
    ui = Page("/ui", NoParameters, str, "Show the live page of the cluster, for browsers.")
    ui_script = Page(
        "/ui/app.js",
        NoParameters,
        str,
        "Return the script of the live page.",
        media_type="text/javascript; charset=utf-8",
    )
    ui_style = Page(
        "/ui/app.css",
        NoParameters,
        str,
        "Return the style sheet of the live page.",
        media_type="text/css; charset=utf-8",
    )
    ui_plain = Get(
        "/ui/plain",
        NoParameters,
        str,
        "Show the status for browsers without JavaScript.",
        media_type=HTML,
    )
    board = Stream(
        "/v1/board",
        NoParameters,
        Board,
        "Follow the state of the whole cluster: first everything, then what has changed. Without a"
        " token, its notes and reasons are left out.",
        scope=Scope.LOCAL,
    )


class ClusterOperations:
    """The endpoints that show the state of the cluster, and control its acting version."""

    cluster = Get(
        "/v1/cluster", NoParameters, status.Cluster, "Show the cluster record and a summary."
    )
    why = Get(
        "/v1/why", NoParameters, status.Why, "List the reasons why the upgrade has not finished."
    )
    history = Get("/v1/history", requests.HistoryPage, status.History, "List committed changes.")
    raises = Get(
        "/v1/raises",
        NoParameters,
        status.Raises,
        "Show how long each part of the latest raises took.",
    )
    raise_picture = Get(
        "/v1/raises/picture",
        requests.RaiseOf,
        str,
        "Draw when the nodes switched in a raise.",
        media_type="image/svg+xml",
    )
    acting = Get(
        "/v1/acting",
        requests.NewerRecord,
        status.Acting,
        "Show the acting version, or wait for the next change.",
        scope=Scope.LOCAL,
        is_slow=True,
    )
    hold = Post("/v1/hold", requests.SetHold, status.ClusterRecord, "Hold back the acting version.")
    release = Post("/v1/release", requests.Release, status.Released, "End the holds of one owner.")
    end_bake = Post(
        "/v1/bake/end", requests.RolloutOrder, status.ClusterRecord, "End the bake time early."
    )
    add_freeze = Post(
        "/v1/freeze/add", requests.AddFreeze, status.ClusterRecord, "Upgrade nothing in a period."
    )
    remove_freeze = Post(
        "/v1/freeze/remove",
        requests.RemoveFreeze,
        status.ClusterRecord,
        "Remove the freeze of a period.",
    )


class MemberOperations:
    """The endpoints that list, check and exclude members, and permit taking them down."""

    members = Get("/v1/members", NoParameters, Members, "List the members.")
    topology = Get(
        "/v1/topology",
        NoParameters,
        Topology,
        "Show reachability and latency by zone, and gossip traffic.",
    )
    can_deploy = Get(
        "/v1/can-deploy",
        requests.Versions,
        Deployment,
        "Check whether a node with a version would be admitted.",
        scope=Scope.LOCAL,
    )
    exclude = Post(
        "/v1/exclude",
        requests.ExcludeMember,
        status.Excluded,
        "Remove a member that will not return.",
        scope=Scope.ADMIN,
    )
    take_slot = Post(
        "/v1/slot/take",
        requests.TakeSlot,
        status.ClusterRecord,
        "Request permission to take a node down.",
    )
    return_slot = Post(
        "/v1/slot/return",
        requests.ReturnSlot,
        status.ClusterRecord,
        "Return the permission to take a node down.",
    )


class DataOperations:
    """The endpoints that control how shared data is converted, and spread over servers."""

    pause_data = Post("/v1/data/pause", Reason, status.ClusterRecord, "Pause data conversion.")
    resume_data = Post("/v1/data/resume", Author, status.ClusterRecord, "Resume data conversion.")
    parked_record = Get(
        "/v1/data/parked",
        requests.ParkedKey,
        conversion.ParkedRecord,
        "Show the stored value of a record that could not be converted.",
        scope=Scope.ADMIN,
    )
    delete_orphaned = Post(
        "/v1/data/delete",
        requests.DeleteOrphaned,
        conversion.OrphanedRecords,
        "Count or delete the records of a collection that no member can read.",
        scope=Scope.ADMIN,
        is_slow=True,
    )
    resolve_parked = Post(
        "/v1/data/resolve",
        requests.ResolveParked,
        conversion.ResolvedRecords,
        "Retry, skip or delete records that could not be converted.",
        scope=Scope.ADMIN,
    )
    rehearse_part = Trial(
        "/v1/data/rehearse",
        requests.RehearsePart,
        conversion.RehearsalPart,
        "Convert the next records of a collection, without writing.",
    )
    skip_migration = Post(
        "/v1/data/skip-migration",
        requests.SkipMigration,
        status.ClusterRecord,
        "Let a migration that fails or waits count as finished.",
        scope=Scope.ADMIN,
    )
    run_migration = Post(
        "/v1/data/run-migration",
        requests.RunMigration,
        status.ClusterRecord,
        "Run a migration that was missed, or whose work was lost.",
        scope=Scope.ADMIN,
    )
    change_partitions = Post(
        "/v1/data/partitions",
        requests.ChangePartitions,
        status.ClusterRecord,
        "Move the shared data to another number of partitions.",
        scope=Scope.ADMIN,
    )


class UpgradeOperations:
    """The endpoints that plan, start, show and control node-by-node upgrades and downgrades."""

    upgrade = Get(
        "/v1/upgrade",
        NoParameters,
        Upgrade,
        "Show the rollout in progress and the last one that ended.",
    )
    upgrade_timeline = Get(
        "/v1/upgrade/timeline",
        NoParameters,
        Timeline,
        "Show when each node was upgraded in the latest rollout, and how long its steps took.",
    )
    upgrade_picture = Get(
        "/v1/upgrade/picture",
        requests.PictureSize,
        str,
        "Draw the timeline of the latest rollout.",
        media_type="image/svg+xml",
    )
    rehearse_upgrade = Trial(
        "/v1/upgrade/rehearse",
        requests.Rehearse,
        conversion.Rehearsal,
        "Convert a sample of the shared data, without writing.",
    )
    plan_upgrade = Trial(
        "/v1/upgrade/plan",
        requests.PlanUpgrade,
        UpgradePlan,
        "Plan an upgrade without starting it.",
    )
    start_upgrade = Post("/v1/upgrade/start", requests.StartUpgrade, Upgrade, "Start a rollout.")
    start_task = Post(
        "/v1/task/start",
        requests.StartTask,
        Upgrade,
        "Run a task on every node, such as a restart.",
    )
    change_upgrade = Post(
        "/v1/upgrade/change",
        requests.ChangeUpgrade,
        Upgrade,
        "Change options of the rollout in progress.",
    )
    pause_upgrade = Post("/v1/upgrade/pause", requests.PauseUpgrade, Upgrade, "Pause the rollout.")
    resume_upgrade = Post(
        "/v1/upgrade/resume", requests.RolloutOrder, Upgrade, "Resume the rollout."
    )
    retry_node = Post(
        "/v1/upgrade/retry", requests.RetryNode, Upgrade, "Retry the failed step on one node."
    )
    skip_node = Post(
        "/v1/upgrade/skip", requests.SkipNode, Upgrade, "Leave one node out of the rollout."
    )
    abort_upgrade = Post(
        "/v1/upgrade/abort",
        requests.AbortUpgrade,
        Upgrade,
        "Abort the rollout, with or without rollback.",
    )
    plan_rollback = Trial(
        "/v1/rollback/plan",
        requests.PlanRollback,
        RollbackPlan,
        "Check what a rollback would do, and what forbids it.",
    )
    rollback = Post(
        "/v1/rollback", requests.StartRollback, GoingBack, "Return to an older release."
    )
    plan_downgrade = Trial(
        "/v1/downgrade/plan",
        requests.PlanDowngrade,
        DowngradePlan,
        "Check whether the cluster can return to an older version.",
    )
    start_downgrade = Post(
        "/v1/downgrade/start",
        requests.StartDowngrade,
        GoingBack,
        "Lower the acting version, and install that version if this is wanted.",
        scope=Scope.ADMIN,
    )


class Contract(
    NodeOperations,
    PageOperations,
    ClusterOperations,
    MemberOperations,
    DataOperations,
    UpgradeOperations,
):
    """All endpoints of the HTTP API as class attributes, which `Client` inherits as methods."""


ENDPOINTS: tuple[Endpoint[Any, Any, Any], ...] = tuple(
    value
    for part in Contract.__bases__
    for value in vars(part).values()
    if isinstance(value, Endpoint)
)
