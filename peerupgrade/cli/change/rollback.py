"""The command `rollback`, which returns the nodes to an older release."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Annotated, Any

from cyclopts import Parameter

from peerupgrade.api.client import Client
from peerupgrade.api.outcome import Goal
from peerupgrade.api.structs.status import Assessment
from peerupgrade.api.structs.strategy import strategy_of
from peerupgrade.api.structs.upgrade import DowngradePlan, GoingBack
from peerupgrade.cli.change import downgrade, open_jobs, previews, rollback_containers
from peerupgrade.cli.change.following import follow_rollout
from peerupgrade.cli.change.lowering import stand_in_master, wait_for_lowering
from peerupgrade.cli.change.upgrade import DEFAULT_CONTROL, Control, NodeScope
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import author, flag, option
from peerupgrade.cli.options.strategy import AS_IT_IS, ChosenStrategy
from peerupgrade.cli.options.target import ChosenNode, choose_for_verdict
from peerupgrade.cli.terminal.assessment import (
    print_as_messages,
    unchecked_lines,
    warning_lines,
)
from peerupgrade.cli.terminal.descriptions import strategy_text
from peerupgrade.cli.terminal.show import is_confirmed, print_message, print_pairs
from peerupgrade.cli.terminal.values import plain
from peerupgrade.cli.waiting import NodeWait
from peerupgrade.errors import ConfigError, ExitCode


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class RollbackScope(NodeScope):
    """The options of `peerupgrade rollback` other than its version and strategy."""

    yes: Annotated[bool, flag("Do not ask for a confirmation.", name=("--yes", "-y"))] = False
    now: Annotated[bool, flag("End the running steps of the rollout that is aborted.")] = False
    allow_unknown: Annotated[
        bool, flag("Install the version even if the cluster has no record of it.")
    ] = False
    convert_back: downgrade.ConvertBack = False
    lossy: downgrade.Lossy = ()


_EVERY_NODE = RollbackScope()
_OLDER_NODE = "the node has peerupgrade 0.6.0, which cannot plan this rollback; nothing was changed"
_WITHOUT_NEWER_NODE = (
    "add --store URL, or use the command line of 0.6.0. To take a rollout back before its raise:"
    " peerupgrade upgrade abort --rollback --wait"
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
    node = choose_for_verdict(control)
    client, before = node.client, await node.client.upgrade()
    if before.assessment is None:
        raise ConfigError(_OLDER_NODE, hint=_WITHOUT_NEWER_NODE)
    asked: dict[str, Any] = {
        "skip": await scope.left_out(client),
        "strategy": chosen.given() or None,
    }
    asked |= {"now": scope.now, "convert_back": scope.convert_back}
    asked |= {"allow_unknown": scope.allow_unknown}
    plan = await client.plan_rollback(version=version or None, sample=0, **asked)
    if plan.is_lowered:
        return await rollback_containers.follow(node, control, plan.version)
    if plan.repeats is not None and control.waits:
        is_running = before.rollout is not None and before.rollout.id == plan.repeats.id
        print_message(
            f"the rollback to {plan.version} has {'begun' if is_running else 'ended'} already"
        )
        goal = Goal(plan.repeats.id, plan.repeats.rollback, for_any_cause=True)
        return await _follow(
            control, NodeWait(control, client, control.timeout), plan.version, goal
        )
    tried = await _with_trial(client, plan, scope, control)
    steps = _steps(tried) if plan.installs else rollback_containers.preview_lines(tried)
    _print_preview(tried, steps, before.assessment, scope, control)
    if (code := _declined(tried, scope, control)) is not None:
        return code
    order = await client.rollback(
        version=plan.version if plan.ok else version or None,  # the one that was confirmed
        by=author(control.by),
        reason=control.reason,
        **asked,
        **previews.lossy_argument(scope.lossy),
    )
    if not order.installs:
        return await rollback_containers.follow(node, control, order.lowered_to)
    return await _follow_order(node, control, plan, order)


async def _follow_order(
    node: ChosenNode, control: Control, plan: DowngradePlan, order: GoingBack
) -> int:
    """Wait for the master's decision about the acting version, and then follow the rollout."""
    wait = NodeWait(control, node.client, control.timeout)
    if order.downgrade is not None:  # otherwise the rollout has begun, and does the rest
        # Nodes that were refused with the older release have exited, so none may be left to decide.
        master, version = None if plan.order else stand_in_master(node), order.lowered_to
        try:
            failure = await wait_for_lowering(wait, version, until_it_serves=False, master=master)
        except TimeoutError:
            failure = (
                "the time of --timeout is over before the rollout has begun; see peerupgrade why"
            )
        if failure:
            print_message(failure)
            return ExitCode.NOT_SETTLED
    goal = Goal(order.rollout_id, order.rolls_back, for_any_cause=True)
    return await _follow(
        control, wait, plan.version, goal, f"the rollback to {plan.version} started"
    )


async def _follow(
    control: Control, wait: NodeWait, version: str, goal: Goal, news: str = ""
) -> int:
    """Print the result or, with --wait, wait for the rollout and then for the newer jobs."""
    cluster = await wait.client.cluster()
    upgrade = await wait.client.upgrade()  # last, because --json prints the latest response
    if cluster.member_count == 0 and cluster.acting == version and not upgrade.is_outdated:
        control.print_outcome(wait.client, f"the cluster acts at {version}; start its nodes now")
    elif not control.waits:
        control.print_outcome(wait.client, news)
    else:
        if news:
            print_message(news)
        if code := await follow_rollout(goal, control, wait, upgrade):
            return code
    try:
        failure = await open_jobs.wait_failure(wait, version) if control.waits else ""
    except TimeoutError:
        failure = "the time of --timeout is over, and newer jobs may be left; see peerupgrade why"
    if failure:
        print_message(failure)
    return ExitCode.NOT_SETTLED if failure else ExitCode.OK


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
