"""While peerupgrade itself is updated, the command line and the node have different releases."""

import asyncio
import json
import os
import shlex
import subprocess
import sys
from contextlib import asynccontextmanager

import pytest

from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.errors import ExitCode
from tests.support.ports import free_port
from tests.support.releases import last_wheel, unpack
from tests.support.waiting import eventually

pytestmark = pytest.mark.asyncio


class Host:
    """A machine with one agent, on which commands of either release can be run."""

    def __init__(self, folder):
        self.folder, self.url = folder, f"http://127.0.0.1:{free_port()}"
        self._older = str(unpack(last_wheel(), folder / "package"))
        (folder / "run").mkdir(mode=0o700)
        (folder / "version").write_text("1.0")

    def options(self, release):
        env = os.environ | {"XDG_RUNTIME_DIR": str(self.folder / "run"), "COLUMNS": "400"}
        env |= {"PYTHONPATH": self._older} if release == "old" else {}
        return {"cwd": self.folder, "env": env, "stdin": subprocess.DEVNULL}

    async def run(self, release, words):
        argv = [sys.executable, "-m", "peerupgrade", *shlex.split(words)]
        ran = await asyncio.to_thread(
            subprocess.run, argv, capture_output=True, text=True, **self.options(release)
        )
        return ran.returncode, ran.stdout + ran.stderr

    async def must(self, release, words):
        code, said = await self.run(release, words)
        assert code == ExitCode.OK, said
        return said

    async def state(self):
        cluster = json.loads(await self.must("new", f"status --json --server {self.url}"))
        installed = (self.folder / "version").read_text().strip()
        return cluster["acting"], installed, [hold["by"] for hold in cluster["holds"]]


@asynccontextmanager
async def host_with(release, folder):
    host = Host(folder)
    async with asyncio.timeout(240), EmbeddedServer(folder / "store", tcp=True) as server:
        (folder / "peerupgrade.toml").write_text(f'store = "{server.url}"')
        node = ("node", "--name", "n1", "--quarantine-s", "0")
        steps = ("--installed-command", "cat version", "--install-command")
        agent = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "peerupgrade", *node, *steps),
            "sh -c 'echo $PEERUPGRADE_VERSION > version'",
            *("--listen", host.url.removeprefix("http://"), "--state-dir", "state"),
            **host.options(release),
        )

        async def acts():
            return "acting    1.0" in (await host.run(release, "status"))[1]

        try:
            await eventually(acts)
            yield host
        finally:
            agent.terminate()
            await agent.wait()


async def test_the_command_of_the_last_release_works_against_a_new_node(tmp_path):
    async with host_with("new", tmp_path) as host:
        assert "All is well" in await host.must("old", "status")
        await host.must("old", "upgrade start 2.0 --soak 0s --wait")
        await host.must("old", "upgrade status --until-active 2.0 --timeout 1m")
        await host.must("old", "hold --by ann --reason closing")
        for _ in range(2):
            await host.must("old", "downgrade start 1.0 --by bob --wait")
        await host.must("old", "release --by eve")
        assert await host.state() == ("1.0", "2.0", ["ann", "bob"])
        assert "release --owner ann" in (await host.run("old", "why"))[1]
        await host.must("old", "rollback 1.0 --yes --wait")
        await host.must("old", "release --by bob")
        assert await host.state() == ("1.0", "1.0", ["ann"])


async def test_a_new_command_asks_the_store_in_place_of_a_local_node_of_the_last_release(tmp_path):
    async with host_with("old", tmp_path) as host:
        assert "All is well" in await host.must("new", "status")
        assert "All is well" in await host.must("new", "upgrade start 2.0 --soak 0s --wait")
        await host.must("new", "rollback --yes --wait")
        assert await host.state() == ("1.0", "1.0", [])


async def test_without_the_store_a_new_command_keeps_its_effect_or_changes_nothing(tmp_path):
    async with host_with("old", tmp_path) as host:
        asked = f"--server {host.url}"
        assert "state     The state is not known" in await host.must("new", f"status {asked}")
        (tmp_path / "fleet.toml").write_text(f'[[clusters]]\nname = "a"\nservers = ["{host.url}"]')
        code, said = await host.run("new", "fleet start 2.0")
        assert (code, "nothing was changed" in said) == (ExitCode.USAGE, True)
        await host.must("new", f"upgrade start 2.0 --soak 0s --wait {asked}")
        await host.must("new", f"upgrade status --until-active 2.0 --timeout 1m {asked}")
        code, said = await host.run("new", f"rollback 1.0 --yes --wait {asked}")
        assert (code, "add --store URL" in said) == (ExitCode.USAGE, True)
        assert await host.state() == ("2.0", "2.0", [])
        await host.must("new", f"downgrade start 1.0 --by ann --wait {asked}")
        assert (await host.run("new", f"release {asked}"))[0] == ExitCode.NOT_SETTLED
        assert await host.state() == ("1.0", "2.0", ["ann"])
