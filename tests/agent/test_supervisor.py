"""What becomes of a turn's steps if the program that the agent runs does not come up."""

import asyncio
import os
import signal
import subprocess
import sys

import psutil
import pytest

from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.agent.program.handover import RunningProgram
from peerupgrade.agent.program.supervisor import Supervisor
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages.inputs import ProgramState
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.turn_callbacks import TurnContext
from tests.support.system import is_alive
from tests.support.waiting import until

pytestmark = pytest.mark.asyncio

CONTEXT = TurnContext("verify", "2.0", "1.0", 1)
RUN = f"'{sys.executable}' -c 'import time; time.sleep(60)'"


class Away:
    """A node in its turn, as far as its program sees it."""

    operating = acting = None
    unconfirmed = is_drained = keeps_program = is_returning = tries_release = False
    state, installed = NodeState.AWAY, parse_version("2.0")

    def __init__(self):
        self.told = []

    def status(self):
        return self

    def on_change(self, callback):
        self.callback = callback

    def installed_changed(self, *versions):
        pass

    def program_changed(self, state, how=""):
        self.program = state
        self.callback()

    def log_event(self, event, detail, sentence):
        self.told.append(detail)


async def _never():
    await asyncio.Event().wait()


async def _reads():
    return "2.0", "0"


async def _hangs(_context):
    await _never()


def supervised(tmp_path, read, step_s):
    settings = AgentSettings(run=RUN, run_stop_s=5.0, step_timeout_s=step_s, healthy_after_s=0.0)
    program = Supervisor(settings, tmp_path / "acting", read)
    program.start(Away(), "")
    return program


@pytest.mark.parametrize("step", ["restart", "verify"])
async def test_a_program_that_never_comes_up_fails_the_step_in_time(tmp_path, step):
    program = supervised(tmp_path, _never, 0.2)
    run, _ = program.turn_steps({})[step]
    words = rf"{step} of the program did not finish within 0\.2 s: the setting step_timeout_s"
    with pytest.raises(ConfigError, match=words):
        await run(CONTEXT)
    assert program._in_turn is False  # it does not come up behind the cluster's back
    program.task.cancel()


async def test_a_verification_may_retry_until_its_time_out(tmp_path):
    program = supervised(tmp_path, _reads, 3.0)
    verify, _ = program.turn_steps({"verify": (_hangs, None)})["verify"]
    with pytest.raises(ConfigError, match=r"verify of the program did not finish within 3 s"):
        await verify(CONTEXT)
    again, _ = program.turn_steps({"verify": (lambda _context: "it answers", None)})["verify"]
    assert await again(CONTEXT) == "it answers"
    await program.stop()
    assert program._node.told[-1].startswith("stopped")


async def test_a_program_that_is_about_to_start_is_waited_for(tmp_path):
    """Otherwise the previous release would start after the install, and count as the new one."""
    versions, read = ["3.0"], asyncio.Event()

    async def slowly():
        found = versions[-1]
        await read.wait()
        return found, "0"

    settings = AgentSettings(run=RUN, step_timeout_s=5.0)
    program, node = Supervisor(settings, tmp_path / "acting", slowly), Away()
    node.state, node.operating = NodeState.OPERATING, "2.0"
    program.start(node, "")
    await asyncio.sleep(0)
    node.state, node.operating = NodeState.AWAY, None
    steps = program.turn_steps({"install": (lambda context: versions.append("2.0"), None)})
    installing = asyncio.create_task(steps["install"][0](CONTEXT))
    await asyncio.sleep(0.05)
    assert versions == ["3.0"]
    read.set()
    await installing
    await steps["restart"][0](CONTEXT)
    assert [said.partition(" ")[0] for said in node.told if " runs as " in said] == ["2.0"]
    await program.stop()


async def test_a_program_that_cannot_be_started_counts_as_one_that_has_exited(tmp_path):
    program = Supervisor(AgentSettings(run="/no/such/program"), tmp_path / "acting", _reads)
    program.start(Away(), "")
    restart, _ = program.turn_steps({})["restart"]
    with pytest.raises(ConfigError, match=r"does not start: .* cannot be run: No such file"):
        await restart(CONTEXT)
    assert program._node.program is ProgramState.EXITED
    await program.stop()


async def test_a_failed_start_names_the_file_and_leaves_no_descriptor_open(tmp_path):
    program = Supervisor(AgentSettings(run=RUN), tmp_path / "missing" / "acting", _reads)
    node = Away()
    node.acting = "1.0"
    program.start(node, "")
    before = psutil.Process().num_fds()
    restart, _ = program.turn_steps({})["restart"]
    with pytest.raises(ConfigError, match=r"missing/acting cannot be written \(No such file"):
        await restart(CONTEXT)
    await until(lambda: psutil.Process().num_fds() <= before)
    await program.stop()


async def test_a_program_that_ended_while_its_agent_was_replaced_is_noticed(tmp_path):
    """The earlier agent has asked for its exit status, so this one cannot."""
    ended = subprocess.Popen(["true"])
    ended.wait()
    source, _ = os.pipe()
    adopted = RunningProgram(ended.pid, ("2.0", "0"), source, 0.0)
    settings = AgentSettings(run=RUN)
    program = Supervisor(settings, tmp_path / "acting", _reads, adopted)
    node = Away()
    node.state = NodeState.STARTING
    program.start(node, "")
    await until(lambda: len(node.told) > 1)
    assert "exited with an unknown status; the next start is in" in node.told[1]
    await asyncio.sleep(0.7)  # it waits, because the node has not started yet
    assert len(node.told) == 2
    node.state, node.operating = NodeState.OPERATING, "2.0"
    node.callback()
    await until(lambda: len(node.told) > 2)
    assert "2.0 runs as process" in node.told[2]
    await program.stop()


async def test_a_program_that_cannot_be_stopped_keeps_its_version(tmp_path, monkeypatch):
    """It has become root, for example by sudo."""

    def refuse(_process, _signal):
        raise PermissionError

    versions = ["1.0"]

    async def read():
        return versions[-1], "0"

    program, node = Supervisor(AgentSettings(run=RUN), tmp_path / "acting", read), Away()
    node.state, node.operating = NodeState.OPERATING, "1.0"
    program.start(node, "")
    await until(lambda: node.told)
    versions.append("2.0")
    with monkeypatch.context() as patched:
        patched.setattr(asyncio.subprocess.Process, "send_signal", refuse)
        with pytest.raises(ConfigError, match=r"cannot be stopped, .*; end it as root: kill \d+"):
            await program.reload()
        assert await program.read_installed() == ("1.0", "0")
    await program.reload()
    await until(lambda: "2.0 runs as process" in node.told[-1])
    await program.stop()


async def test_the_next_agent_gets_a_usable_output_of_a_program_that_has_closed_its_own(tmp_path):
    run = """sh -c 'exec >/dev/null 2>&1; exec sleep 60'"""
    program = Supervisor(AgentSettings(run=run), tmp_path / "acting", _reads)
    node = Away()
    node.state, node.operating = NodeState.OPERATING, "2.0"
    program.start(node, "")
    await until(lambda: node.told)
    await program._run.output.tail()  # it has been read to its end
    source = program.hand_over(0.0).output_fd
    assert os.read(source, 1) == b""
    os.close(source)
    await program.stop()


async def started(tmp_path, settings, node):
    program = Supervisor(settings, tmp_path / "acting", _reads)
    node.state, node.operating = NodeState.OPERATING, "2.0"
    program.start(node, "")
    await until(lambda: node.told)
    return program


@pytest.mark.parametrize("change", ["nothing", "command", "lease"])
async def test_a_program_that_a_killed_agent_left_running_is_taken_over(tmp_path, change):
    settings, node = AgentSettings(run=RUN, run_stop_s=5.0), Away()
    killed = await started(tmp_path, settings, node)
    pid = killed._run.process.pid
    changed = AgentSettings(run=RUN.replace("60", "61")) if change == "command" else settings
    program, after = Supervisor(changed, tmp_path / "acting", _reads), Away()
    after.state = NodeState.STARTING
    await program.adopt(leased=change == "lease")
    program.start(after, "")
    await asyncio.sleep(0)
    if change == "lease":  # nobody knows when it has ended
        await until(lambda: after.told and "stopped" in after.told[-1])
    after.state, after.operating = NodeState.OPERATING, "2.0"
    after.callback()
    await until(lambda: after.told and "runs as process" in after.told[-1])
    assert (after.told == [f"2.0 runs as process {pid}"]) == (change == "nothing")
    await program.stop()
    assert not is_alive(pid)
    await killed.stop()  # it was not really killed, and may have started the program again


async def test_a_program_runs_beside_an_unconfirmed_node(tmp_path):
    program, node = Supervisor(AgentSettings(run=RUN), tmp_path / "acting", _reads), Away()
    node.state, node.acting = NodeState.STARTING, "1.0"
    program.start(node, "")
    assert (tmp_path / "acting").read_text() == "1.0\n", "before anything is confirmed"
    await asyncio.sleep(0.1)
    assert node.told == []
    node.unconfirmed = True
    node.callback()
    await until(lambda: node.told)
    node.state, node.unconfirmed = NodeState.REFUSED, False
    node.callback()
    await until(lambda: "stopped" in node.told[-1])
    await program.stop()


FINISHES = """
import signal, sys, time
def finish(number, _frame):
    print("finished on", signal.Signals(number).name, flush=True)
    sys.exit()
signal.signal(signal.SIGQUIT, finish)
print("ready", flush=True)
time.sleep(60)
"""


async def finishing(tmp_path, node, run="{}"):
    """A server that finishes its requests on SIGQUIT only."""
    (tmp_path / "server.py").write_text(FINISHES)
    run = run.format(f'"{sys.executable}" {tmp_path}/server.py')
    # Programs would ignore the signal if the tests do, as when a shell runs them in the background.
    before = signal.signal(signal.SIGQUIT, signal.SIG_DFL)
    try:
        program = await started(tmp_path, AgentSettings(run=run, run_stop_signal="SIGQUIT"), node)
        await until(lambda: program._run.output._tail == b"ready\n")
    finally:
        signal.signal(signal.SIGQUIT, before)
    return program


@pytest.mark.parametrize("run", ["{}", "sh -c '{}; exit'"], ids=["itself", "by a script"])
async def test_the_signal_that_stops_a_program_is_a_setting(tmp_path, run):
    program = await finishing(tmp_path, Away(), run)
    output = program._run.output
    await program.stop()
    assert await output.tail() == "ready\nfinished on SIGQUIT\n"


async def test_a_program_that_ends_while_it_is_drained_is_not_started_again(tmp_path):
    program = await finishing(tmp_path, node := Away())
    node.is_drained = True
    os.kill(program._run.process.pid, signal.SIGQUIT)
    await until(lambda: len(node.told) > 1)
    assert (node.told[1:], node.program) == (
        ["stopped: exited with status 0"],
        ProgramState.STOPPED,
    )
    await asyncio.sleep(0.7)  # longer than the pause after a crash
    assert len(node.told) == 2
    node.is_drained = False  # the upgrade was aborted
    node.callback()
    await until(lambda: len(node.told) > 2)
    assert "2.0 runs as process" in node.told[2]
    await program.stop()
