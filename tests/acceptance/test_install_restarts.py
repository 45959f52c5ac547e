"""Install steps that end their own process run once; those that others cut short run again."""

import asyncio
import os
import signal
import socket
import sys
from contextlib import suppress

import psutil
import pytest

from peerupgrade.errors import ExitCode
from tests.support.process import popen
from tests.support.waiting import eventually, until

pytestmark = pytest.mark.asyncio
trial = pytest.mark.trial

BEGIN = "echo $PEERUPGRADE_VERSION >>runs; echo $PEERUPGRADE_VERSION >a.version\n"
WORKS = "until test -e go-on; do touch busy; sleep 0.05; done; touch complete"
# Like its namesake, it returns only once the service is back.
SUPERVISORCTL = "sleep 0.3; touch busy; sleep 600; true"
SERVER = """
import socket
listening = socket.socket(fileno=3)
listening.setblocking(True)
while True:
    listening.accept()[0].close()
"""
EMBEDDED = """
import asyncio, os, signal, subprocess, sys
from pathlib import Path
import peerupgrade

node = peerupgrade.Node(peerupgrade.Settings(
    name="a", store=sys.argv[1], installed=Path("a.version").read_text(), quarantine_s=0,
    lock_ttl_s=1.5, gossip="",
))

@node.on_turn("install")
async def install(context):
    with open("runs", "a") as runs:
        print(context.version, file=runs)
    Path("a.version").write_text(context.version)
    {ending}
    await asyncio.sleep(600)

def end(_):
    signal.alarm(1)  # which nobody takes for the callback's doing

async def main():
    await node.start()
    await node.serve()
    await node.wait_ended()

asyncio.run(main())
"""


class Host:
    """One node, and a service manager that starts it again whenever it has ended."""

    def __init__(self, agents):
        self.agents, self.home = agents, agents.directory
        (self.home / "supervisorctl").write_text(SUPERVISORCTL)
        (self.home / "a.version").write_text("1.0")

    async def start_agent(self, script, **settings):
        (self.home / "install.sh").write_text(BEGIN + script)
        given = {"install_command": "sh install.sh", "on_stop": "stay", **settings}
        await self._start(lambda: self.agents.start("a", cwd=self.home, **given))

    async def start_embedded(self, ending):
        (self.home / "node.py").write_text(EMBEDDED.format(ending=ending))
        words = [sys.executable, "node.py", self.agents.settings["STORE"]]

        def start():
            self.agents.running["a"] = popen(words, cwd=self.home)

        await self._start(start)

    async def _start(self, start):
        self._restart = start
        start()
        await self.succeeds("why")

    async def succeeds(self, line):
        async def attempt():
            if self.agents.running["a"].poll() is not None:
                self._restart()
            return (await self.agents.ask("a", *line.split()))[0] == ExitCode.OK

        await eventually(attempt)

    async def signal_when_busy(self, number, *, to_all=False):
        await until((self.home / "busy").exists)
        agent = self.agents.running["a"]
        others = psutil.Process(agent.pid).children(recursive=True) if to_all else []
        for process in (*others, agent):
            with suppress(ProcessLookupError):
                os.kill(process.pid, number)
        await asyncio.to_thread(agent.wait, 120)
        (self.home / "busy").unlink()

    async def runs_until(self, version):
        """Wait until the rollout has brought the node to a version; return the installations."""

        async def has_ended():
            await self.succeeds("members")
            code, shown, _ = await self.agents.ask("a", "upgrade", "status")
            member = (await self.agents.members("a")).get("a")
            assert code != ExitCode.OK or "paused" not in shown.values(), shown
            return member and member["operating"] == member["installed"] == version

        await eventually(has_ended, 60)
        return (self.home / "runs").read_text().split()


@pytest.fixture
def host(agents):
    return Host(agents)


RESTARTS = {"restart_command": "true", "verify_command": "true"}


@pytest.mark.parametrize(
    ("script", "settings"),
    [
        ("kill $PPID; sleep 600", {}),
        ("kill -INT $PPID; sleep 0.3; true", {"is_done_command": "false"}),
        pytest.param("kill $PPID", RESTARTS, marks=trial),
        pytest.param("kill $PPID; sleep 600", {"is_done_command": "sh -c 'exit 2'"}, marks=trial),
        pytest.param("kill $PPID; sleep 600", {"run": "sleep 600"}, marks=trial),
        pytest.param("kill -USR2 $PPID; sleep 5; true", RESTARTS, marks=trial),
    ],
)
async def test_a_step_that_signals_its_agent_runs_once(host, script, settings):
    await host.start_agent(script, **settings)
    await host.succeeds("upgrade start 2.0")
    assert await host.runs_until("2.0") == ["2.0"]


@pytest.mark.parametrize("to_all", [True, pytest.param(False, marks=trial)])
async def test_a_step_that_asks_the_service_manager_for_a_restart_runs_once(host, to_all):
    await host.start_agent("sh supervisorctl restart agent; true")
    await host.succeeds("upgrade start 2.0")
    await host.signal_when_busy(signal.SIGTERM, to_all=to_all)
    assert await host.runs_until("2.0") == ["2.0"]


@trial
async def test_a_rollback_whose_step_restarts_the_agent_runs_once(host):
    await host.start_agent("kill $PPID; sleep 600", lowest_supported="1.0")
    await host.succeeds("upgrade start 2.0")
    await host.runs_until("2.0")
    await host.succeeds("upgrade status --wait")
    code, _, said = await host.agents.ask("a", "rollback", "1.0", "--soak", "0s", "--yes")
    assert code == ExitCode.OK, said
    assert await host.runs_until("1.0") == ["2.0", "1.0"]


@trial
async def test_a_step_that_kills_its_agent_needs_no_operator(host):
    await host.start_agent("kill -9 $PPID; sleep 600")
    await host.succeeds("upgrade start 2.0")
    assert await host.runs_until("2.0") == ["2.0", "2.0"]


@trial
async def test_a_step_that_the_last_release_began_runs_once(host, last_release):
    host.agents.releases["a"] = last_release
    await host.start_agent("kill $PPID; sleep 600")
    del host.agents.releases["a"]
    await host.succeeds("upgrade start 2.0")
    assert await host.runs_until("2.0") == ["2.0"]


@trial
@pytest.mark.parametrize("script", ["kill $PPID; sleep 600", "kill -USR2 $PPID; sleep 5; true"])
async def test_a_step_runs_once_beside_a_program_that_keeps_serving(host, script):
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    (host.home / "server.py").write_text(SERVER)
    await host.start_agent(script, run=f"{sys.executable} server.py", run_listen=address)
    await host.succeeds("upgrade start 2.0")
    assert await host.runs_until("2.0") == ["2.0"]


@trial
async def test_a_restart_that_looks_like_an_operators_stop_needs_no_operator(host):
    await host.start_agent(WORKS, stop_timeout_s="0.5")
    await host.succeeds("upgrade start 2.0")
    for _ in range(2):
        await host.succeeds("members")
        await host.signal_when_busy(signal.SIGTERM)
    assert await host.runs_until("2.0") == ["2.0", "2.0"]


@pytest.mark.parametrize(
    ("number", "to_all"),
    [
        (signal.SIGTERM, False),
        pytest.param(signal.SIGTERM, True, marks=trial),
        pytest.param(signal.SIGKILL, True, marks=trial),
    ],
)
async def test_a_step_that_others_cut_short_runs_again(host, number, to_all):
    await host.start_agent(WORKS, stop_timeout_s="0.5")
    await host.succeeds("upgrade start 2.0")
    await host.signal_when_busy(number, to_all=to_all)
    (host.home / "go-on").touch()
    assert await host.runs_until("2.0") == ["2.0", "2.0"]
    assert (host.home / "complete").exists()


@pytest.mark.parametrize(
    "ending",
    [
        "os.execl(sys.executable, sys.executable, *sys.argv)",
        pytest.param("sys.exit()", marks=trial),
        pytest.param("os._exit(0)", marks=trial),
        pytest.param("os.kill(os.getpid(), signal.SIGTERM)", marks=trial),
        pytest.param("signal.raise_signal(signal.SIGINT)", marks=trial),
        pytest.param("asyncio.create_task(node.stop()).add_done_callback(end)", marks=trial),
    ],
)
async def test_a_callback_that_ends_its_process_runs_once(host, ending):
    await host.start_embedded(ending)
    await host.succeeds("upgrade start 2.0")
    assert await host.runs_until("2.0") == ["2.0"]


@trial
async def test_a_callback_whose_installer_restarts_the_service_runs_once(host):
    await host.start_embedded("subprocess.run('sh supervisorctl restart app; true', shell=True)")
    await host.succeeds("upgrade start 2.0")
    await host.signal_when_busy(signal.SIGTERM, to_all=True)
    assert await host.runs_until("2.0") == ["2.0"]


@trial
@pytest.mark.parametrize("handler", ["sys.exit()", "os._exit(0)"])
async def test_a_signal_handler_that_ends_the_process_is_not_the_callbacks_doing(host, handler):
    await host.start_embedded(
        f"signal.signal(15, lambda *_: {handler}); Path('busy').touch()\n"
        "    while not Path('go-on').exists(): __import__('time').sleep(0.05)\n"
        "    sys.exit()"
    )
    await host.succeeds("upgrade start 2.0")
    await host.signal_when_busy(signal.SIGTERM)
    (host.home / "go-on").touch()
    assert await host.runs_until("2.0") == ["2.0", "2.0"]
