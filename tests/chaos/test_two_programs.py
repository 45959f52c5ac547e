"""Jobs of two programs in real processes, beside the last release of peerupgrade (R90)."""

import asyncio
from contextlib import aclosing

import pytest

from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.chaos.two_programs import Nodes
from tests.support.releases import RELEASES, last_wheel, unpack


async def until_on(nodes, job, name):
    async with asyncio.timeout(120):
        while await nodes.until_running(job) != name:
            pass


@pytest.mark.trial
@pytest.mark.asyncio
async def test_a_job_moves_between_a_job_lock_and_a_master_of_the_last_release(tmp_path):
    last = unpack(last_wheel(), tmp_path / "last")
    async with (
        EmbeddedServer(tmp_path / "store") as server,
        aclosing(Nodes(tmp_path, server.url)) as nodes,
    ):
        # Of programs with one job each, the one with the last name gets the role of master.
        for name in ("zone-1", "worker-1", "mail-1"):
            await nodes.start(name, "1.0")
        await until_on(nodes, "worker", "worker-1")
        nodes.want_jobs()

        assert await nodes.start("worker-2", "1.0", packages=last) == RELEASES[-1].name
        await nodes.stop("zone-1")
        await nodes.stop("worker-1")
        await until_on(nodes, "worker", "worker-2")

        await nodes.start("worker-1", "1.0")
        await nodes.start("zone-1", "1.0")
        await nodes.stop("worker-2")
        await until_on(nodes, "worker", "worker-1")
        await until_on(nodes, "mail", "mail-1")
        verdicts = nodes.judge("mail", "worker", "zone")
    # Beside the last release, a job may pause. But it must not run twice, or get a lower epoch.
    assert [one for job in verdicts.values() for one in job.violations if "S60" in one] == []
    assert verdicts["worker"].counts["runs of the job"] >= 3
