"""A node of the last release raises together with one of today."""

import asyncio
import os
import sys
from asyncio.subprocess import PIPE
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

import peerupgrade
from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.support.releases import last_wheel, unpack

PROGRAM = """
import asyncio, sys, peerupgrade

async def main(name, store):
    settings = peerupgrade.Settings(
        name=name, store=store, installed="1.0", state_dir=name, quarantine_s=0.0
    )
    async with peerupgrade.Node(settings) as node:
        print(peerupgrade.__version__, flush=True)
        node.installed_changed((await asyncio.to_thread(input)))
        while (record := node.status().record).completion is None:
            await asyncio.sleep(0.01)
        print(node.operating, record.master, flush=True)
        await asyncio.to_thread(sys.stdin.read)

asyncio.run(main(*sys.argv[1:]))
"""


@asynccontextmanager
async def node(name, url, folder):
    env = dict(os.environ)
    if name == "old":
        env["PYTHONPATH"] = str(unpack(last_wheel(), folder / "package"))
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", PROGRAM, name, url, cwd=folder, env=env, stdin=PIPE, stdout=PIPE
    )
    try:
        release = (await process.stdout.readline()).decode().strip()
        assert release == (last_wheel().parent.name if name == "old" else peerupgrade.__version__)
        yield process
    finally:
        process.kill()
        await process.communicate()


@pytest.mark.asyncio
@pytest.mark.parametrize("names", [("old", "new"), ("new", "old")], ids=lambda names: names[0])
async def test_either_release_can_be_master(tmp_path, names):
    async with asyncio.timeout(120), AsyncExitStack() as stack:
        server = await stack.enter_async_context(EmbeddedServer(tmp_path / "store", tcp=True))
        nodes = [await stack.enter_async_context(node(one, server.url, tmp_path)) for one in names]
        for process in nodes:
            process.stdin.write(b"2.0\n")
        for process in nodes:
            assert (await process.stdout.readline()).decode() == f"2.0 {names[0]}\n"
