"""Upgrades the clusters of a fleet one after the other.

Theory of operation: nothing is stored between two runs, because every cluster knows what it has.
A run looks at each cluster in turn. It passes over those that have the version, continues a
rollout that is under way, and starts one where it is missing. So it can be interrupted and
repeated.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, TypeAlias

from msgspec import Struct, field

from peerupgrade.api.assessing import seen_in
from peerupgrade.api.client import Client
from peerupgrade.api.rollout_goal import Goal, goal_of, identified
from peerupgrade.api.structs.upgrade import Upgrade
from peerupgrade.cli.fleet.clusters import ClusterState, Fleet, FleetCluster, read_cluster
from peerupgrade.core.assessment.outcome import Outcome, outcome_of_migrations
from peerupgrade.core.model.rollout_kinds import RolloutOutcome
from peerupgrade.core.model.rules import Rule
from peerupgrade.errors import RefusedError

Report: TypeAlias = Callable[[str, str], None]  # gets the name of a cluster, and what is new there

_POLL_S = 1.0
_PATIENCE_S = 30.0  # a node that has just been restarted can block a cluster for a moment


class Order(Struct, frozen=True):
    """The upgrade that each cluster of a fleet runs in turn; see `Client.start_upgrade`."""

    version: str
    by: str
    reason: str = ""
    strategy: Mapping[str, Any] = field(default_factory=dict)


async def roll_fleet(fleet: Fleet, order: Order, report: Report) -> None:
    """Upgrade the clusters of a fleet one after the other, reporting their progress.

    `report` is called with the name of a cluster and a text on what is new there.

    Raises:
        RefusedError: A cluster refuses the upgrade, or needs an operator.
        PeerUpgradeError: A cluster does not answer, or its settings are wrong.
    """
    before: FleetCluster | None = None
    for cluster in fleet.clusters:
        if before is not None and await _needs_version(cluster, order.version):
            await _soak(before, fleet.soak_s, report)
        goal = await _begin(cluster, order)
        if goal is None:
            await _until_switched(cluster, report)
        else:
            report(cluster.name, f"is upgraded to {order.version}")
            await _until_complete(cluster, goal, report)
        report(cluster.name, f"has {order.version}")
        before = cluster


async def _needs_version(cluster: FleetCluster, version: str) -> bool:
    """Ask a cluster whether any of its nodes still needs to be upgraded to a version.

    The cluster is asked because only it knows its rules for comparing versions, by which v2.0 may
    equal 2.0.
    """
    plan = await cluster.ask(lambda client: client.plan_upgrade(version=version, sample=1))
    return bool(plan.order)


async def _begin(cluster: FleetCluster, order: Order) -> Goal | None:
    """Start or join a cluster's rollout, and return it; None if all nodes have the version."""

    async def begin(client: Client) -> Goal:
        upgrade = await client.upgrade()
        running = upgrade.rollout if upgrade.live is not False else None
        if running is None or running.version != order.version:
            upgrade = await client.start_upgrade(
                version=order.version,
                by=order.by,
                reason=order.reason,
                strategy={**order.strategy, **cluster.strategy},
            )
        return goal_of(upgrade)

    try:
        return await cluster.ask(begin)
    except RefusedError as error:
        if error.rule == Rule.NOTHING_TO_DO:
            return None
        raise RefusedError(
            f"{cluster.name}: {error.message}", rule=error.rule, hint=error.hint
        ) from error


async def _until_complete(cluster: FleetCluster, goal: Goal, report: Report) -> None:
    """Wait until a cluster's upgrade has ended, and fail unless the rollout of `goal` is done."""
    watch = _Watch(report)
    while True:
        state = await watch.poll(cluster)
        goal = identified(goal, watch.upgrade)
        if state.state == "ready" and not watch.upgrade.switch_pending:
            break
        await asyncio.sleep(_POLL_S)
    ended = watch.upgrade.last_rollout
    if ended is None or (ended.id, ended.outcome) != (goal.rollout_id, RolloutOutcome.DONE):
        raise _needs_operator(state, f"its rollout is not done, and it acts at {state.acting}")
    if ended.all_left_out:
        raise _needs_operator(state, "every node was left out")
    for finding in watch.upgrade.unchecked:
        report(cluster.name, f"{finding.subject}: {finding.text}; {finding.hint}")


async def _until_switched(cluster: FleetCluster, report: Report) -> None:
    """Wait until a cluster that had the release already acts at it, with no migration in doubt.

    An earlier run may have stopped at this cluster, because one of its hooks fails.
    """
    watch = _Watch(report)
    while True:
        await watch.poll(cluster)
        migrated = outcome_of_migrations(seen_in(watch.upgrade))
        if not watch.upgrade.switch_pending and migrated == Outcome():
            return
        await asyncio.sleep(_POLL_S)


async def _soak(cluster: FleetCluster, soak_s: float, report: Report) -> None:
    """Wait until `soak_s` after a cluster's upgrade, and fail if it needs an operator meanwhile."""
    watch = _Watch(report)
    while True:
        state = await watch.poll(cluster)
        if state.state == "ready" and state.now_ms is not None:
            left_s = soak_s - (state.now_ms - (state.ended_at_ms or 0)) / 1000
            if left_s <= 0:
                return
            watch.report_once(cluster.name, f"must run for {soak_s:g} s before the next cluster")
        await asyncio.sleep(_POLL_S)


class _Watch:
    """Polls one cluster of a fleet, reports changes, and notices when it needs an operator."""

    def __init__(self, report: Report) -> None:
        self._report, self._reported = report, ""
        self._blocked_since_s: float | None = None
        self.upgrade = Upgrade(live=False)  # the report of the last poll

    async def poll(self, cluster: FleetCluster) -> ClusterState:
        """Ask a cluster for its state, report why it is waiting or busy, and return that state.

        Raises:
            RefusedError: The cluster is paused or has been blocked for too long, or a migration
                fails.
        """
        state, self.upgrade = await read_cluster(cluster)
        now_s = asyncio.get_running_loop().time()
        if state.note:
            self.report_once(cluster.name, state.note)
        if state.state != "blocked":
            self._blocked_since_s = None
        elif self._blocked_since_s is None:
            self._blocked_since_s = now_s
        is_stuck = self._blocked_since_s is not None and now_s > self._blocked_since_s + _PATIENCE_S
        # Patience would never end for a migration, because each attempt looks like progress.
        migrated = (
            outcome_of_migrations(seen_in(self.upgrade)) if state.state == "blocked" else None
        )
        if state.state == "paused" or is_stuck or (migrated and migrated.failure):
            raise _needs_operator(state, state.note)
        return state

    def report_once(self, name: str, what: str) -> None:
        """Report a status text for the cluster `name`, unless it repeats the last one."""
        if what != self._reported:
            self._reported = what
            self._report(name, what)


def _needs_operator(state: ClusterState, why: str) -> RefusedError:
    return RefusedError(
        f"{state.name} needs an operator: {why}",
        hint="ask it with peerupgrade why; then repeat this command to go on",
    )
