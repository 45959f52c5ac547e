"""`upgrade status --until-active`, with which a pipeline waits for a deploy of its platform.

Only the goal or the timeout ends the wait. Failing requests do not, because they may come from the
last containers of the release that this deploy replaces. Nor does a name that the cluster does not
know, because it learns a change only from the first container that has it.
"""

from __future__ import annotations

from datetime import timedelta

from peerupgrade.api.assessed import assessment_of
from peerupgrade.api.client import Client
from peerupgrade.cli.options.target import Target, connect_for_verdict
from peerupgrade.cli.options.versions import is_at_least
from peerupgrade.cli.terminal.assessment import print_problems
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.cli.terminal.values import plain
from peerupgrade.cli.waiting import NodeWait
from peerupgrade.errors import ConfigError, ExitCode


async def wait_until_active(target: Target, change: str, timeout: timedelta | None) -> int:
    """Wait until every member acts at `change` or a later version, and return the exit code."""
    if not change.strip():
        raise ConfigError("--until-active is empty", hint="name the last change of your release")
    wait, missing = NodeWait(target, connect_for_verdict(target), timeout), "no node answers"
    await wait.client.live()  # a wrong address is no reason to wait

    async def look(client: Client) -> bool | None:
        nonlocal missing
        missing, key = await _what_is_missing(client, change)
        if not missing:
            return True
        wait.report(f"waiting: {missing}", key=key)
        return None

    try:
        await wait.asking(look)
    except TimeoutError:
        target.printed_json(wait.client)
        print_message(
            f"the time of --timeout is over, and {plain(change)} is not active on all nodes:"
            f" {missing}. See peerupgrade why"
        )
        return ExitCode.NOT_SETTLED
    target.print_outcome(wait.client, f"{plain(change)} is active")
    await print_problems(wait.client)
    return ExitCode.OK


async def _what_is_missing(client: Client, change: str) -> tuple[str, object]:
    """Return why the change is not active, or "", and a key that changes only with real news."""
    cluster = await client.cluster()
    upgrade = await client.upgrade()  # last, because --json prints the latest response
    if cluster.live is False or cluster.verified is False:
        return "the store does not answer, or may have lost writes", None
    if cluster.acting is None:
        return "the cluster has not formed yet", None
    if await is_at_least(client, cluster.acting, change):
        return "" if cluster.settled else "some nodes have not switched yet", None
    if not await is_at_least(client, change, change):  # it is no version in the cluster's scheme
        return f"the cluster does not know {plain(change)} yet", None
    assessment = assessment_of(upgrade)
    verdict, blockers = assessment.verdict, assessment.blockers
    if not blockers:
        return f"the cluster acts at {plain(cluster.acting)}", None
    evidence = "; ".join(plain(one.evidence) for one in blockers)
    # The evidence changes with every second.
    return f"{evidence} ({plain(verdict.brief)})", (verdict.brief, len(blockers))
