"""`rollback VERSION` in a cluster whose newer members are all ephemeral.

Theory of operation: only their platform can replace such members, and it cannot while the cluster
refuses the older release. So the command lowers the acting version, as `downgrade start` does, and
says what is left for the operator. Nodes of every release refuse to install anything on ephemeral
members, and know how to lower the version, so the choice is made here.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import nullcontext

from peerupgrade.api.client import Client
from peerupgrade.api.structs.upgrade import DowngradePlan
from peerupgrade.cli.change import downgrade, open_jobs
from peerupgrade.cli.change.previews import lossy_argument
from peerupgrade.cli.change.upgrade import Control
from peerupgrade.cli.options.common import author
from peerupgrade.cli.options.target import ChosenNode, next_poll
from peerupgrade.cli.options.versions import is_same_version
from peerupgrade.cli.terminal.assessment import print_problems
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.cli.terminal.values import plain
from peerupgrade.core.model.rules import Rule
from peerupgrade.errors import ExitCode


def has_newer_containers(plan: DowngradePlan) -> bool:
    """True if some members have a newer release than the plan installs, and all are ephemeral."""
    return any(obstacle.rule == Rule.EPHEMERAL for obstacle in plan.obstacles)


async def is_repeated(client: Client, plan: DowngradePlan) -> bool:
    """True if the acting version of a cluster of containers was lowered to the plan's already."""
    if not has_newer_containers(plan):
        # The platform may have deployed the older release since. Hosts are left to the rollout.
        if plan.repeats or [one.rule for one in plan.obstacles] != [Rule.NOTHING_TO_DO]:
            return False
        if any(member.policy != "serve" for member in (await client.members()).members):
            return False
    cluster = await client.cluster()
    is_requested = await downgrade.has_requested(client, cluster, plan.version)
    return is_requested or await downgrade.has_gone_back(client, cluster, plan.version)


def preview_lines(plan: DowngradePlan) -> Iterator[tuple[str, str]]:
    """Yield what the plan of a lower acting version means for containers."""
    if plan.ok:
        version = plain(plan.version)
        yield "at once", f"all nodes behave as {version}, no longer as {plain(plan.acting)}"
        yield "then", f"you deploy {version} with the platform that runs the containers"


async def lower(
    node: ChosenNode, control: Control, version: str, lossy: Sequence[str], *, convert_back: bool
) -> int:
    """Lower the acting version, and return the exit code."""
    await node.client.start_downgrade(
        version=version,
        by=author(control.by),
        reason=control.reason,
        convert_back=convert_back,
        **lossy_argument(lossy),
    )
    return await follow(node, control, version)


async def follow(node: ChosenNode, control: Control, version: str) -> int:
    """Wait for a downgrade that was requested, say what is left to do, and return the exit code."""
    client, timeout = node.client, control.timeout
    try:
        async with asyncio.timeout(None if timeout is None else timeout.total_seconds()):
            failure = await _failure(node, version, waits=control.waits)
    except TimeoutError:
        failure = f"the time of --timeout is over; do not deploy {version} yet, see peerupgrade why"
    messages = [failure] if failure else await _next_steps(client, version)
    for message in messages:
        print_message(message)
    if control.waits and not failure:
        await print_problems(client, told=" ".join(messages))
    await client.upgrade()  # last, because --json prints the latest response
    control.printed_json(client)
    return ExitCode.NOT_SETTLED if failure else ExitCode.OK


async def _failure(node: ChosenNode, version: str, *, waits: bool) -> str:
    """Wait for the master's decision, or for the end; return why the downgrade failed, or ""."""
    client = node.client
    # If no node runs that could decide, this command is the master until the end.
    master = node.visitor.temporary_master() if node.visitor is not None else None
    async with master or nullcontext():
        while (cluster := await client.cluster()).live is False or cluster.downgrade is not None:
            await next_poll()
        if not await is_same_version(client, cluster.acting or "", version):
            await downgrade.print_refusal(client)
            return f"the cluster still acts at {plain(cluster.acting)}"
        if not waits and master is None:
            return ""
        await downgrade.is_lowered(client, cluster.downgrades - 1, settled=True)
        failure = await downgrade.conversion_failure(client, cluster.acting or "")
    return failure or (await open_jobs.wait_failure(client, version) if waits else "")


async def _next_steps(client: Client, version: str) -> list[str]:
    """Say what the lower acting version has not done, and what the operator must do."""
    plan = await client.plan_downgrade(version=version, install=True)
    cluster = await client.cluster()
    state = f"the cluster acts at {version}"
    if has_newer_containers(plan):
        state += ", but its containers still run the newer code"
    deploy = f"now deploy {version} with your platform, unless it is doing so already"
    if cluster.converting_back_from:
        deploy = (
            f"deploy {version} only after the records are converted back; to wait for that:"
            f" peerupgrade rollback {version} --wait"
        )
    elif open_jobs.awaited(plan.open_jobs):
        deploy = (
            f"deploy {version} only after the newer jobs have ended; to wait for that:"
            f" peerupgrade rollback {version} --wait"
        )
    elif not has_newer_containers(plan) and cluster.member_count:
        deploy = "no member has a newer release"
    hold = (
        "a hold remains, so that the newer behaviour does not return; once the faulty code runs"
        " nowhere, end it with peerupgrade release"
    )
    return [state, *open_jobs.warnings_in(plan), deploy, *([hold] if cluster.holds else [])]
