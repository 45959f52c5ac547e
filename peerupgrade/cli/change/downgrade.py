"""Lowering the acting version: `downgrade plan`, `downgrade start`."""

from __future__ import annotations

from typing import Annotated

from cyclopts import Parameter

from peerupgrade.api.client import Client
from peerupgrade.api.structs.upgrade import DowngradePlan
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import By, Reason, author, flag
from peerupgrade.cli.options.target import DEFAULT, Target, choose, connect, next_poll
from peerupgrade.cli.terminal.show import print_item, print_message
from peerupgrade.cli.terminal.values import plain
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.errors import ExitCode

_Version = Annotated[str, Parameter(help="Acting version to return to.")]


@command("downgrade plan", responds="plan_downgrade")
async def plan(version: _Version, /, *, target: Target = DEFAULT) -> int:
    """Check whether the acting version can be lowered; changes nothing.

    Exit code: 0 if it can, 5 if something forbids it.

    Examples:
        peerupgrade downgrade plan 1.0
    """
    client = connect(target)
    response = await client.plan_downgrade(version=version)
    if not target.printed_json(client):
        _print(response)
    return ExitCode.OK if response.ok else ExitCode.NOT_SETTLED


def verdict_text(plan: DowngradePlan) -> str:
    """Return "go", or "no-go" with the number of obstacles, for the plan of a downgrade."""
    if plan.ok and plan.waits_for:
        return f"it would wait for {plain(names_in_prose(plan.waits_for))}"
    return "go" if plan.ok else f"no-go: {len(plan.obstacles)} below"


def print_obstacles(plan: DowngradePlan) -> None:
    """Print everything that forbids a downgrade."""
    for obstacle in plan.obstacles:
        print()
        print_item(plain(obstacle.rule), (plain(obstacle.evidence), f"-> {plain(obstacle.remedy)}"))


def _print(plan: DowngradePlan) -> None:
    print(f"downgrade {plain(plan.acting)} -> {plain(plan.version)}: {verdict_text(plan)}")
    print_obstacles(plan)
    for warning in plan.warnings:
        print_message(plain(warning))
    if plan.ok:
        print_message(
            "all nodes would switch immediately, keep their installed software, and hold the acting"
            " version"
        )


@command("downgrade start", responds="start_downgrade")
async def start(
    version: _Version,
    /,
    *,
    reason: Reason = "",
    wait: Annotated[bool, flag("Wait until every node operates at it.")] = False,
    by: By = None,
    target: Target = DEFAULT,
) -> int:
    """Lower the acting version on every node.

    The command is refused if `downgrade plan` finds an obstacle. The installed software does not
    change; to replace that too, use `peerupgrade rollback`. Afterwards the acting version is held
    back, because it would otherwise rise again. The hold stays, even if you install older
    software, until you end it with `peerupgrade release`.

    With --wait the exit code is 0 once every node operates at the version, and 5 if
    the master refused it; `peerupgrade history` shows the reason.

    Examples:
        peerupgrade downgrade plan 1.0
        peerupgrade downgrade start 1.0 --reason "2.0 is slow" --wait
    """
    chosen = choose(target)
    client = chosen.client
    requested = await client.start_downgrade(version=version, by=author(by), reason=reason)
    temporary_master = chosen.visitor.temporary_master() if chosen.visitor is not None else None
    if temporary_master is not None:  # no node runs that could decide, so this command must stay
        async with temporary_master:
            await is_lowered(client, requested.downgrades, settled=True)
    if not wait and temporary_master is None:
        message = f"the downgrade to {version} is requested; the master decides in a moment"
    elif await is_lowered(client, requested.downgrades, settled=True):
        message = f"all nodes operate at {version}, and the acting version is held"
    else:
        if not target.printed_json(client):
            await print_refusal(client)
        return ExitCode.NOT_SETTLED
    target.print_outcome(client, message)
    return ExitCode.OK


async def print_refusal(client: Client) -> None:
    """Print why the master has refused a downgrade, as recorded in the cluster's history."""
    entries = (await client.history()).entries
    why = next(
        (entry.inputs for entry in entries if entry.kind == DecisionKind.DOWNGRADE_REFUSED), ""
    )
    print_message(f"the master refused the downgrade: {why or 'see peerupgrade history'}")


async def is_lowered(client: Client, downgrades: int, *, settled: bool) -> bool:
    """Wait for the master's decision about a downgrade; return False if it was refused.

    `downgrades` is the cluster's count before the request. With `settled`, this also waits until
    all members have confirmed the lower version.
    """
    while True:
        cluster = await client.cluster()
        lowered = cluster.downgrades > downgrades
        over = not settled or cluster.settled is not False
        if not lowered:
            over = cluster.downgrade is None
        if cluster.live is not False and over:
            return lowered
        await next_poll()
