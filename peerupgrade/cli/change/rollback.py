"""The command `rollback`, which returns the nodes to an older release."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Annotated, Any

from cyclopts import Parameter

from peerupgrade.api.assessing import seen_in
from peerupgrade.api.client import Client
from peerupgrade.api.rollout_goal import Goal, goal_of
from peerupgrade.api.structs.strategy import strategy_of
from peerupgrade.api.structs.upgrade import DowngradePlan, Upgrade
from peerupgrade.cli.change import downgrade, open_jobs, previews, rollback_containers
from peerupgrade.cli.change.upgrade import DEFAULT_CONTROL, Control, NodeScope
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import author, flag, option
from peerupgrade.cli.options.strategy import AS_IT_IS, ChosenStrategy
from peerupgrade.cli.options.target import ChosenNode, choose, connect, next_poll
from peerupgrade.cli.options.versions import is_newer
from peerupgrade.cli.terminal.assessment import (
    assess_beside,
    print_as_messages,
    unchecked_lines,
    warning_lines,
)
from peerupgrade.cli.terminal.descriptions import strategy_text
from peerupgrade.cli.terminal.show import is_confirmed, print_message, print_pairs
from peerupgrade.cli.terminal.values import plain
from peerupgrade.core.assessment.assess import Assessment
from peerupgrade.core.assessment.outcome import is_outdated
from peerupgrade.core.model.rollout_kinds import RolloutOutcome
from peerupgrade.errors import ConfigError, ExitCode, UnavailableError


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class RollbackScope(NodeScope):
    """The options of `peerupgrade rollback` other than its version and strategy."""

    yes: Annotated[bool, flag("Do not ask for a confirmation.", name=("--yes", "-y"))] = False
    now: Annotated[bool, flag("End the running steps of the rollout that is aborted.")] = False
    convert_back: downgrade.ConvertBack = False
    lossy: downgrade.Lossy = ()


_EVERY_NODE = RollbackScope()
_MAY_RETURN = (  # R82
    "if {version} fails and no node serves, one node may get the newer release back; before you"
    " restore a database, prevent that with peerupgrade upgrade pause --reason restore"
)


@command(
    "rollback",
    responds="upgrade",
    common="--yes --now --convert-back --reason --wait --cluster --store",
)
async def rollback(
    version: Annotated[
        str, option("Older version to install on every node.", "the last good one")
    ] = "",
    /,
    *,
    chosen: ChosenStrategy = AS_IT_IS,
    scope: RollbackScope = _EVERY_NODE,
    control: Control = DEFAULT_CONTROL,
) -> int:
    """Return to an older version, during an upgrade or after it.

    The default is the last good release while a rollout or an upgrade is unfinished, and otherwise
    the version before the last upgrade. After an automatic rollback, it asks for a version instead.
    Name the version to make the command safe to repeat. It first shows what it would do, or
    everything that forbids it, each with a remedy.

    A rollout is rolled back without its waiting times: first the broken nodes, then the others in
    reverse order. Otherwise, nothing changes before every node has prepared the older version, for
    example by downloading it. Then all nodes behave as that version at once, and get it installed
    with the same care and options as in an upgrade, also during a freeze. `peerupgrade upgrade
    pause`, `skip`, `retry` and `status` control it.

    Records in a newer format forbid the rollback, unless you add --convert-back. The nodes then
    convert them back before the first one is taken down. Until they have, `peerupgrade upgrade
    abort` returns to the newer version. The command first tries records for up to ten seconds, and
    is refused if one would lose a field that is not named as lossy. A later one is parked.

    If you name the version, and all members with a newer one are ephemeral, the command installs
    nothing. It lowers the acting version and holds it, so that your platform can deploy the older
    release. Afterwards, end the hold with `peerupgrade release`.

    Any other node without an install step is drained, and serves again only once you have installed
    the version on it. If another tool deploys such nodes, use `peerupgrade downgrade start`.

    If you have installed the version by hand already, so that no node serves, the command only
    lowers the acting version. If those nodes have exited, add --store, and start them afterwards.

    The exit code is 5 if something forbids it. With --wait it is 0 once the nodes have the version,
    also in a repetition, and 5 if the rollout pauses, is aborted or outlasts --timeout. With
    ephemeral nodes, it is 0 once the older release may serve.

    --wait also waits for the due jobs of newer versions that a `Backlog` has recorded, and exits
    with 5 if no newer worker is left for them. No installation waits for jobs, so to let them end
    on hosts, run `peerupgrade downgrade start VERSION --wait` first.

    Examples:
        peerupgrade rollback 1.0 --wait
        peerupgrade rollback 1.0 --yes --reason "2.0 is slow" --wait
    """
    began_s = asyncio.get_running_loop().time()
    node = choose(control)
    client = node.client
    skip, strategy = await scope.left_out(client), chosen.given() or None
    before = await client.upgrade()
    is_named, version = bool(version), version or await _default_version(client, before)
    asked: dict[str, Any] = {"version": version, "skip": skip, "strategy": strategy}
    asked |= {"now": scope.now, "convert_back": scope.convert_back}
    plan = await previews.plan_downgrade(client, **asked, install=True)
    if is_named and await rollback_containers.is_repeated(client, plan):
        return await rollback_containers.follow(node, control, version)
    if is_named and plan.lowers and rollback_containers.has_newer_containers(plan):
        return await _roll_back_containers(node, before, version, scope, control)
    running = before.rollout
    if plan.repeats is not None and control.waits:
        goal = Goal(plan.repeats.id, plan.repeats.rollback, for_any_cause=True)
        message = f"the rollback to {version} has begun already"
        ended = await _finish(control, client, version, message, goal)
        return ended or await _wait_for_jobs(control, version, began_s)
    if plan.obstacles:
        code = await control.attach(client, plan.obstacles[0].rule, version, skip)
        if code is not None:
            return code or await _wait_for_jobs(control, version, began_s)
    plan = await _with_trial(client, plan, scope, control)
    _print_preview(plan, _steps(plan), await assess_beside(client, before), scope, control)
    if (code := _declined(plan, scope, control)) is not None:
        return code
    by, message = author(control.by), f"the rollback to {version} started"
    try:
        requested = await client.start_downgrade(
            **asked,
            **previews.lossy_argument(scope.lossy),
            install=True,
            by=by,
            reason=control.reason,
        )
    except ConfigError:
        # A token with the scope `operate` may roll back a running upgrade, but only as an abort.
        is_abort = running is not None and running.kind.can_be_rolled_back and not running.rollback
        is_default = version == before.rollback_to and not (skip or strategy)
        if not (is_abort and is_default and plan.gives_up):
            raise
        upgrade = await client.abort_upgrade(
            by=by, reason=control.reason, rollback=True, now=scope.now
        )
        goal = Goal(goal_of(upgrade).rollout_id, rolls_back=True)
        return await control.finish(client, upgrade, message, goal)
    is_decided = requested.downgrade is None  # the rollout has begun, and does the rest
    if not (is_decided or await _is_lowered(node, plan, requested.downgrades)):
        await downgrade.print_refusal(client)
        return ExitCode.NOT_SETTLED
    # A rollback keeps the id of its rollout, whereas a downgrade gets a new one.
    earlier = [rollout.id for rollout in (running, before.last_rollout) if rollout is not None]
    goal = Goal(requested.rollout_id, requested.rollout_id in earlier, for_any_cause=True)
    ended = await _finish(control, client, version, message, goal)
    return ended or await _wait_for_jobs(control, version, began_s)


async def _wait_for_jobs(control: Control, version: str, began_s: float) -> int:
    """With --wait, wait for the newer jobs that the rollout has left; return the exit code."""
    if not control.waits:
        return ExitCode.OK
    client = connect(control)  # the node that has answered so far may have been restarted
    limit_s = None if control.timeout is None else began_s + control.timeout.total_seconds()
    try:
        async with asyncio.timeout_at(limit_s):
            failure = await open_jobs.wait_failure(client, version)
    except TimeoutError:
        failure = "the time of --timeout is over, and newer jobs may be left; see peerupgrade why"
    if failure:
        print_message(failure)
    return ExitCode.NOT_SETTLED if failure else ExitCode.OK


async def _roll_back_containers(
    node: ChosenNode, before: Upgrade, version: str, scope: RollbackScope, control: Control
) -> int:
    """Show what lowering only the acting version would do, and do it."""
    client, convert_back = node.client, scope.convert_back
    plan = await previews.plan_downgrade(client, version=version, convert_back=convert_back)
    plan = await _with_trial(client, plan, scope, control)
    steps = rollback_containers.preview_lines(plan)
    _print_preview(plan, steps, await assess_beside(client, before), scope, control)
    if (code := _declined(plan, scope, control)) is not None:
        return code
    return await rollback_containers.lower(
        node, control, version, scope.lossy, convert_back=convert_back
    )


async def _with_trial(
    client: Client, plan: DowngradePlan, scope: RollbackScope, control: Control
) -> DowngradePlan:
    """Try the records for a few seconds, unless --json leaves no place to show the result."""
    if control.as_json:
        return plan
    return await previews.try_back_conversions(client, plan, scope.lossy, previews.BRIEF_S)


def _declined(plan: DowngradePlan, scope: RollbackScope, control: Control) -> int | None:
    """Return the exit code if the plan or the operator says no; None if the rollback may begin."""
    if not (plan.ok or control.as_json):
        return ExitCode.NOT_SETTLED
    if not (scope.yes or is_confirmed("Roll back?", may_ask=not control.as_json)):
        print_message("nothing was changed")
        return ExitCode.OK
    return None


async def _default_version(client: Client, upgrade: Upgrade) -> str:
    """Return the version to go back to if the operator has named none."""
    await _check_not_rolled_back(client, upgrade)
    if upgrade.rollback_to is not None:
        return upgrade.rollback_to
    if upgrade.live is False:
        raise UnavailableError("the version to go back to is not known", hint=upgrade.note)
    raise ConfigError(
        f"the cluster knows no version before {upgrade.acting}",
        hint="name one: peerupgrade rollback VERSION --wait",
    )


async def _check_not_rolled_back(client: Client, upgrade: Upgrade) -> None:
    """Raise `ConfigError` if an automatic rollback has done what a rollback by default is for.

    Whoever answers the alarm means the release that has failed. The default would be the release
    before the one that works.
    """
    last = upgrade.last_rollout
    if upgrade.rollout or not (last and last.outcome == RolloutOutcome.ROLLED_BACK and last.cause):
        return
    cluster = await client.cluster()
    latest = cluster.upgrade or cluster.last_upgrade
    if latest is not None and (latest.started_at_ms or 0) > (last.ended_at_ms or 0):
        return  # another release was deployed since, without a rollout
    for installed in cluster.members_by_installed:
        if not await is_newer(client, last.version, installed):
            return  # the rollback has missed a member, which the default takes back
    target = upgrade.rollback_to
    if target and (await client.plan_downgrade(version=target, install=True)).gives_up:
        return  # a member still has a partial installation
    further = f"peerupgrade rollback {plain(target or 'VERSION')} --wait"
    raise ConfigError(
        f"{plain(last.version)} is gone already, because its rollout was rolled back automatically;"
        " nothing was changed",
        hint=f"to go back even further, name the version: {further}",
    )


async def _is_lowered(node: ChosenNode, plan: DowngradePlan, downgrades: int) -> bool:
    """Wait for the master's decision about the acting version; return False if it was refused."""
    # Nodes that were refused with the older release have exited, so none may be left to decide.
    master = node.visitor.temporary_master() if node.visitor and not plan.order else None
    if master is None:
        return await downgrade.is_lowered(node.client, downgrades, settled=False)
    async with master:
        is_lowered = await downgrade.is_lowered(node.client, downgrades, settled=True)
        while (await node.client.cluster()).converting_back_from:  # its end needs a master, too
            await next_poll()
        return is_lowered


async def _finish(control: Control, client: Client, version: str, message: str, goal: Goal) -> int:
    """Print the result or follow the rollout, unless the cluster has no members to wait for."""
    is_empty = not (await client.members()).members
    is_done = is_empty and (await client.cluster()).acting == version
    upgrade = await client.upgrade()  # last, because --json prints the latest response
    if not is_done or is_outdated(seen_in(upgrade)):
        return await control.finish(client, upgrade, message, goal)
    control.print_outcome(client, f"the cluster acts at {version}; start its nodes now")
    return ExitCode.OK


def _print_preview(
    plan: DowngradePlan,
    steps: Iterable[tuple[str, str]],
    assessment: Assessment,
    scope: RollbackScope,
    control: Control,
) -> None:
    """Print what the rollback would do. With --json, only the warnings appear, on stderr."""
    warnings = [("warning", plain(text)) for text in plan.warnings]
    warnings += warning_lines(assessment.problems, told=" ".join(plan.warnings))
    is_said_at_end = control.waits and plan.ok and scope.yes
    remarks = [] if is_said_at_end else list(unchecked_lines(assessment))
    if plan.ok and plan.order:
        remarks.append(("outage", _MAY_RETURN.format(version=plain(plan.version))))
    if control.as_json:
        print_as_messages((*warnings, *remarks))
        return
    verdict = "rollback", f"to {plain(plan.version)}: {downgrade.verdict_text(plan)}"
    print_pairs((verdict, *steps, *_data_lines(plan), *warnings))
    print_pairs(remarks)
    downgrade.print_obstacles(plan)
    if plan.ok:
        print()


def _steps(plan: DowngradePlan) -> Iterator[tuple[str, str]]:
    version = plain(plan.version)
    if plan.gives_up:
        yield "at once", f"the rollout to {plain(plan.gives_up)} is aborted"
    installs_nothing = plan.ok and plan.lowers and not plan.order
    if installs_nothing:
        yield "at once", f"the cluster acts at {version}, no longer at {plain(plan.acting)}"
        yield "then", f"nodes with {version} can serve; no member needs an installation"
    elif plan.ok and plan.lowers:
        yield "first", f"nodes that have a prepare step get {version} ready, and keep serving"
        yield "", "those that have had it skip that step if they are broken or have a version probe"
        yield "at once", f"all nodes behave as {version}, no longer as {plain(plan.acting)}"
    if len(plan.order) == 1:
        yield "then", f"{plain(plan.order[0])} gets {version}"
    elif plan.order:
        yield "then", f"{', '.join(map(plain, plan.order))} get {version}, in this order"
    if plan.strategy is not None and (plan.ok or plan.order) and not installs_nothing:
        yield "strategy", strategy_text(strategy_of(plan.strategy))


def _data_lines(plan: DowngradePlan) -> Iterator[tuple[str, str]]:
    version = plain(plan.version)
    yield from downgrade.conversion_lines(plan)
    if plan.conversions:
        yield "data", "what programs store elsewhere is not checked"
    elif plan.ok and not plan.gives_up:
        shared = f"{version} can read all {plan.records} records" if plan.records else "none shared"
        yield "data", f"{shared}; what programs store elsewhere is not checked"
