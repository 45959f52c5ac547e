"""Several holds keep the acting version, whether the master has the last release or this one."""

import asyncio
import os
import sys
from asyncio.subprocess import PIPE
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

import peerupgrade
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.core.messages.requests import ReleaseHold, SetHold
from peerupgrade.core.model.holders import holds_of
from tests.support.releases import last_wheel, unpack
from tests.support.waiting import eventually

PROGRAM = """
import asyncio, sys, peerupgrade

async def main(store):
    settings = peerupgrade.Settings(
        name="old", store=store, installed="1.0", state_dir="old", quarantine_s=0.0
    )
    async with peerupgrade.Node(settings) as node:
        print(peerupgrade.__version__, flush=True)
        node.installed_changed((await asyncio.to_thread(input)))
        await asyncio.to_thread(sys.stdin.read)

asyncio.run(main(sys.argv[1]))
"""


@asynccontextmanager
async def older_node(url, folder):
    env = {**os.environ, "PYTHONPATH": str(unpack(last_wheel(), folder / "package"))}
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", PROGRAM, url, cwd=folder, env=env, stdin=PIPE, stdout=PIPE
    )
    try:
        assert (await process.stdout.readline()).decode().strip() == last_wheel().parent.name
        yield process
    finally:
        process.kill()
        await process.communicate()


def newer_node(url, folder):
    directory = str(folder / "new")
    common = {"installed": "1.0", "store": url, "quarantine_s": 0.0}
    return peerupgrade.Node(peerupgrade.Settings(name="new", state_dir=directory, **common))


@pytest.mark.asyncio
@pytest.mark.parametrize("master", ["old", "new"])
async def test_the_version_rises_only_after_the_last_hold(tmp_path, master):
    async with asyncio.timeout(120), AsyncExitStack() as stack:
        server = await stack.enter_async_context(EmbeddedServer(tmp_path / "store", tcp=True))
        makers = {"old": older_node, "new": newer_node}
        nodes = {
            name: await stack.enter_async_context(makers[name](server.url, tmp_path))
            for name in sorted(makers, key=lambda name: name != master)
        }
        operations = nodes["new"].operations

        async def seen():
            return (await operations.report()).snapshot

        async def hold_for(by, duration_ms):
            until_ms = (await seen()).now_ms + duration_ms
            await operations.submit(SetHold(by, "backup", until_ms))
            return until_ms

        await operations.submit(SetHold("ann", "closing"))
        until_ms = await hold_for("script", 500)
        nodes["old"].stdin.write(b"2.0\n")
        nodes["new"].installed_changed("2.0")

        async def only_ann_is_in_the_way():
            report = await operations.report()
            is_late = report.now_ms > until_ms + 1000
            return is_late and [one.evidence[:9] for one in report.blockers] == ["ann holds"]

        await eventually(only_ann_is_in_the_way)
        await operations.submit(ReleaseHold("script"))
        assert [hold.by for hold in holds_of((await seen()).record)] == ["ann"]
        until_ms = await hold_for("bob", 1500)
        await operations.submit(ReleaseHold("ann"))
        await nodes["new"].wait_settled("2.0")
        record = (await seen()).record
        assert record.master == master
        assert record.raised_at_ms >= until_ms
