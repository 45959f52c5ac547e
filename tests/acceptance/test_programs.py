"""Releases that crash, and processes that outlive their parents."""

import asyncio
import shlex
import signal
import sys
import urllib.request
from functools import partial
from pathlib import Path

import psutil
import pytest

from peerupgrade.errors import ExitCode
from tests.acceptance.agents import PAUSES, eventually
from tests.support.ports import free_port
from tests.support.system import all_processes

pytestmark = [
    pytest.mark.asyncio,
    pytest.mark.skipif(sys.platform != "linux", reason="/proc shows what a program started"),
]
SERVER = Path(__file__).with_name("server.py")


def serve(port, failing="none", seconds=0):
    """Like npm: a shell that starts the server as its child, and waits for it."""
    words = [sys.executable, str(SERVER), str(port), "{version}", failing, str(seconds)]
    return f"sh -c '{shlex.join(words)}; exit $?'"


def installs(agents, name):
    return f"sh -c 'echo $PEERUPGRADE_VERSION > {agents.directory / name}.version'"


async def form(agents, *names, failing="none", seconds=0, **settings):
    """Start agents whose programs answer, and return the ports."""
    ports = {name: free_port() for name in names}
    for name, port in ports.items():
        agents.start(
            name,
            bootstrap_expect=str(len(names)),
            run=serve(port, failing, seconds),
            install_command=installs(agents, name),
            **settings,
        )
    await agents.formed(*names)
    for port in ports.values():
        await eventually(lambda asked=port: serves(asked, "1.0"))
    return ports


async def serves(port, release):
    def ask():
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=2) as answer:
                return answer.read().decode()
        except OSError:
            return None

    return await asyncio.to_thread(ask) == release


async def blocker(agents, asked, code):
    """Return the blockers of one code that an agent lists."""
    _, answer, _ = await agents.ask(asked, "why")
    return [one for one in (answer or {"blockers": []})["blockers"] if one["code"] == code]


async def test_a_release_that_dies_is_installed_on_one_node_only(agents):
    await form(agents, "a", "b", "c", failing="2.0", seconds=0.6, healthy_after_s="2")
    code, answer, _ = await agents.ask("a", "upgrade", "start", "2.0", *PAUSES, "--wait")
    assert code == ExitCode.NOT_SETTLED
    (failed,) = [one for one in answer["blockers"] if one["code"] == "step_failed"]
    assert "exited with status 1" in failed["evidence"]
    assert "no such table: users" in failed["evidence"]
    members = await agents.members("a")
    assert sorted(one["installed"] for one in members.values()) == ["1.0", "1.0", "2.0"]
    _, status, _ = await agents.ask("a", "status")
    assert status["acting"] == "1.0"


@pytest.mark.trial
async def test_a_dead_program_holds_the_acting_version(agents):
    await form(agents, "a", "b", failing="2.0", seconds=0.3, healthy_after_s="2")
    for name in "ab":
        agents.install(name, "2.0")

    async def both_are_named():
        found = await blocker(agents, "a", "program_unhealthy")
        return ["no such table: users" in one["evidence"] for one in found] == [True, True]

    await eventually(both_are_named)
    members = await agents.members("a")
    assert {one["health"]["state"] for one in members.values()} == {"unhealthy"}
    await eventually(lambda: restarts(agents, 2))
    _, status, _ = await agents.ask("a", "status")
    assert status["acting"] == "1.0"
    said = await agents.shown("a", "members")
    assert "restarts: " in " ".join(said.split()), said


async def restarts(agents, at_least):
    members = await agents.members("a")
    return members and all(one["health"]["restarts"] >= at_least for one in members.values())


async def test_a_server_left_by_a_dead_agent_does_not_count_as_upgraded(agents):
    url = "http://127.0.0.1:{}/"
    ports = await form(agents, "a", "b")
    agents.signal("b", signal.SIGKILL)
    agents.start(
        "b",
        run=serve(ports["b"]),
        install_command=installs(agents, "b"),
        health_url=url.format(ports["b"]),
        version_url=url.format(ports["b"]),
        health_interval_s="0.2",
    )
    await agents.formed("a", "b")
    code, _, said = await agents.ask("a", "upgrade", "start", "2.0", "--wait")
    assert code == ExitCode.OK, said
    assert await serves(ports["b"], "2.0")


async def test_the_running_version_counts(agents):
    """The program is not the agent's, so it was not restarted."""
    old = await asyncio.create_subprocess_exec(
        sys.executable, SERVER, port := str(free_port()), "1.0", "none", "0"
    )
    try:
        version = f"http://127.0.0.1:{port}/"
        agents.start("a", version_url=version, health_interval_s="0.1")
        await eventually(lambda: serves(port, "1.0"))
        await agents.formed("a")
        agents.install("a", "2.0")

        async def named():
            found = await blocker(agents, "a", "program_unhealthy")
            return any(
                "the program runs 1.0, but 2.0 is installed" in one["evidence"] for one in found
            )

        await eventually(named)
        assert (await agents.members("a"))["a"]["operating"] == "1.0"
    finally:
        old.kill()
        await old.wait()


def installers(agents):
    """Return the installers that run now."""
    mark = str(agents.directory / "installer")
    found = []
    for process in all_processes(["cmdline", "status"]):
        line = process.info["cmdline"] or []
        if len(line) == 2 and line[1] == mark and process.info["status"] != psutil.STATUS_ZOMBIE:
            found.append(process.pid)
    return found


async def test_an_installer_left_by_a_dead_agent_is_ended_first(agents):
    installer = agents.directory / "installer"
    begun = agents.directory / "begun"
    installer.write_text(f"echo begun >> {begun}; while [ ! -e {agents.directory}/go ]; do :; done")
    hides = f"sh -c 'timeout 600 sh {installer}; echo 2.0 > {agents.directory}/a.version'"
    agents.start("a", install_command=hides, on_stop="stay")
    await agents.formed("a")
    await agents.ask("a", "upgrade", "start", "2.0")
    (first,) = await eventually(lambda: _soon(installers(agents)))
    agents.signal("a", signal.SIGKILL)
    agents.start("a", install_command=hides)

    async def another():
        return [pid for pid in installers(agents) if pid != first]

    (second,) = await eventually(another)
    assert installers(agents) == [second]
    assert begun.read_text().split() == ["begun", "begun"]
    (agents.directory / "go").touch()
    await eventually(lambda: _operates_at(agents, "2.0"))


async def _soon(found):
    return found


async def _operates_at(agents, version):
    members = await agents.members("a")
    return members and members["a"]["operating"] == version


async def test_a_callback_has_run_once_its_command_has_ended(agents):
    pid = agents.directory / "pid"
    command = f"sh -c 'sleep 600 & echo $! > {pid}'"
    agents.start("a", on_acting_command=command)
    await agents.formed("a")
    psutil.Process(int(pid.read_text())).kill()


async def test_a_failed_callback_is_a_blocker(agents):
    agents.start("a", on_acting_command="sh -c 'echo no such host; exit 7'")
    (found,) = await eventually(lambda: blocker(agents, "a", "callback_failed"))
    assert 'failed with status 7 and printed "no such host' in found["evidence"]
    _, status, _ = await agents.ask("a", "status")
    assert status["settled"] is False
    assert "Traceback" not in (agents.directory / "a.log").read_text()


async def test_a_repeated_signal_counts_once(agents):
    await agents.form("a")
    agents.signal("a", signal.SIGTERM)
    agents.signal("a", signal.SIGTERM)
    assert agents.running["a"].wait(timeout=120) == ExitCode.OK
    assert "stopped immediately" not in (agents.directory / "a.log").read_text()


@pytest.mark.parametrize(
    ("printed", "then"),
    [
        ("", ""),
        ("", "abort"),
        ("", "restart"),
        ("version 2.0, build 7", ""),
        ("2.0rc1", ""),
        ("0.9", "abort"),
    ],
)
async def test_a_rollback_brings_back_what_was_there_whatever_it_shows(agents, printed, then):
    """The release of the second node is no 2.0, by a mistake of the one who built it."""
    ports = await form(agents, "a", "b")
    version = agents.directory / "b.version"
    command = f'case $1 in 2.0) echo "{printed}" ;; *) echo $1 ;; esac >{version}'
    install = shlex.join(["sh", "-c", command, "install", "{version}"])
    start_b = partial(agents.start, "b", run=serve(ports["b"]), install_command=install)
    agents.signal("b", signal.SIGTERM)
    start_b()
    await agents.formed("a", "b")
    start = ("upgrade", "start", "2.0", "--soak", "0s", *PAUSES, "--wait")
    code, answer, _ = await agents.ask("a", *start)
    assert code == ExitCode.NOT_SETTLED
    assert "step_failed" in {one["code"] for one in answer["blockers"]}
    if then == "abort":
        await agents.ask("a", "upgrade", "abort", "--wait")
    elif then == "restart":  # only the agent can bring the earlier version back
        agents.signal("b", signal.SIGKILL)
        start_b()
    code, _, said = await agents.ask("a", "upgrade", "abort", "--rollback", "--wait")
    is_back = (printed, then) == (
        "",
        "abort",
    )  # that install step has failed, so the abort undid it
    assert code == (ExitCode.REFUSED if is_back else ExitCode.OK), said
    assert [(agents.directory / f"{name}.version").read_text().strip() for name in "ab"] == [
        "1.0",
        "1.0",
    ]
    for port in ports.values():
        await eventually(lambda asked=port: serves(asked, "1.0"))
    _, status, _ = await agents.ask("a", "status")
    assert status["acting"] == "1.0"
