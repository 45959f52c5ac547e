"""The power of all hosts and their store is cut, one host stays dead, and no operator comes."""

import asyncio
import shlex
import signal
import sys
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import permutations
from pathlib import Path

import psutil
import pytest
from aiohttp import ClientError, ClientSession, ClientTimeout

from benchmarks.load import Load
from peerupgrade.errors import ExitCode
from tests.support.ports import free_port
from tests.support.waiting import eventually, until

pytestmark = pytest.mark.asyncio

SERVER = shlex.join((sys.executable, str(Path(__file__).with_name("server.py"))))


async def test_embedded_nodes_join_beside_the_dead_one_unless_their_release_is_unused(
    cluster, store
):
    for node in await cluster.form("2.0", "a", "b"):
        await node.end()
    await store.kill()
    await store.start()
    survivor = await cluster.start("a", "2.0")
    assert await survivor.hear("ready", "error") == {"ready": "2.0"}
    await survivor.ask("stopped", do="stop")  # nobody else serves meanwhile
    await survivor.end()
    new = await cluster.start("a", "2.0")
    assert await new.hear("ready", "error") == {"ready": "2.0"}
    # Until `a` is back, its stop lets in any node with its release, so `d` must come afterwards.
    picky = await cluster.start("d", "2.0", lowest_supported="2.0", start_timeout_s=2)
    assert (
        "peerupgrade exclude b --confirm-stopped" in (await picky.hear("ready", "error"))["error"]
    )
    assert not (await cluster.snapshot()).verified


class Hosts:
    """Agents with default settings that each run a web server, and a client for each of them."""

    def __init__(self, agents, session):
        self.agents, self.session = agents, session
        self.ports, self.answers = {}, {}
        agents.settings = {"STORE": agents.settings["STORE"]}

    def start(self, name):
        if name not in self.ports:
            self.ports[name] = free_port()
        self.answers[name] = []
        self.agents.start(name, run=f"{SERVER} {self.ports[name]} {{version}} none 0")

    async def ask(self, name):
        if name in self.ports:
            answers, answer = self.answers[name], None
            with suppress(ClientError, TimeoutError):
                async with self.session.get(f"http://127.0.0.1:{self.ports[name]}/") as response:
                    answer = await response.text()
            if answer or answers:  # from the first answer of this start on
                answers.append(answer)

    async def serve(self, *names):
        await until(lambda: all(len(self.answers[name]) >= 20 for name in names))

    def cut_power(self):
        for agent in self.agents.running.values():
            parent = psutil.Process(agent.pid)
            for process in (parent, *parent.children(recursive=True)):
                with suppress(psutil.NoSuchProcess):
                    process.kill()


@asynccontextmanager
async def under_load(agents, *names):
    async with ClientSession(timeout=ClientTimeout(total=30)) as session:
        hosts = Hosts(agents, session)
        async with Load(pause_s=0.02).clients(*(partial(hosts.ask, name) for name in names)):
            yield hosts


@pytest.mark.trial
@pytest.mark.parametrize("dead", ["the master", "another host"])
@pytest.mark.parametrize("order", list(permutations(("store", "first", "second"))), ids="-".join)
async def test_the_survivors_serve_in_every_order_of_return(agents, store, order, dead):
    async with under_load(agents, "dead", "first", "second", "new") as hosts:
        names, survivors = ["dead", "first", "second"], ["first", "second", "new"]
        for name in names if dead == "the master" else reversed(names):
            hosts.start(name)
            await hosts.serve(name)
        hosts.cut_power()
        await store.kill()
        for name in order:
            if name == "store":
                await store.start()
            else:
                hosts.start(name)
                await hosts.serve(name)  # whatever has not returned yet

        async def is_seen():
            members = await agents.members("first")
            states = {name: member["state"] for name, member in members.items()}
            return states == {"dead": "failed", "first": "serving", "second": "serving"}

        await eventually(is_seen)
        assert set(hosts.answers["second"]) == {"1.0"}
        for stopped, started in ((["second"], ["second", "new"]), (survivors, survivors)):
            for name in stopped:
                agents.signal(name, signal.SIGTERM)
                await asyncio.to_thread(agents.running[name].wait, 120)
            for name in started:
                hosts.start(name)
            await hosts.serve(*started)

        exclude = ("exclude", "dead", "--confirm-stopped", "--reason", "gone")
        assert (await agents.ask("first", *exclude))[0] == ExitCode.OK
        await agents.nothing_blocks("first")
        for name in survivors:
            assert set(hosts.answers[name]) == {"1.0"}, name


@pytest.mark.trial
async def test_a_host_joins_members_that_have_the_last_release(agents, store, last_release):
    async with under_load(agents, "dead", "old", "new") as hosts:
        agents.releases = dict.fromkeys(("dead", "old"), last_release)
        for name in ("old", "dead"):
            hosts.start(name)
            await hosts.serve(name)
        agents.signal("dead", signal.SIGKILL)
        await store.kill()
        await store.start()
        hosts.start("new")
        await hosts.serve("new")
        hosts.start("dead")
        await agents.nothing_blocks("old")
        assert set(hosts.answers["old"]) == set(hosts.answers["new"]) == {"1.0"}
