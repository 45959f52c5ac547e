"""Agents and programs with the last release of peerupgrade and with this one, in one cluster."""

import asyncio
import json
import os
import signal
import subprocess
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import pytest
from redis.asyncio import Redis

import peerupgrade
from peerupgrade.cli.commands import GROUPS
from peerupgrade.errors import ExitCode
from tests.acceptance import writer
from tests.acceptance.agents import eventually
from tests.acceptance.test_rollout import commands
from tests.support.command_line import ARGUMENTS
from tests.support.process import Process
from tests.support.releases import last_wheel
from tests.support.waiting import until

pytestmark = pytest.mark.asyncio

NOTES = Path(__file__).with_name("notes.py")
OLD, NEW = "ab", "cd"
LAST, THIS = last_wheel().parent.name, peerupgrade.__version__
TOKEN, RESTING = "0123456789abcdef", 200
ANSWERS = (ExitCode.OK, ExitCode.REFUSED, ExitCode.NOT_SETTLED, ExitCode.NOT_FOUND)


async def mixed(agents, last_release):
    """Form a cluster of two agents of each release."""
    agents.releases = dict.fromkeys(OLD, last_release)
    for name in OLD + NEW:
        agents.start(name, bootstrap_expect="4", **commands(agents, name))
    await agents.formed(*OLD, *NEW)


async def led_by(agents, names):
    """Let masters resign until it is one of these."""

    async def so():
        _, status, _ = await agents.ask(names[0], "status")
        if status["master"] in names:
            return status["master"]
        await agents.ask(status["master"], "master", "resign")
        return None

    return await eventually(so, 120, 1.0)


async def acts_at(agents, asked, version):
    async def reached():
        code, status, _ = await agents.ask(asked, "status")
        return code == ExitCode.OK and status["settled"] and status["acting"] == version

    await eventually(reached, 120)


async def test_agents_that_cannot_gossip_on_loopback_do_not_call_each_other_dead(
    agents, store, last_release, this_release
):
    """0.6.0 does not encrypt on loopback. Without the store, only gossip says who is alive."""
    agents.releases = dict.fromkeys("abc", last_release)
    await agents.form(*"abc")

    async def all_serve():
        views = [await agents.members(name) for name in "abc"]
        states = [[one["state"] for one in view.values()] for view in views]
        assert not any("unreachable" in view for view in states), views
        return states == [["serving"] * 3] * 3

    for name, release in (("a", this_release), ("b", this_release), ("a", last_release)):
        await agents.replace(name, release=release)
        await eventually(all_serve)
    await agents.formed(*"abc")
    await store.stop()
    for _ in range(15):  # longer than gossip needs to declare a node dead
        await asyncio.sleep(1)
        await all_serve()
    await store.start()
    for name in "abc":
        agents.install(name, "2.0")

    async def has_risen():
        return {one["operating"] for one in (await agents.members("b")).values()} == {"2.0"}

    await eventually(has_risen)


async def test_a_master_of_the_last_release_carries_out_a_rollback(agents, last_release):
    agents.releases = {"a": last_release}
    for name in "ac":  # the first node becomes the master, and so has the last turn
        agents.start(name, lock_ttl_s="30", **commands(agents, name))
        await acts_at(agents, name, "1.0")
    await agents.formed("a", "c")
    await agents.ask("c", "upgrade", "start", "2.0", "--canary", "1", "--wait")
    assert (await agents.members("c"))["c"]["installed"] == "2.0"
    code, _, said = await agents.ask("c", "rollback", "1.0", "--yes", "--wait")
    assert code == ExitCode.OK, said
    assert {one["installed"] for one in (await agents.members("c")).values()} == {"1.0"}


async def test_under_such_a_master_a_bad_release_goes_away_and_stays_away(
    agents, last_release, this_release
):
    agents.releases, version = (
        {"a": last_release, "c": this_release},
        agents.directory / "c.version",
    )
    steps = commands(agents, "c", verify_command=f"grep -qx 1.0 {version}")
    agents.start("a", lock_ttl_s="30", **commands(agents, "a"))
    await acts_at(agents, "a", "1.0")
    agents.start("c", **steps)
    await agents.formed("a", "c")
    _, answer, said = await agents.ask("c", "upgrade", "start", "2.0", "--wait")
    assert answer["last_rollout"]["outcome"] == "rolled back", said

    agents.signal("c", signal.SIGTERM)
    version.write_text("2.0")
    agents.start("c", **steps)
    await until(lambda: version.read_text().strip() == "1.0")
    await agents.nothing_blocks("c")
    assert (await agents.ask("a", "status"))[1]["master"] == "a"
    await agents.replace("c", release=last_release)  # which reads the state that this one has left


@pytest.mark.trial
@pytest.mark.parametrize("masters", [OLD, NEW], ids=["old master", "new master"])
async def test_agents_of_two_releases_do_everything_together(agents, store, last_release, masters):
    await mixed(agents, last_release)
    others = NEW if masters is OLD else OLD
    await led_by(agents, masters)

    agents.releases["e"] = last_release
    for name in "ef":  # one of each release joins
        agents.start(name, **commands(agents, name))
    names = OLD + NEW + "ef"
    await agents.formed(*names)

    assert (await agents.ask(others[0], "hold", "--reason", "x"))[0] == ExitCode.OK
    assert (await agents.ask(masters[0], "release"))[0] == ExitCode.OK
    code, answer, said = await agents.ask(others[1], "upgrade", "start", "2.0", "--wait")
    assert code == ExitCode.OK, said
    assert answer["last_rollout"]["outcome"] == "done"
    await acts_at(agents, masters[0], "2.0")
    code, _, said = await agents.ask("c", "rollback", "1.0", "--yes", "--wait")
    assert code == ExitCode.OK, said
    await acts_at(agents, masters[0], "1.0")

    master = await led_by(agents, masters)
    agents.signal(master, signal.SIGKILL)
    agents.start(master, **commands(agents, master))
    await agents.formed(*names)

    async with Redis.from_url(store.url) as client:
        await client.flushall()
    await agents.formed(*names)
    await agents.nothing_blocks(others[0])
    code, answer, said = await agents.ask(masters[1], "upgrade", "start", "3.0", "--wait")
    assert code == ExitCode.OK, said
    assert answer["last_rollout"]["outcome"] == "done"


async def test_programs_of_two_releases_share_data_that_changes_its_format(agents, last_release):
    agents.releases["a"] = last_release
    for name in "ab":
        agents.start(name, bootstrap_expect="4")
    old = {"PYTHONPATH": str(last_release.directory)}
    programs = [Process("old", NOTES, **old), Process("new", NOTES)]
    async with AsyncExitStack() as stack:
        for program in programs:
            stack.push_async_callback(program.end)
            settings = {"name": program.name, "installed": "1.0", "bootstrap_expect": 4}
            place = {"state_dir": str(agents.directory / program.name)}
            await program.start({**settings, **place, "store": agents.settings["STORE"]})
        releases = [(await program.hear("ready"))["ready"] for program in programs]
        assert releases == [LAST, THIS]
        for program in programs:
            await program.ask("put", do="put", key=program.name, text="buy milk")
        for program in programs:
            for key in ("old", "new"):
                assert await program.ask("note", do="get", key=key) == ["buy milk", 2, "1.0"]
            program.tell(do="install", version="2.0")
        for name in "ab":
            agents.install(name, "2.0")

        async def is_converted():
            _, status, _ = await agents.ask("b", "status")
            return status["data"] == "2.0"

        await eventually(is_converted)
        for program in programs:
            for key in ("old", "new"):
                assert await program.ask("note", do="get", key=key) == ["buy milk", 2, "2.0"]


class Roll:
    """Three programs that write all the time, each with either release of peerupgrade."""

    def __init__(self, store, directory, last_release):
        self.store, self.directory, self.version = store, directory, "1.0"
        self.packages = {LAST: last_release.directory, THIS: Path.cwd()}
        self.programs, self.clients, self.releases = {}, {}, {}
        self.written = dict.fromkeys(writer.NAMES, 0)

    async def start(self, name, release):
        program = Process(name, writer.__file__, PYTHONPATH=str(self.packages[release]))
        settings = {"name": name, "installed": self.version, "store": self.store, "token": TOKEN}
        # With such a lease, a busy machine does not change the master in the middle of a raise.
        settings |= {"bootstrap_expect": 3, "lock_ttl_s": 30, "quarantine_s": 0.1}
        settings |= {"state_dir": str(self.directory / name), "written": self.written[name]}
        await program.start(settings)
        self.programs[name] = program
        said = await program.hear("ready", "exit")
        assert said.get("ready") == release
        self.clients[name], self.releases[name] = peerupgrade.Client(said["url"], TOKEN), release

    async def stop(self, name):
        self.written[name] = await self.programs[name].ask("stopped", do="stop")
        assert await self.programs[name].hear("exit") == {"exit": 0}
        await self.programs.pop(name).end()

    async def replace(self, name, release):
        await self.stop(name)
        await self.start(name, release)
        await self.all_write()

    async def all_write(self):
        for program in self.programs.values():
            assert await program.ask("written", do="wait")

    async def lead_with(self, release):
        """Let masters resign until one has this release, and return the cluster's state then."""

        async def led():
            now = await self.clients["a"].cluster()
            if now.master and (await self.clients[now.master].node()).epoch == now.epoch:
                if self.releases[now.master] == release:
                    return now
                with suppress(peerupgrade.RefusedError):  # it has resigned already
                    await self.clients[now.master].resign()
            return None

        return await eventually(led)

    async def raise_to(self, version, *, master):
        """Raise the version under a master with this release, and wait for the conversion."""
        before, self.version = await self.lead_with(master), version
        for program in self.programs.values():
            program.tell(do="install", version=version)

        async def converted():
            now = await self.clients[before.master].cluster()
            return now if now.data == version and now.settled else None

        after = await eventually(converted)
        assert (after.master, after.epoch) == (before.master, before.epoch)
        (counts,) = after.collections
        assert counts.records_by_format == {version: RESTING + len(writer.NAMES) * writer.SLOTS}
        await self.all_write()

    @asynccontextmanager
    async def visit(self):
        """Yield the collection, through a node that is a member only meanwhile."""
        settings = {"installed": self.version, "store": self.store, "quarantine_s": 0.1}
        node = peerupgrade.Node(peerupgrade.Settings(observer=True, **settings))
        counts = writer.with_counts(node)
        async with node:
            yield counts


async def test_a_cluster_under_writes_rolls_to_this_release_and_back(store, last_release, tmp_path):
    roll = Roll(store.url, tmp_path, last_release)
    resting = {f"resting {number}": writer.value_of(number) for number in range(RESTING)}
    try:
        await asyncio.gather(*(roll.start(name, LAST) for name in writer.NAMES))
        async with roll.visit() as counts:  # only conversions write these records again
            for key, value in resting.items():
                await counts.put(key, value)
        await roll.all_write()

        await roll.replace("a", THIS)
        await roll.raise_to("2.0", master=LAST)
        await roll.replace("b", THIS)
        await roll.raise_to("3.0", master=THIS)
        await roll.replace("c", THIS)

        await roll.replace("a", LAST)
        await roll.raise_to("4.0", master=THIS)
        await roll.replace("b", LAST)
        await roll.raise_to("5.0", master=LAST)
        await roll.replace("c", LAST)
        await roll.raise_to("6.0", master=LAST)

        async with roll.visit() as counts:
            for name in writer.NAMES:
                await roll.stop(name)
            found = {record.key: record.value async for record in counts.scan()}
    finally:
        for program in roll.programs.values():
            await program.end()
    assert found == resting | {
        f"{name} {slot}": writer.value_of(number)
        for name, number in roll.written.items()
        for slot in range(writer.SLOTS)
    }


@pytest.mark.trial
async def test_every_command_understands_agents_of_the_other_release(agents, last_release):
    await mixed(agents, last_release)
    shown = " ".join((await agents.shown("c", "upgrade", "status")).split())
    old = last_wheel().parent.name
    assert f"upgraded: {old} on a, b; {peerupgrade.__version__} on c, d" in shown
    asking = [one.words for group in GROUPS.values() for one in group if one.responds]
    known = json.loads((last_wheel().parent / "surface.json").read_text())["commands"]
    for words in asking:
        if words == "watch":
            continue
        arguments = ARGUMENTS.get(words, ())
        code, answer, said = await agents.ask("a", *words.split(), *arguments)
        assert code in ANSWERS, (words, said)
        assert answer is not None or code != ExitCode.OK, words
        if words not in known:
            continue
        done = last_release.run(*words.split(), *arguments, "--node", "c", "-o", "json")
        assert done.returncode in ANSWERS, (words, done.stderr)
        assert json.loads(done.stdout or "null") is not None or done.returncode, words


@pytest.mark.parametrize("asked", ["a", "c"])
async def test_events_of_the_other_release_can_be_watched(agents, last_release, asked):
    await mixed(agents, last_release)
    if asked == "a":
        watched = agents.watch(asked)
        await eventually(lambda: _first(watched))
        return
    program = str(last_release.home / "peerupgrade")
    with subprocess.Popen(
        [program, "watch", "--node", asked, "-o", "json"], stdout=subprocess.PIPE, env=os.environ
    ) as watching:
        assert json.loads(watching.stdout.readline())["event"]
        watching.terminate()


async def _first(watched):
    return watched()
