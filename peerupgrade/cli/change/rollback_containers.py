"""The screens of `rollback VERSION` in a cluster whose newer members are all ephemeral."""

from __future__ import annotations

from collections.abc import Iterator

from peerupgrade.api.client import Client
from peerupgrade.api.structs.upgrade import DowngradePlan
from peerupgrade.cli.change import open_jobs
from peerupgrade.cli.change.lowering import lowering_failure, release_command, stand_in_master
from peerupgrade.cli.change.upgrade import Control
from peerupgrade.cli.options.target import ChosenNode
from peerupgrade.cli.terminal.assessment import print_problems
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.cli.terminal.values import plain
from peerupgrade.cli.waiting import NodeWait
from peerupgrade.core.model.rules import Rule
from peerupgrade.errors import ExitCode


def preview_lines(plan: DowngradePlan) -> Iterator[tuple[str, str]]:
    """Yield what the plan of a lower acting version means for containers."""
    if plan.ok:
        version = plain(plan.version)
        yield "at once", f"all nodes behave as {version}, no longer as {plain(plan.acting)}"
        yield "then", f"you deploy {version} with the platform that runs the containers"


async def follow(node: ChosenNode, control: Control, version: str) -> int:
    """Wait for a downgrade that was requested, say what is left to do, and return the exit code."""
    wait, master = NodeWait(control, node.client, control.timeout), stand_in_master(node)
    failure = await lowering_failure(wait, version, waits=control.waits, master=master)
    client = wait.client
    messages = [failure] if failure else await _next_steps(client, version)
    for message in messages:
        print_message(message)
    if control.waits and not failure:
        await print_problems(client, told=" ".join(messages))
    if control.as_json:
        await client.upgrade()
        control.printed_json(client)
    return ExitCode.NOT_SETTLED if failure else ExitCode.OK


async def _next_steps(client: Client, version: str) -> list[str]:
    """Say what the lower acting version has not done, and what the operator must do."""
    plan = await client.plan_downgrade(version=version, install=True)
    cluster = await client.cluster()
    has_newer = any(obstacle.rule == Rule.EPHEMERAL for obstacle in plan.obstacles)
    state = f"the cluster acts at {version}"
    if has_newer:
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
    elif not has_newer and cluster.member_count:
        deploy = "no member has a newer release"
    hold = (
        "a hold remains, so that the newer behaviour does not return; once the faulty code runs"
        f" nowhere, end it with {release_command(cluster)}"
    )
    return [state, *open_jobs.warnings_in(plan), deploy, *([hold] if cluster.holds else [])]
