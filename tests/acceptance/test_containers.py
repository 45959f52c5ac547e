"""Ephemeral nodes in real servers: one test for each row of the table in the guide.

Leases and bake times are short here; `tests/runtime/test_ephemeral.py` has their defaults.
"""

import asyncio
import json
import os
import re
import signal
import socket
import sys
from contextlib import aclosing

import pytest
import pytest_asyncio
from redis.asyncio import Redis

from benchmarks.containers import Host
from peerupgrade import Client
from peerupgrade.adapters.keyring_file import KeyringFile
from peerupgrade.adapters.wire.keyring import Key, Keyring
from peerupgrade.errors import ExitCode
from tests.support.ports import free_port
from tests.support.waiting import eventually

pytestmark = pytest.mark.asyncio

OLD, NEW = ["titles"], ["titles", "cents"]


class Platform:
    def __init__(self, host, store, release):
        self.host, self.store, self.release = host, store, release

    async def run(self, changes, server="uvicorn", *, is_broken=False, **settings):
        given = {"store": self.store.url, "cluster": "default", "lease_s": 3, "quarantine_s": 1}
        given |= {"changes": changes, **settings}
        return await self.host.run(given, server, is_broken=is_broken)

    async def start(self, changes, server="uvicorn", **settings):
        container = await self.run(changes, server, **settings)
        assert await container.has_started(), container.log.read_text()
        return container

    async def deploy(self, **settings):
        """Replace the old release by the new one."""
        old, new = await self.start(OLD), await self.start(NEW, **settings)
        await old.stop()
        return new

    async def command(self, *words):
        done = await asyncio.to_thread(self.release.run, *words, "--store", self.store.url)
        return done.returncode, done.stdout + done.stderr

    async def shows(self, word, text):
        async def found():
            _, output = await self.command(word)
            return text in output and output

        return await eventually(found)


def peerupgrade(*words, **variables):
    return asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "peerupgrade", *words),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env=os.environ | variables,
    )


@pytest_asyncio.fixture
async def platform(store, tmp_path, this_release):
    async with aclosing(Host(tmp_path)) as host:
        yield Platform(host, store, this_release)


async def behaves_as(container, change):
    async def reached():
        return await container.ask("/gate") == (200, change)

    await eventually(reached)


async def test_a_killed_container_stops_counting(platform):
    old = await platform.start(OLD)
    new = await platform.start(NEW, "gunicorn", bake_s=0, build="4f9c2e1")
    members = await platform.shows("members", "4f9c2e1")
    assert "BUILD" in members
    await old.kill()
    await behaves_as(new, "cents")
    assert list(old.home.iterdir()) == [], "a node writes no file"


async def test_requests_and_starts_do_not_need_the_store(platform):
    first = await platform.start(NEW)
    await platform.store.stop()
    late = await platform.start(NEW)
    for _ in range(25):  # for longer than the lease
        assert await first.ask("/gate") == (200, "cents")
        await asyncio.sleep(0.2)
    assert (await first.ask("/note"))[0] == 500
    assert await late.ask("/page") == (200, "False")
    assert (await late.ask("/gate"))[0] == 503
    await platform.store.start()
    await behaves_as(late, "cents")
    assert (await late.ask("/note"))[0] == 200


async def test_a_start_without_the_store_learns_from_a_peer(platform, tmp_path):
    keyring = str(tmp_path / "keys")
    KeyringFile(keyring).save(Keyring([Key.new()]))
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.bind(("127.0.0.1", free_port()))
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    await platform.start(OLD, gossip=address, keyring=keyring)
    await platform.store.stop()
    await behaves_as(await platform.start(NEW, join=[address], keyring=keyring), "titles")


async def test_a_deploy_without_a_change_can_always_be_rolled_back(platform):
    first = await platform.start(OLD, bake_s=0, build="a")
    second = await platform.start(OLD, bake_s=0, build="b")
    await first.stop()
    code, output = await platform.command("why")
    assert code == ExitCode.OK, output
    await second.stop()
    await behaves_as(await platform.start(OLD, build="a"), "titles")


async def test_a_change_can_be_rolled_back_until_its_bake_time_is_over(platform):
    new = await platform.deploy()
    await platform.shows("status", "cents becomes active in 1")
    await platform.shows("why", "peerupgrade bake end")
    old = await platform.start(OLD, bake_s=0)
    await new.stop()
    new = await platform.start(NEW, bake_s=2)
    await old.stop()
    await behaves_as(new, "cents")


async def test_a_later_rollback_names_its_command_which_needs_no_node(platform):
    async def start_old():
        old = await platform.run(OLD)
        assert not await old.has_started()
        return old.log.read_text()

    new = await platform.deploy()
    await platform.shows("status", "cents becomes active in")
    assert (await platform.command("bake", "end"))[0] == ExitCode.OK
    await platform.shows("status", "titles -> cents")
    await new.kill()
    assert (
        "run: peerupgrade rollback titles --yes --wait --cluster default --store"
        in await start_old()
    )
    code, output = await platform.command("rollback", "titles", "--yes")
    assert code == ExitCode.OK, output
    await behaves_as(await platform.start(OLD), "titles")


async def test_a_later_rollback_says_why_it_is_unsafe(platform):
    assert (await (await platform.start(NEW)).ask("/note"))[0] == 200
    old = await platform.run(OLD)
    assert not await old.has_started()
    assert "unsafe: 1 record of 'notes' is in the format of cents" in old.log.read_text()
    assert "--convert-back" in old.log.read_text()


async def test_the_acting_version_outlives_all_containers_and_a_wipe(platform):
    await (await platform.start(NEW)).stop()
    assert not await (await platform.run(OLD)).has_started()
    new = await platform.start(NEW)
    async with Redis.from_url(platform.store.url) as client:
        await client.flushall()
    await platform.shows("history", "record restored")
    assert not await (await platform.run(OLD)).has_started()
    assert await new.ask("/gate") == (200, "cents")


@pytest.mark.parametrize("server", ["uvicorn", "gunicorn"])
async def test_a_release_that_fails_to_start_raises_nothing(platform, server):
    await (await platform.start(OLD)).stop()
    assert not await (await platform.run(NEW, server, is_broken=True, bake_s=0)).has_started()
    await behaves_as(await platform.start(OLD), "titles")


async def test_the_request_that_wakes_a_frozen_server_waits_for_its_node(platform):
    frozen = await platform.start(OLD, ephemeral=False, name="web", listen="")
    frozen.send(signal.SIGSTOP)
    await asyncio.sleep(4)  # its lease
    waking = asyncio.create_task(frozen.ask("/note"))
    await asyncio.sleep(0.2)
    frozen.send(signal.SIGCONT)
    assert await waking == (200, "")


async def test_commands_need_only_the_store(platform):
    code, output = await platform.command("status")
    assert (code, "no cluster 'default'" in output) == (ExitCode.NOT_FOUND, True)
    await (await platform.start(OLD, lease_s=600)).kill()
    assert "; it has default" in (await platform.command("status", "--cluster", "shop"))[1]
    assert "default, read from the store" in (await platform.command("status"))[1]
    (member,) = json.loads((await platform.command("members", "--json"))[1])["members"]
    for words in (
        ("hold", "--reason", "closing"),
        ("release",),
        ("can-deploy", "titles", "--lowest-supported", "0"),
        ("exclude", member["name"], "--confirm-stopped", "--reason", "gone"),
    ):
        code, output = await platform.command(*words)
        assert code == ExitCode.OK, output
    page = await peerupgrade("ui", "--store", platform.store.url, BROWSER="true")
    try:
        url = re.search(r"http://\S+(?=/ui)", (await page.stdout.readline()).decode())[0]
        assert (await Client(url).acting()).acting is not None
    finally:
        page.terminate()
        await page.communicate()


async def test_a_service_that_is_scaled_to_zero_needs_no_action(platform):
    await (await platform.start(OLD)).stop()
    code, output = await platform.command("why")
    assert code == ExitCode.OK, output
    assert re.search(r"^master +none", (await platform.command("status"))[1], re.MULTILINE)
    await (await platform.start(OLD)).kill()
    await platform.shows("why", "if no node runs, start one")


async def test_a_command_says_once_that_the_store_is_down(platform):
    await platform.store.stop()
    code, output = await platform.command("status")
    assert (code, output.count("cannot connect")) == (ExitCode.UNAVAILABLE, 1)


async def test_an_ephemeral_agent_is_a_sidecar(platform, tmp_path):
    home, port = tmp_path / "home", free_port()
    home.mkdir()
    places = dict.fromkeys(("HOME", "TMPDIR", "XDG_STATE_HOME", "XDG_RUNTIME_DIR"), str(home))
    words = f"node --ephemeral --changes titles --quarantine-s 0 --listen 127.0.0.1:{port}"
    agent = await peerupgrade(*words.split(), "--store", platform.store.url, **places)
    try:
        await platform.shows("members", "serving")
        assert (await Client(f"127.0.0.1:{port}").acting()).operating == "titles"
        assert list(home.iterdir()) == []
    finally:
        agent.terminate()
        await agent.communicate()
    assert json.loads((await platform.command("members", "--json"))[1])["members"] == []
