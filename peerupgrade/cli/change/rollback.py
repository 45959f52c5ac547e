"""Return to an older version after a completed upgrade: `rollback`."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Annotated

from cyclopts import Parameter

from peerupgrade.api.client import Client
from peerupgrade.api.rollout_goal import Goal
from peerupgrade.api.structs.strategy import strategy_of
from peerupgrade.api.structs.upgrade import DowngradePlan
from peerupgrade.cli.change import downgrade
from peerupgrade.cli.change.upgrade import DEFAULT_CONTROL, Control, NodeScope
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import author, flag
from peerupgrade.cli.options.strategy import AS_IT_IS, ChosenStrategy
from peerupgrade.cli.options.target import connect
from peerupgrade.cli.terminal.descriptions import strategy_text
from peerupgrade.cli.terminal.show import is_confirmed, print_message, print_pairs
from peerupgrade.cli.terminal.values import plain
from peerupgrade.errors import ConfigError, ExitCode


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class RollbackScope(NodeScope):
    """The options of `peerupgrade rollback` other than its version and strategy."""

    yes: Annotated[bool, flag("Do not ask for a confirmation.", name=("--yes", "-y"))] = False


_EVERY_NODE = RollbackScope()


@command("rollback", responds="upgrade")
async def rollback(
    version: Annotated[
        str,
        Parameter(
            help="Older version to install on every node.", show_default="the previous version"
        ),
    ] = "",
    /,
    *,
    chosen: ChosenStrategy = AS_IT_IS,
    scope: RollbackScope = _EVERY_NODE,
    control: Control = DEFAULT_CONTROL,
) -> int:
    """Return to an older version, even after the upgrade is complete.

    It first shows what it would do, or everything that forbids it, each with a remedy. Nothing
    changes before every node has prepared the older version, for example by downloading it. Then
    all nodes behave as that version at once, and get it installed one after the other, with the
    same care and the same options as in an upgrade, also during a freeze. `peerupgrade upgrade
    pause`, `skip`, `retry`, `abort` and `status` control it.

    A node without an install step is drained, and serves again only once you have installed the
    version on it. If another tool deploys your nodes, use `peerupgrade downgrade start` instead.

    The exit code is 5 if something forbids it. With --wait it is 0 once the nodes have the version,
    and 5 if the rollout pauses, is aborted or outlasts --timeout.

    Examples:
        peerupgrade rollback
        peerupgrade rollback 1.0 --yes --soak 1m --reason "2.0 is slow" --wait
    """
    client = connect(control)
    skip, strategy = await scope.left_out(client), chosen.given() or None
    version = version or await _previous_version(client)
    plan = await client.plan_downgrade(version=version, install=True, skip=skip, strategy=strategy)
    if plan.obstacles:
        code = await control.attach(client, plan.obstacles[0].rule, version, skip)
        if code is not None:
            return code
    if not control.as_json:
        _print(plan)
        if not plan.ok:
            return ExitCode.NOT_SETTLED
    if not (scope.yes or is_confirmed("Roll back?", may_ask=not control.as_json)):
        print_message("nothing was changed")
        return ExitCode.OK
    requested = await client.start_downgrade(
        version=version,
        by=author(control.by),
        reason=control.reason,
        install=True,
        skip=skip,
        strategy=strategy,
    )
    is_decided = requested.downgrade is None  # the rollout has begun, and does the rest
    if not (is_decided or await downgrade.is_lowered(client, requested.downgrades, settled=False)):
        await downgrade.print_refusal(client)
        return ExitCode.NOT_SETTLED
    upgrade, goal = await client.upgrade(), Goal(requested.rollout_id)
    return await control.finish(client, upgrade, f"the rollback to {version} started", goal)


async def _previous_version(client: Client) -> str:
    """Return the acting version before the last upgrade, whether that is complete or not.

    Raises:
        ConfigError: The cluster does not know that version, or has already returned to it.
    """
    cluster = await client.cluster()
    last = cluster.last_upgrade
    if cluster.upgrade is not None:
        return cluster.upgrade.before
    if last is not None and last.version == cluster.acting:
        return last.before
    raise ConfigError(
        f"the cluster knows no version before {cluster.acting}",
        hint="name one: peerupgrade rollback VERSION",
    )


def _print(plan: DowngradePlan) -> None:
    print_pairs(_lines(plan))
    downgrade.print_obstacles(plan)
    if plan.ok:
        print()


def _lines(plan: DowngradePlan) -> Iterator[tuple[str, str]]:
    version = plain(plan.version)
    yield "rollback", f"to {version}: {downgrade.verdict_text(plan)}"
    if plan.ok and plan.lowers:
        yield "first", f"nodes that have a prepare step get {version} ready, and keep serving"
        yield "at once", f"all nodes behave as {version}, no longer as {plain(plan.acting)}"
    if len(plan.order) == 1:
        yield "then", f"{plain(plan.order[0])} gets {version}"
    elif plan.order:
        yield "then", f"{', '.join(map(plain, plan.order))} get {version}, in this order"
    if plan.strategy is not None:
        yield "strategy", strategy_text(strategy_of(plan.strategy))
    if plan.ok:
        shared = f"{version} can read all {plan.records} records" if plan.records else "none shared"
        yield "data", f"{shared}; what programs store elsewhere is not checked"
    for warning in plan.warnings:
        yield "warning", plain(warning)
