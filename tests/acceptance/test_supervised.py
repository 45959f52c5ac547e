"""A program that the agent runs: when it runs, what it is told, and in which release."""

import json
import os
import shlex
import signal
import sys
import urllib.request
from itertools import groupby
from pathlib import Path

import pytest

from peerupgrade.errors import ExitCode
from tests.acceptance.agents import PAUSES, eventually
from tests.support.system import is_alive
from tests.support.waiting import until

pytestmark = pytest.mark.asyncio

PROGRAM = Path(__file__).with_name("program.py")


def run(agents, name):
    return shlex.join([sys.executable, str(PROGRAM), str(agents.directory / name), "{version}"])


def told(agents, name):
    """What the program said, without its process ids."""
    path = agents.directory / name
    lines = path.read_text().splitlines() if path.exists() else []
    return [" ".join(line.split()[:5]) if " runs at " in line else line for line in lines]


def pid(agents, name):
    lines = (agents.directory / name).read_text().splitlines()
    return int([line for line in lines if " runs at " in line][-1].split()[-1])


async def wait_for_lines(agents, name, *lines, timeout_s=120):
    async def said():
        return told(agents, name) == [*lines]

    try:
        await eventually(said, timeout_s)
    except TimeoutError:
        raise AssertionError(f"it said {told(agents, name)}, not {lines}") from None


async def gone(process_id):
    await until(lambda: not is_alive(process_id))


async def form(agents, *names, **settings):
    for name in names:
        expected = str(len(names))
        agents.start(name, bootstrap_expect=expected, run=run(agents, name), **settings)
    for name in names:
        await wait_for_lines(agents, name, "1.0 runs at 1.0 1.0")


async def test_the_program_starts_with_the_acting_version(agents):
    agents.start("a", bootstrap_expect="2", run=run(agents, "a"))
    await agents.until("a", ("a", "alive"))
    assert told(agents, "a") == []
    agents.start("b", bootstrap_expect="2", run=run(agents, "b"))
    await wait_for_lines(agents, "a", "1.0 runs at 1.0 1.0")
    environment = Path(f"/proc/{pid(agents, 'a')}/environ").read_bytes().decode()
    given = dict(one.partition("=")[::2] for one in environment.split("\0"))
    with urllib.request.urlopen(given["PEERUPGRADE_URL"] + "/v1/acting?wait=0") as answer:
        assert json.load(answer)["operating"] == "1.0"
    assert "out of 1.0" in (agents.directory / "a.log").read_text().splitlines()


async def test_the_agent_restarts_a_dead_program_and_reports_it(agents):
    await form(agents, "a")
    watched = agents.watch("a")
    await eventually(lambda: _true(watched()))
    (agents.directory / "a.die").touch()
    await wait_for_lines(agents, "a", "1.0 runs at 1.0 1.0", "1.0 died", "1.0 runs at 1.0 1.0")
    details = [one["detail"] for one in watched() if one["event"] == "program"]
    assert 'exited with status 4 and printed "out of 1.0"; the next start is in 0.5 s' in details
    assert "exited with status 4" in (agents.directory / "a.log").read_text()


async def test_the_log_may_be_json(agents):
    agents.start("a", log_format="json", run=run(agents, "a"))
    await wait_for_lines(agents, "a", "1.0 runs at 1.0 1.0")

    async def logged():
        lines = (agents.directory / "a.log").read_text().splitlines()
        found = [json.loads(line) for line in lines if line.startswith("{")]
        return [one for one in found if one.get("event") == "operates"]

    (event,) = await eventually(logged)
    assert event.pop("at").endswith("Z")
    assert event.pop("revision") > 0
    assert event == {
        "level": "info",
        "message": "a: This node operates at 1.0.",
        "node": "a",
        "event": "operates",
        "detail": "at 1.0",
    }


async def _true(found):
    return found


async def test_an_agent_is_replaced_while_its_program_goes_on(agents):
    await form(agents, "a", "b")
    for name in ("a", "b"):  # one of them is the master
        program = pid(agents, name)
        await agents.replace(name)
        assert pid(agents, name) == program
        assert told(agents, name) == ["1.0 runs at 1.0 1.0"]
    (agents.directory / "a.die").touch()  # the next agent looks after it
    await wait_for_lines(agents, "a", "1.0 runs at 1.0 1.0", "1.0 died", "1.0 runs at 1.0 1.0")
    agents.signal("b", signal.SIGTERM)
    assert agents.running["b"].wait(timeout=120) == ExitCode.OK
    assert told(agents, "b")[-1] == "1.0 told to end"


async def test_an_agent_stays_if_the_next_one_does_not_accept_its_settings(agents):
    agents.forks = None
    settings = agents.directory / "a.toml"
    settings.write_text('installed = "1.0"')
    agents.run("a", "--config", str(settings), "--run", run(agents, "a"))
    await wait_for_lines(agents, "a", "1.0 runs at 1.0 1.0")
    settings.write_text('installed = "1.0"\nsoak = 3')
    agents.signal("a", signal.SIGUSR2)

    async def refused():
        log = (agents.directory / "a.log").read_text()
        return "the agent is not replaced: the check failed with status 2" in log and "soak" in log

    await eventually(refused, 120)
    assert agents.running["a"].poll() is None


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
async def test_the_program_stops_before_the_agent_leaves(agents, number):
    await form(agents, "a")
    agents.signal("a", number)
    assert agents.running["a"].wait(timeout=120) == ExitCode.OK
    assert told(agents, "a")[-1] == "1.0 told to end"
    log = (agents.directory / "a.log").read_text()
    assert log.index("stopped. It exited with status 0") < log.index(
        "stopped serving (taken out of service)"
    )


async def test_a_program_that_ignores_sigterm_is_killed(agents):
    (agents.directory / "a.deaf").touch()
    await form(agents, "a", run_stop_s="0.3")
    agents.signal("a", signal.SIGTERM)
    assert agents.running["a"].wait(timeout=120) == ExitCode.OK
    assert "stopped. It was killed after 0.3 s" in (agents.directory / "a.log").read_text()
    await gone(pid(agents, "a"))


@pytest.mark.skipif(sys.platform != "linux", reason="the kernel of Linux tells the child")
async def test_the_program_dies_with_a_killed_agent(agents):
    await form(agents, "a")
    agents.signal("a", signal.SIGKILL)
    await gone(pid(agents, "a"))


async def test_the_program_stops_while_the_node_is_suspended(agents, store):
    await form(agents, "a", lease_s="2", guard_max_s="0.2")
    os.kill(store.pid, signal.SIGSTOP)
    try:
        await wait_for_lines(agents, "a", "1.0 runs at 1.0 1.0", "1.0 told to end")
    finally:
        os.kill(store.pid, signal.SIGCONT)
    await wait_for_lines(
        agents, "a", "1.0 runs at 1.0 1.0", "1.0 told to end", "1.0 runs at 1.0 1.0"
    )


async def test_sighup_starts_the_installed_release(agents):
    await form(agents, "a", "b")
    agents.install("a", "2.0")
    await wait_for_lines(
        agents, "a", "1.0 runs at 1.0 1.0", "1.0 told to end", "2.0 runs at 1.0 1.0"
    )
    agents.install("b", "2.0")
    await eventually(lambda: _acts_at(agents, "a", "2.0"))
    assert len(told(agents, "a")) == 3  # it reads it in its file


async def _acts_at(agents, name, version):
    environment = Path(f"/proc/{pid(agents, name)}/environ").read_bytes().decode()
    given = dict(one.partition("=")[::2] for one in environment.split("\0"))
    return Path(given["PEERUPGRADE_ACTING_FILE"]).read_text() == f"{version}\n"


def installs(agents, name):
    script = f"echo installing >> {agents.directory / name};"
    script += f' echo "$PEERUPGRADE_VERSION" > {agents.directory / name}.version'
    return {"install_command": f"sh -c '{script}'"}


async def form_that_installs(agents, **others):
    for name in "ab":
        settings = installs(agents, name) | others.get(name, {})
        agents.start(name, bootstrap_expect="2", run=run(agents, name), **settings)
    for name in "ab":
        await wait_for_lines(agents, name, "1.0 runs at 1.0 1.0")


async def test_a_rollout_restarts_the_program(agents):
    await form_that_installs(agents)
    code, _, said = await agents.ask("a", "upgrade", "start", "2.0", "--wait")
    assert code == ExitCode.OK, said
    for name in "ab":
        assert told(agents, name) == [
            "1.0 runs at 1.0 1.0",
            "1.0 told to end",
            "installing",
            "2.0 runs at 1.0 1.0",
        ]
        await eventually(lambda asked=name: _acts_at(agents, asked, "2.0"))


async def test_a_release_that_exits_immediately_fails_its_turn(agents):
    (agents.directory / "b.broken-2.0").touch()
    # On a busy machine, a program that exits immediately needs a while for that.
    await form_that_installs(agents, b={"healthy_after_s": "5"})
    code, answer, _ = await agents.ask("a", "upgrade", "start", "2.0", *PAUSES, "--wait")
    assert code == ExitCode.NOT_SETTLED
    (failed,) = [one for one in answer["blockers"] if one["code"] == "step_failed"]
    assert failed["subject"] == "b"
    assert "exited with status 3" in failed["evidence"]
    (agents.directory / "b.broken-2.0").unlink()
    code, _, said = await agents.ask("a", "upgrade", "retry", "b", "--wait")
    assert code == ExitCode.OK, said
    assert told(agents, "b")[-1] == "2.0 runs at 1.0 1.0"


async def test_a_killed_agent_continues_its_turn(agents):
    hangs = {"verify_command": f"sh -c 'test -e {agents.directory}/go || sleep 60'"}
    await form_that_installs(agents, a=hangs)
    await agents.ask("b", "upgrade", "start", "2.0")
    before = ["1.0 runs at 1.0 1.0", "1.0 told to end", "installing", "2.0 runs at 1.0 1.0"]
    await wait_for_lines(agents, "a", *before)
    agents.signal("a", signal.SIGKILL)
    (agents.directory / "go").touch()
    agents.start("a", bootstrap_expect="2", run=run(agents, "a"), **installs(agents, "a"), **hangs)

    async def ended():
        _, answer, _ = await agents.ask("b", "upgrade", "status")
        return answer and answer["rollout"] is None

    await eventually(ended, 120)
    # By the kernel, and once more by the next agent if it had not ended yet.
    said = [line for line, _ in groupby(told(agents, "a"))]
    assert said == [*before, "2.0 told to end", "2.0 runs at 1.0 1.0"]


async def test_run_and_restart_command_exclude_each_other(agents):
    agents.start("a", run=run(agents, "a"), restart_command="true")
    assert agents.running["a"].wait(timeout=120) == ExitCode.USAGE
    assert "both run and a restart step" in (agents.directory / "a.log").read_text()
