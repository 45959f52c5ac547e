"""Agents are replaced by another release of peerupgrade, while their programs go on.

Environment: REPLACEMENTS, how often an agent is replaced under load (default 4); AGENTS, how many
get a new protocol level (default 6).
"""

import asyncio
import json
import os
import shlex
import shutil
import signal
import socket
import sys
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import aiohttp
import pytest
from redis.asyncio import Redis

from benchmarks.load import Load
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.errors import ExitCode
from tests.acceptance.agents import eventually
from tests.releases.next_level import make_next_level
from tests.support.ports import free_port
from tests.support.releases import running
from tests.support.waiting import until

pytestmark = pytest.mark.asyncio

SERVER = Path(__file__).with_name("slow_server.py")
_TIMES = int(os.environ.get("REPLACEMENTS", "4"))
_AGENTS = int(os.environ.get("AGENTS", "6"))
_CLIENTS = 8


async def who_answers(session, url):
    async with session.get(url, raise_for_status=True) as response:
        return await response.text()


@pytest.mark.trial(ci=True)
async def test_no_request_notices_that_the_agent_is_replaced(agents, last_release, this_release):
    port = free_port()
    # While "b" has the last release, the protocol level stays, and so the way back remains open.
    agents.releases = {"a": last_release, "b": last_release}
    run = shlex.join([sys.executable, "-IS", str(SERVER), str(port)])
    agents.start("a", bootstrap_expect="2", run=run)
    agents.start("b", bootstrap_expect="2")
    await agents.formed("a", "b")
    async with AsyncExitStack() as stack:
        requests = []
        for path in ("", "slow") * (_CLIENTS // 2):
            session = await stack.enter_async_context(aiohttp.ClientSession())  # keeps a connection
            requests.append(partial(who_answers, session, f"http://127.0.0.1:{port}/{path}"))
        load = await stack.enter_async_context(Load().clients(*requests))
        await until(lambda: len(load.answers) == _CLIENTS)
        load.failed.clear()  # the program has just started
        connections = set(load.answers)
        for number in range(_TIMES):
            await agents.replace("a", release=last_release if number % 2 else this_release)
    assert load.failed == {}
    assert set(load.answers) == connections, "one process, and the same connections to the end"
    assert min(load.answers.values()) > _TIMES
    print(f"{load.answers.total()} requests during {_TIMES} replacements")


async def test_an_installed_version_is_noticed_while_the_agent_is_replaced(agents):
    agents.start("a", run="sleep 1000")
    await agents.formed("a")
    command = Path(f"/proc/{agents.running['a'].pid}/cmdline")
    agents.signal("a", signal.SIGUSR2)
    await until(lambda: "fork_server" not in command.read_text(), 60)  # the next one is starting
    agents.install("a", "2.0")

    async def operates():
        return (await agents.members("a")).get("a", {}).get("operating") == "2.0"

    await eventually(operates, 120)


@pytest.mark.parametrize("wait_s", [0.0, 0.3], ids=["disconnecting", "loading"])
async def test_an_agent_that_is_stopped_while_it_is_replaced_leaves_the_cluster(agents, wait_s):
    await agents.form("a", "b")
    log = agents.directory / "a.log"
    agents.signal("a", signal.SIGUSR2)
    await until(lambda: "the installed release of peerupgrade continues" in log.read_text())
    await asyncio.sleep(wait_s)
    agents.signal("a", signal.SIGTERM)
    assert agents.running["a"].wait(timeout=120) == ExitCode.OK

    async def left():
        return not (await agents.members("b"))["a"]["registered"]

    await eventually(left)


async def test_a_replaced_agent_that_is_stopped_before_its_admission_leaves_the_cluster(
    agents, store
):
    log, is_paused = agents.directory / "a.log", agents.directory / "paused"
    waits = f"while grep -q 'is replaced' {log} && test ! -e {is_paused}; do sleep 0.05; done"
    agents.run("a", "--installed-command", f'sh -c "{waits}; echo 1.0"', bootstrap_expect="2")
    agents.start("b", bootstrap_expect="2")
    await agents.formed("a", "b")
    agents.signal("a", signal.SIGUSR2)
    await until(lambda: "is replaced" in log.read_text())
    async with Redis.from_url(store.url) as client:
        await client.client_pause(60_000, all=False)  # scripts wait, and so does the admission
        try:
            is_paused.touch()
            await until(lambda: log.read_text().count("The HTTP interface listens") == 2, 60)
            await asyncio.sleep(0.1)  # so that the signal does not arrive during the start
            agents.signal("a", signal.SIGTERM)
            await asyncio.sleep(0.3)  # an agent that does not wait for the store ends meanwhile
        finally:
            await client.client_unpause()
    assert agents.running["a"].wait(timeout=120) == ExitCode.OK

    async def left():
        return not (await agents.members("b"))["a"]["registered"]

    await eventually(left)


async def test_an_agent_of_the_last_release_that_has_replaced_another_can_be_stopped(
    agents, last_release, this_release
):
    agents.releases = {"a": this_release, "b": last_release}  # so that the protocol level stays
    await agents.form("a", "b")
    await agents.replace("a", release=last_release)
    agents.signal("a", signal.SIGTERM)
    assert agents.running["a"].wait(timeout=120) == ExitCode.OK


async def port_of_a(agents):
    await agents.formed("a")
    return urlsplit((await agents.members("a"))["a"]["address"]).port


async def take_port_during_replacement(agents, **settings):
    """Start an agent, replace it, and return a socket that has got its port in between."""
    log, is_taken = agents.directory / "a.log", agents.directory / "taken"
    # The next agent reads the installed version before it listens.
    waits = f"while grep -q 'is replaced' {log} && test ! -e {is_taken}; do sleep 0.05; done"
    agents.run("a", "--installed-command", f'sh -c "{waits}; echo 1.0"', **settings)
    port, taken = await port_of_a(agents), []

    def take():
        with suppress(OSError):
            taken.append(socket.create_server(("127.0.0.1", port)))
        return taken

    agents.signal("a", signal.SIGUSR2)
    await until(take)
    is_taken.touch()
    return taken[0]


async def test_a_replaced_agent_keeps_its_port_unless_that_is_taken(agents):
    log = agents.directory / "a.log"
    with await take_port_during_replacement(agents) as taken:
        await until(lambda: log.read_text().count("listens at") == 2 or agents.running["a"].poll())
        assert f"127.0.0.1:{taken.getsockname()[1]} was taken" in log.read_text()
        port = await port_of_a(agents)
    await agents.replace("a")
    assert await port_of_a(agents) == port


async def test_a_replaced_agent_waits_for_the_port_that_its_program_knows(agents):
    log = agents.directory / "a.log"
    with await take_port_during_replacement(agents, run="sleep 1000") as taken:
        port = taken.getsockname()[1]
        await until(lambda: "tries again; its program goes on" in log.read_text())
    assert await port_of_a(agents) == port


async def test_a_signal_does_not_end_an_agent_that_is_only_starting(agents, tmp_path):
    signalled = tmp_path / "signalled"
    impatient = f"if mkdir {signalled}; then kill -HUP $PPID; echo 1.0; else echo 2.0; fi"
    agents.run("a", "--installed-command", shlex.join(["sh", "-c", impatient]))

    async def operates():
        assert agents.running["a"].poll() is None
        return (await agents.members("a")).get("a", {}).get("operating") == "2.0"

    await eventually(operates)


async def test_a_running_agent_does_not_need_its_files(agents, this_release, tmp_path):
    """A package manager has replaced them, but the agent has not been told yet."""
    agents.forks = None  # those have imported more than an agent
    installed = tmp_path / "installed"
    shutil.copytree(this_release.directory / "peerupgrade", installed / "peerupgrade")
    agents.releases["a"] = type(this_release)(installed, this_release.home)
    agents.start("a", run="sleep 1000")
    await agents.formed("a")
    shutil.rmtree(installed)
    for words in ("status", "why", "topology", "history", "upgrade plan 2.0"):
        code, _, said = await agents.ask("a", *words.split())
        assert code in (ExitCode.OK, ExitCode.NOT_SETTLED), (words, said)
    code, _, said = await agents.ask("a", "doctor")  # needs libraries that an agent rarely needs
    assert code == ExitCode.UNAVAILABLE
    assert "have changed since this node was started" in said
    assert "send SIGUSR2 to the agent" in said
    agents.install("a", "2.0")

    async def upgraded():
        return (await agents.members("a"))["a"]["operating"] == "2.0"

    await eventually(upgraded)
    agents.signal("a", signal.SIGTERM)
    assert agents.running["a"].wait(timeout=120) == ExitCode.OK
    assert "Traceback" not in (agents.directory / "a.log").read_text()


# --- a new protocol level -------------------------------------------------------------------------


@pytest.fixture
def next_release(tmp_path):
    with running(make_next_level(tmp_path / "next"), tmp_path / "home") as release:
        yield release


async def level(agents, asked):
    """Return what `doctor` says about the releases, and its hint."""
    _, answer, _ = await agents.ask(asked, "doctor")
    (found,) = [one for one in answer["findings"] if one["subject"] == "peerupgrade"]
    return found["text"].rpartition(" ")[2], found["hint"]


@pytest.mark.trial
async def test_a_new_protocol_level_rolls_through_a_cluster(
    agents, store, this_release, next_release, last_release
):
    names = [f"n{number}" for number in range(_AGENTS)]
    agents.releases = dict.fromkeys(names, this_release)
    await agents.form(*names)
    half = names[: _AGENTS // 2]
    others = names[_AGENTS // 2 :]
    await agents.replace(*half, release=next_release)
    at, hint = await level(agents, "n0")
    assert at == str(HIGHEST_LEVEL)
    assert f"{', '.join(others)} speak no higher level" in hint
    await agents.replace(*half, release=this_release)  # back, because the level has not risen
    assert await level(agents, "n0") == (str(HIGHEST_LEVEL), "")
    for some in (half, others):
        await agents.replace(*some, release=next_release)

    async def has_risen():
        return await level(agents, "n0") == (str(HIGHEST_LEVEL + 1), "")

    await eventually(has_risen)
    await agents.formed(*names)  # by packets that the older release does not know
    async with Redis.from_url(store.url) as client:
        members = await client.hvals("pu:{default}:members")
    assert all(int(json.loads(member)["reports"]) > 0 for member in members)
    agents.releases["late"] = last_release
    agents.start("late")
    assert agents.running["late"].wait(timeout=120) == ExitCode.REFUSED
    told = (agents.directory / "late.log").read_text()
    assert f"does not speak protocol level {HIGHEST_LEVEL + 1}" in told
    for name in names:
        assert "refused" not in (agents.directory / f"{name}.log").read_text()
