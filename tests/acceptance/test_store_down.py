"""The store is down while agents are replaced, killed and started: their programs go on."""

import asyncio
import shlex
import signal
import sys
from urllib.parse import urlsplit

import psutil
import pytest
import pytest_asyncio

from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.acceptance.agents import eventually
from tests.support.operator_client import operator_client
from tests.support.proxy import Proxy
from tests.support.waiting import until

pytestmark = pytest.mark.asyncio
LEASE_S = 3


@pytest_asyncio.fixture
async def link(agents, tmp_path):
    """The connection between agents and store, which can fail."""
    async with EmbeddedServer(tmp_path / "tcp", tcp=True, password="pw") as server:
        parts = urlsplit(server.url)
        async with Proxy((parts.hostname, parts.port)) as proxy:
            agents.settings["STORE"] = f"redis://:pw@127.0.0.1:{proxy.port}"
            agents.settings |= {"START_TIMEOUT_S": "3", "STOP_TIMEOUT_S": "0.5"}
            yield proxy


def log(agents):
    return (agents.directory / "a.log").read_text()


async def runs(agents, *, times):
    """Wait until the program was started or taken over so often, and return its process."""
    await until(lambda: log(agents).count("runs as process") == times)
    return psutil.Process(int(log(agents).rpartition("runs as process ")[2].split()[0]))


async def operates(agents):
    async def is_operating():
        return (await agents.members("a")).get("a", {}).get("operating") == "1.0"

    await eventually(is_operating)


async def test_a_program_goes_on_while_its_agent_is_replaced_without_a_store(agents, link):
    agents.start("a", run="sleep 1000")
    await operates(agents)
    program = await runs(agents, times=1)
    link.refuse()
    agents.signal("a", signal.SIGUSR2)
    assert await runs(agents, times=2) == program
    await until(lambda: "unconfirmed: the store has not confirmed it" in log(agents))
    link.heal()
    await operates(agents)
    assert program.is_running()
    assert log(agents).count("runs as process") == 2


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM], ids=["crash", "reboot"])
async def test_a_program_starts_with_its_machine_although_the_store_is_down(agents, link, how):
    agents.start("a", run="sleep 1000")
    await operates(agents)
    program = await runs(agents, times=1)
    link.refuse()
    agents.signal("a", how)
    agents.running["a"].wait(timeout=120)
    await until(lambda: not program.is_running() or program.status() == psutil.STATUS_ZOMBIE)
    agents.start("a", run="sleep 1000")
    program = await runs(agents, times=2)
    _, answer, _ = await agents.ask("a", "why")
    assert any("the store has not confirmed it" in one["evidence"] for one in answer["blockers"])
    link.heal()
    await operates(agents)
    assert program.is_running()


async def test_changed_tokens_are_applied_and_other_changes_are_named(agents, link, tmp_path):
    tokens = tmp_path / "tokens"
    tokens.write_text("ann operate ann-token-0123456789")
    agents.start("a", tokens=str(tokens))
    await operates(agents)
    tokens.write_text("ann operate another-token-0123456789")
    agents.signal("a", signal.SIGHUP)
    await until(lambda: "changed settings applied: tokens" in log(agents))


async def test_an_agent_that_cannot_start_beside_its_program_tries_again(agents, tmp_path):
    """Something that was there during the check has gone since."""
    broken, reader = tmp_path / "broken", tmp_path / "version"
    reader.write_text(
        f"""#!/bin/sh
        if [ -e {broken} ] && ! grep -q -e --check /proc/$PPID/cmdline; then
            rm {broken}
            exit 1
        fi
        echo 1.0
        """
    )
    reader.chmod(0o700)
    agents.run("a", "--installed-command", str(reader), run="sleep 1000")
    program = await runs(agents, times=1)
    broken.touch()
    agents.signal("a", signal.SIGUSR2)
    assert await runs(agents, times=2) == program
    assert "the agent cannot start, and tries again; its program goes on" in log(agents)
    await operates(agents)


async def test_a_program_that_outlives_its_agent_is_taken_over(agents):
    """A program that changes its user is not ended by the kernel; this one behaves like it."""
    code = (
        "import ctypes, itertools, time; ctypes.CDLL(None).prctl(1, 0);"
        "[print('line', n, flush=True) or time.sleep(0.1) for n in itertools.count()]"
    )
    command = shlex.join([sys.executable, "-c", code])
    agents.start("a", run=command)
    program = await runs(agents, times=1)
    await until(lambda: "line 3" in log(agents))
    agents.signal("a", signal.SIGKILL)
    agents.running["a"].wait(timeout=120)
    await asyncio.sleep(0.5)
    agents.start("a", run=command)
    assert await runs(agents, times=2) == program
    seen = len(log(agents))
    await until(lambda: "line " in log(agents)[seen:])


async def test_a_changed_password_suspends_nobody(agents, tmp_path):
    async with (
        EmbeddedServer(tmp_path / "tcp", tcp=True, password="old") as server,
        operator_client(server.url) as admin,
    ):
        del agents.settings["STORE"]
        url = tmp_path / "url"
        url.write_text(server.url)
        await agents.form("a", "b", store_file=str(url), lease_s=f"{LEASE_S}")
        url.write_text(server.url.replace("old", "new"))
        await admin.config_set("requirepass", "new")
        for kind in ("normal", "pubsub"):
            await admin.execute_command("CLIENT", "KILL", "TYPE", kind, "SKIPME", "yes")
        await asyncio.sleep(2 * LEASE_S)
        for name in ("a", "b"):
            members = await agents.members(name)
            assert {one["operating"] for one in members.values()} == {"1.0"}
            said = (agents.directory / f"{name}.log").read_text()
            assert "has stopped serving" not in said
            assert "refused the user name or password" not in said


TURN_STEPS = """
cd "$(dirname "$0")"
case $PEERUPGRADE_STEP in
drain) touch drained ;;
install) touch installing; until [ -e go ]; do sleep 0.1; done; echo 2.0 > a.version ;;
undrain) rm -f drained ;;
esac
"""


@pytest.mark.parametrize("loses_power", [False, True], ids=["running", "power cut"])
async def test_a_node_ends_its_turn_and_serves_without_a_store(agents, link, loses_power):
    home = agents.directory
    (home / "steps.sh").write_text(TURN_STEPS)
    steps = {f"{step}_command": f"sh {home}/steps.sh" for step in ("drain", "install", "undrain")}
    agents.start("a", run="sleep 1000", **steps)
    await operates(agents)
    await agents.ask("a", "upgrade", "start", "2.0")
    await until((home / "installing").exists)
    link.refuse()
    if loses_power:
        agents.signal("a", signal.SIGKILL)
        agents.start("a", run="sleep 1000", **steps)
    (home / "go").touch()
    await until(lambda: not (home / "drained").exists())
    program = await runs(agents, times=2)
    assert f"2.0 runs as process {program.pid}" in log(agents)
    link.heal()

    async def has_risen():
        return (await agents.members("a")).get("a", {}).get("operating") == "2.0"

    await eventually(has_risen)
    assert log(agents).count("runs as process") == 2
