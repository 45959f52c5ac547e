"""`upgrade status --until-active`, with which a pipeline waits for a deploy of its platform.

Only the goal or the timeout ends the wait. Failing requests do not, because they may come from the
last containers of the release that this deploy replaces. Nor does a name that the cluster does not
know, because it learns a change only from the first container that has it.
"""

from __future__ import annotations

import asyncio
from datetime import timedelta

from peerupgrade.api.client import Client
from peerupgrade.cli.options.target import Target, connect, next_poll
from peerupgrade.cli.options.versions import is_at_least
from peerupgrade.cli.terminal.assessment import print_problems
from peerupgrade.cli.terminal.show import Outage, print_message
from peerupgrade.cli.terminal.values import plain
from peerupgrade.errors import ConfigError, ExitCode, NotFoundError, UnavailableError


async def wait_until_active(target: Target, change: str, timeout: timedelta | None) -> int:
    """Wait until every member acts at `change` or a later version, and return the exit code."""
    if not change.strip():
        raise ConfigError("--until-active is empty", hint="name the last change of your release")
    client, outage = connect(target), Outage()
    # The first answer is awaited in any case, so that --timeout 0s asks once.
    missing, reported = await _what_is_missing(client, change), None
    try:
        async with asyncio.timeout(None if timeout is None else timeout.total_seconds()):
            while missing:
                if missing.keys() != reported:  # the texts change with every second
                    reported = missing.keys()
                    print_message(f"waiting: {'; '.join(missing.values())}")
                await next_poll()
                try:
                    client = connect(target)
                    missing = await _what_is_missing(client, change)
                    outage.end()
                except (NotFoundError, UnavailableError) as error:
                    outage.report(error)
    except TimeoutError:
        target.printed_json(client)
        print_message(
            f"the time of --timeout is over, and {plain(change)} is not active on all nodes:"
            f" {'; '.join(missing.values())}. See peerupgrade why"
        )
        return ExitCode.NOT_SETTLED
    target.print_outcome(client, f"{plain(change)} is active")
    await print_problems(client)
    return ExitCode.OK


async def _what_is_missing(client: Client, change: str) -> dict[str, str]:
    """Return one text for each kind of reason to wait; none if the change is active."""
    cluster = await client.cluster()
    upgrade = await client.upgrade()  # last, because --json prints the latest response
    if cluster.live is False or cluster.verified is False:
        return {"store": "the store does not answer, or may have lost writes"}
    if cluster.acting is None:
        return {"forming": "the cluster has not formed yet"}
    if await is_at_least(client, cluster.acting, change):
        return {} if cluster.settled else {"switch": "some nodes have not switched yet"}
    if not await is_at_least(client, change, change):  # it is no version in the cluster's scheme
        return {"unknown": f"the cluster does not know {plain(change)} yet"}
    blockers = {one.code: plain(one.evidence) for one in upgrade.blockers or ()}
    return blockers or {"acting": f"the cluster acts at {plain(cluster.acting)}"}
