"""Warns of the queued jobs that are newer than the version of a downgrade, or waits for them.

Theory of operation: lowering the acting version stops the supply of newer jobs, so normally it
comes first. But it can harm jobs that write shared data. Then the jobs that are open at the start
finish first. Waiting for an empty backlog instead would never end in a busy program, so the jobs
that are sent meanwhile stay at risk, and the command says so before it changes anything.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress

from peerupgrade.api.client import Client
from peerupgrade.api.structs.upgrade import DowngradePlan, OpenJobs
from peerupgrade.base.wording.sentences import counted
from peerupgrade.cli.options.versions import is_same_version
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.cli.terminal.values import plain
from peerupgrade.errors import PeerUpgradeError, RefusedError, UnavailableError

_COUNT_S = 1.0  # each count reads the whole backlog


def warnings_in(plan: DowngradePlan) -> list[str]:
    """Return a line for each backlog that has newer jobs."""
    return [f"warning: {plain(one.warning)}" for one in plan.open_jobs]


async def warn(client: Client, version: str) -> str:
    """Print the warnings about jobs that are newer than `version`, and return their text."""
    received, lines = client.received, ["warning: the node has not counted the open jobs"]
    with suppress(UnavailableError):  # the downgrade has succeeded all the same
        lines = warnings_in(await client.plan_downgrade(version=version))
    client.received = received  # --json prints it
    for line in lines:
        print_message(line)
    return " ".join(lines)


async def warn_of_harm(client: Client, version: str, *, convert_back: bool) -> None:
    """Name the open jobs that the downgrade is about to put at risk."""
    with suppress(PeerUpgradeError):  # a warning must not stand in the way of a rollback
        plan = await client.plan_downgrade(version=version, convert_back=convert_back, sample=0)
        for one in plan.open_jobs if plan.ok else ():
            if one.risk:
                print_message(
                    f"warning: {plain(one.evidence)}. Even on newer ones, {plain(one.risk)}"
                )


async def early_wait_failure(client: Client, version: str, *, convert_back: bool) -> str:
    """Wait for the open jobs that a downgrade could harm; return why it must not begin, or ""."""

    async def read_plan() -> DowngradePlan:
        return await client.plan_downgrade(
            version=version, convert_back=convert_back, sample=0, job_keys=True
        )

    plan = await read_plan()
    if not plan.lowers:
        return ""
    if plan.obstacles and plan.open_jobs:  # nobody should wait only to be refused
        evidence = "; ".join(one.evidence for one in plan.obstacles)
        raise RefusedError(evidence, hint=plan.obstacles[0].remedy)
    awaited: set[str] | None = None
    shown = ""
    while not (failure := _without_workers(plan.open_jobs)):
        at_risk = [one for one in plan.open_jobs if one.risk]
        still_open = {key for one in at_risk for key in one.keys}
        text = "a backlog is too long to be read to its end"
        if all(one.is_complete for one in at_risk):
            awaited = still_open if awaited is None else awaited & still_open
            if not awaited:
                return ""
            text = f"{counted(len(awaited), 'job')} must end before the version is lowered"
        if not shown:
            print_message(
                f"{plain(at_risk[0].risk)}. So the jobs that are open now finish first. Those that"
                " are sent meanwhile keep that risk, unless you stop their senders"
            )
            print_message(
                "if a job is due much later or is lost, interrupt this command, cancel the job,"
                " and give --wait instead of --wait-for-jobs"
            )
        if text != shown:
            print_message(f"waiting: {text}")
            shown = text
        await asyncio.sleep(_COUNT_S)
        with suppress(UnavailableError):  # the store has stopped answering just now
            plan = await read_plan()
    return f"nothing was changed: {failure}. To go back all the same, leave out --wait-for-jobs"


def _without_workers(backlogs: Iterable[OpenJobs]) -> str:
    """Return the warning about a backlog whose jobs no member can finish, or ""."""
    return next((plain(one.warning) for one in backlogs if not one.has_workers), "")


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
                failure = _without_workers(backlogs)
                if failure or not backlogs:
                    await client.cluster()  # --json prints the latest response
                    if failure:
                        return f"the cluster acts at {version}, but {failure}"
                    print_message(
                        f"no job newer than {version} is recorded any more. A backlog does not know"
                        " whether a job has succeeded, so check the workers' logs for failures"
                    )
                    return ""
                # The remedies are told once, and the numbers whenever they change.
                counts = [one.evidence for one in backlogs]
                told = counts if shown else [one.warning for one in backlogs]
                for text in told if counts != shown else ():
                    print_message(f"waiting: {plain(text)}")
                shown = counts
        await asyncio.sleep(_COUNT_S)
