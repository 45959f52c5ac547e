"""Upgrades the clusters of a fleet one after the other.

Theory of operation: nothing is stored between two runs, because every cluster knows what it has.
A run looks at each cluster in turn. It passes over those that have the version, continues a
rollout that is under way, and starts one where it is missing. So it can be interrupted and
repeated.

A cluster is begun only while all earlier ones are ready, by the verdict that `status` shows,
and still have the release. A probe may miss what an operator has seen, so a fleet neither passes a
release on nor brings it back once somebody has taken it out of a cluster.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from msgspec import Struct, field

from peerupgrade.api.assessed import assessment_of
from peerupgrade.api.client import Client
from peerupgrade.api.outcome import Goal, goal_of, identified, outcome_of, outcome_of_migrations
from peerupgrade.api.structs.upgrade import Upgrade
from peerupgrade.base.wording.quoting import shell_word
from peerupgrade.base.wording.sentences import with_detail
from peerupgrade.cli.fleet.clusters import (
    ClusterState,
    Fleet,
    FleetCluster,
    read_cluster,
    read_upgrade,
)
from peerupgrade.cli.options.target import without_credentials
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.cli.waiting import Wait
from peerupgrade.core.model.rules import Rule
from peerupgrade.errors import ConfigError, NotFoundError, RefusedError, UnavailableError

_PATIENCE_S = 30.0  # a node that has just been restarted can block a cluster for a moment


class Order(Struct, frozen=True):
    """The upgrade that each cluster of a fleet runs in turn; see `Client.start_upgrade`."""

    version: str
    by: str
    reason: str = ""
    strategy: Mapping[str, Any] = field(default_factory=dict)


async def roll_fleet(fleet: Fleet, order: Order) -> None:
    """Upgrade the clusters of a fleet one after the other, and print their progress.

    Raises:
        RefusedError: A cluster refuses the upgrade, or needs an operator.
        PeerUpgradeError: A cluster does not answer, or its settings are wrong.
    """
    await _check_clusters(fleet, order.version)
    earlier: list[_Watch] = []
    for cluster in fleet.clusters:
        if earlier and await _needs_version(cluster, order.version):
            await _soak(earlier, fleet.soak_s)
        goal, watch = await _begin(cluster, order), _Watch(cluster)
        if goal is not None:
            print_message(f"{cluster.name}: is being upgraded to {order.version}")
        await _until_complete(watch, goal)
        # It may have been rolled back between the end of its rollout and that of its upgrade.
        if await _needs_version(cluster, order.version):
            raise _release_has_left(cluster, order.version)
        print_message(f"{cluster.name}: has {order.version}")
        earlier.append(watch)


async def _check_clusters(fleet: Fleet, version: str) -> None:
    """Refuse, before anything has changed, a cluster that would stop the fleet halfway.

    That is a cluster without a verdict, with a blind host, or with two entries.
    """

    async def identify(client: Client) -> tuple[str, str]:
        await read_upgrade(client)
        known = await client.cluster()
        return known.generation, known.store_identity

    names: dict[tuple[str, str], str] = {}
    for cluster in fleet.clusters:
        try:
            identity = await cluster.ask(identify)
        except UnavailableError:  # it may be back when its turn comes
            continue
        except NotFoundError as error:
            message = f"nothing was changed, because in {cluster.name}, {error.message}"
            raise ConfigError(message, hint=error.hint) from error
        if all(identity) and (first := names.setdefault(identity, cluster.name)) != cluster.name:
            raise ConfigError(
                f"nothing was changed, because {first} and {cluster.name} are the same cluster",
                hint="correct their `servers`",
            )
        with suppress(UnavailableError):
            await _check_not_blind(cluster, version)


async def _check_not_blind(cluster: FleetCluster, version: str) -> None:
    plan = await cluster.ask(lambda client: client.plan_upgrade(version=version, sample=1))
    for blocker in plan.blockers:
        if blocker.code == Rule.BLIND:  # the blocker has the name of the refusal
            message = f"nothing was changed, because in {cluster.name}, {blocker.evidence}"
            raise RefusedError(message, rule=Rule.BLIND, hint=blocker.remedy)


async def _needs_version(cluster: FleetCluster, version: str) -> bool:
    """Ask a cluster whether any of its nodes still needs to be upgraded to a version.

    The cluster is asked because only it knows its rules for comparing versions, by which v2.0 may
    equal 2.0.
    """
    plan = await cluster.ask(lambda client: client.plan_upgrade(version=version, sample=1))
    return bool(plan.order)


async def _check_not_rejected(client: Client, cluster: FleetCluster, version: str) -> None:
    plan = await client.plan_upgrade(version=version, sample=1)
    if plan.is_rejected and plan.order:
        again = f"peerupgrade upgrade start {shell_word(version)} --wait {_server_option(cluster)}"
        raise RefusedError(
            f"{version} was aborted or rolled back there",
            rule=Rule.ABORTED,
            hint=f"to try it there again, run {again}; then repeat this command",
        )


def _release_has_left(cluster: FleetCluster, version: str | None) -> RefusedError:
    return RefusedError(
        f"{cluster.name} has left {version} since its upgrade, so no further cluster gets it",
        rule=Rule.ABORTED,
        hint=f"see peerupgrade history --deploys {_server_option(cluster)}",
    )


def _server_option(cluster: FleetCluster) -> str:
    return f"--server {shell_word(without_credentials(cluster.servers[0]))}"


async def _begin(cluster: FleetCluster, order: Order) -> Goal | None:
    """Start or join a cluster's rollout, and return it; None if all nodes have the version."""

    async def begin(client: Client) -> Goal:
        upgrade = await client.upgrade()
        running = upgrade.rollout if upgrade.live is not False else None
        if running is None or running.version != order.version:
            await _check_not_rejected(client, cluster, order.version)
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


class _Watch:
    """Looks at one cluster of a fleet, reports changes, and notices when it needs an operator.

    Attributes:
        upgrade: The response of the latest look.
        completed: The cluster's state when its upgrade was complete; None until then.
        broken_at_ms: When something was last seen to be broken, by the cluster's clock.
    """

    def __init__(self, cluster: FleetCluster) -> None:
        self._cluster, self.wait = cluster, Wait()
        self._blocked_since_s: float | None = None
        self.upgrade, self.broken_at_ms = Upgrade(live=False), 0
        self.completed: ClusterState | None = None

    async def look(self) -> ClusterState:
        """Return the cluster's state, and print it if it is new, unless the cluster is ready.

        Raises:
            RefusedError: The cluster is paused or has been blocked for too long, or a migration
                fails.
        """
        state, self.upgrade = await read_cluster(self._cluster)
        verdict = assessment_of(self.upgrade).verdict
        if state.state != "ready":  # the evidence in the note changes with every second
            is_routine = state.state == "upgrading" and self.upgrade.rollout is not None
            self.report(
                verdict.brief if is_routine else state.note, key=(state.state, verdict.brief)
            )
        if (then := self.completed) is not None and state.state != "unreachable":
            has_other_release = state.members.keys() - then.members.keys()
            if state.acting != then.acting or has_other_release:
                raise _release_has_left(self._cluster, then.acting)
        if state.verdict.is_broken:
            self.broken_at_ms = state.now_ms or 0
        # A running rollout may be the very repair, and pauses by itself if it fails.
        is_blocked = state.state == "blocked" and self.upgrade.rollout is None
        now_s = time.monotonic()
        self._blocked_since_s = (self._blocked_since_s or now_s) if is_blocked else None
        is_stuck = self._blocked_since_s is not None and now_s > self._blocked_since_s + _PATIENCE_S
        # Patience would never end for a migration, because each attempt looks like progress.
        migrated = outcome_of_migrations(self.upgrade) if is_blocked else None
        if state.state == "paused" or is_stuck or (migrated and migrated.failure):
            raise self.needs_operator(verdict.evidence or state.note)
        return state

    def report(self, what: str, key: object = None) -> None:
        """Print a line about the cluster, unless it repeats the last one."""
        self.wait.report(f"{self._cluster.name}: {what}", key=key)

    def needs_operator(self, why: str) -> RefusedError:
        """Return the error with which the fleet stops at this cluster."""
        name, server = self._cluster.name, _server_option(self._cluster)
        return RefusedError(
            f"{name} needs an operator: {why}",
            hint=f"see peerupgrade why {server}; then repeat this command."
            f" To go on without {name}, add --skip {shell_word(name)}",
        )


async def _until_complete(watch: _Watch, goal: Goal | None) -> None:
    """Wait until a cluster is ready, and fail unless the rollout of `goal`, if any, is done."""

    async def look() -> ClusterState | None:
        nonlocal goal
        state, upgrade = await watch.look(), watch.upgrade
        if goal is not None:
            goal = Goal(identified(goal, upgrade).rollout_id)  # a rollback is no success here
            if (outcome := outcome_of(goal, upgrade)) is None:
                return None
            if outcome.failure:
                last = upgrade.last_rollout
                cause = last.cause if last is not None and last.id == goal.rollout_id else ""
                why = with_detail(f"{outcome.failure}, and it acts at {state.acting}", cause)
                raise watch.needs_operator(why)
            goal = None  # another rollout may follow before the cluster is ready
        migrated = outcome_of_migrations(upgrade)
        return state if state.state == "ready" and migrated and not migrated.failure else None

    has_rolled_out = goal is not None
    watch.completed = await watch.wait.until(look)
    for finding in watch.upgrade.unchecked if has_rolled_out else ():
        watch.report(f"{finding.subject}: {finding.text}; {finding.hint}")


async def _soak(earlier: Sequence[_Watch], soak_s: float) -> None:
    """Wait until all earlier clusters are ready, and the last has had no fault for `soak_s`."""
    *others, last = earlier

    async def look() -> bool | None:
        state = await last.look()
        if state.state != "ready":
            return None
        began_ms = max(state.ended_at_ms or 0, last.broken_at_ms)
        if (state.now_ms or 0) < began_ms + soak_s * 1000:
            last.report(f"must run for {soak_s:g} s before the next cluster")
            return None
        return all([(await one.look()).state == "ready" for one in others]) or None

    await last.wait.until(look)
