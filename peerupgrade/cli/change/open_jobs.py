"""Warns of the queued jobs that are newer than the version of a downgrade, or waits for them."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from peerupgrade.api.client import Client
from peerupgrade.api.structs.upgrade import DowngradePlan
from peerupgrade.cli.options.versions import is_same_version
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.cli.terminal.values import plain
from peerupgrade.errors import ConfigError, NotFoundError, UnavailableError

_COUNT_S = 1.0  # each count reads the whole backlog


def warnings_in(plan: DowngradePlan) -> list[str]:
    """Return a line for each backlog that has newer jobs."""
    return [f"warning: {plain(one.warning)}" for one in plan.open_jobs or ()]


async def warn(client: Client, version: str) -> str:
    """Print the warnings about jobs that are newer than `version`, and return their text."""
    received, lines = client.received, ["warning: the node has not counted the open jobs"]
    with suppress(NotFoundError, UnavailableError):  # the downgrade has succeeded all the same
        lines = warnings_in(await client.plan_downgrade(version=version))
    client.received = received  # --json prints it
    for line in lines:
        print_message(line)
    return " ".join(lines)


async def check_can_wait(client: Client, version: str) -> None:
    """Raise `ConfigError` if the node cannot count jobs, so that a wait would prove nothing."""
    if (await client.plan_downgrade(version=version)).open_jobs is None:
        raise ConfigError(
            "the node runs an older peerupgrade, which does not count jobs; nothing was changed",
            hint="give --store instead of the node's address, or leave out --wait-for-jobs",
        )


async def wait_failure(client: Client, version: str) -> str:
    """Wait until no job is newer than `version`, and return why that has not happened, or ""."""
    shown = None
    while True:
        cluster = await client.cluster()
        if cluster.live is not False and cluster.verified is not False:
            if not await is_same_version(client, cluster.acting or "", version):
                return f"the cluster acts at {plain(cluster.acting)} now; do not deploy {version}"
            with suppress(UnavailableError):  # the store has stopped answering just now
                backlogs = (await client.plan_downgrade(version=version)).open_jobs
                if backlogs == ():
                    await client.cluster()  # --json prints the latest response
                    return ""
                # The remedies are told once, and the numbers whenever they change.
                counts = [one.evidence for one in backlogs or ()]
                told = counts if shown else [one.warning for one in backlogs or ()]
                for text in told if counts != shown else ():
                    print_message(f"waiting: {plain(text)}")
                shown = counts
        await asyncio.sleep(_COUNT_S)
