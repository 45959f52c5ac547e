"""A node of the last release gossips with today's nodes, unless it would not encrypt."""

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
import asyncio, sys, peerupgrade, peerupgrade.runtime.life.declaration

async def main(name, store, installed):
    peerupgrade.runtime.life.declaration.loopback_id = lambda: "one network"
    settings = peerupgrade.Settings(
        name=name, store=store, installed=installed, state_dir=name, quarantine_s=0.0,
        gossip_between_machines=True, gossip="127.0.0.1:0",
    )
    async with peerupgrade.Node(settings) as node:
        print(peerupgrade.__version__, flush=True)
        while words := (await asyncio.to_thread(input)).split():
            version, *names = words
            node.installed_changed(version)
            while True:
                seen = node.operations.gossip().sightings
                if all(one in seen and seen[one].heartbeat.operating == version for one in names):
                    break
                await asyncio.sleep(0.02)
            print("all at", version, flush=True)

asyncio.run(main(*sys.argv[1:]))
"""


@asynccontextmanager
async def node(name, url, folder, installed):
    env = dict(os.environ)
    if name == "old":
        env["PYTHONPATH"] = str(unpack(last_wheel(), folder / "package"))
    command = (sys.executable, "-c", PROGRAM, name, url, installed)
    process = await asyncio.create_subprocess_exec(
        *command, cwd=folder, env=env, stdin=PIPE, stdout=PIPE
    )
    try:
        release = (await process.stdout.readline()).decode().strip()
        assert release == (last_wheel().parent.name if name == "old" else peerupgrade.__version__)
        yield process
    finally:
        process.kill()
        await process.communicate()


async def all_show(nodes, version):
    """Install a version everywhere, and wait until each node shows it for all."""
    for process in nodes.values():
        process.stdin.write(f"{version} {' '.join(nodes)}\n".encode())
    for process in nodes.values():
        assert (await process.stdout.readline()).decode() == f"all at {version}\n"


@pytest.mark.asyncio
async def test_it_learns_of_switches_from_before_and_after_its_arrival(tmp_path):
    async with asyncio.timeout(180), AsyncExitStack() as stack:
        enter = stack.enter_async_context
        server = await enter(EmbeddedServer(tmp_path / "store", tcp=True))
        nodes = {name: await enter(node(name, server.url, tmp_path, "1.0")) for name in "ab"}
        await all_show(nodes, "1.0")
        await all_show(nodes, "2.0")
        nodes["old"] = await enter(node("old", server.url, tmp_path, "2.0"))
        await all_show(nodes, "2.0")
        await all_show(nodes, "3.0")
