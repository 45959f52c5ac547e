"""Programs that the agent runs, and what is left of them once they have ended."""

import asyncio
import errno
import io
import os
import signal
import sys
import tempfile
from asyncio.base_subprocess import BaseSubprocessTransport
from pathlib import Path

import psutil
import pytest

from peerupgrade.agent.commands import descendants as module
from peerupgrade.agent.commands.command_runs import StepPrograms, ask_program
from peerupgrade.agent.commands.descendants import Descendants
from peerupgrade.errors import ConfigError, TimeLimitError
from tests.support.system import all_processes, is_alive
from tests.support.waiting import until

linux = pytest.mark.skipif(sys.platform != "linux", reason="/proc shows what a program started")
HIDDEN = {
    "a child": "sleep 600 & echo $! > PID; wait",
    "its own group": "timeout 600 sleep 600 & echo $! > PID; wait",
    "its own session": "setsid -f sh -c 'echo $$ > PID; exec sleep 600'; sleep 600",
    "a lost parent": "(sleep 600 & echo $! > PID); sleep 600",
    "a clean environment": "env -i sleep 600 & echo $! > PID; wait",
}


async def pid_in(path):
    async with asyncio.timeout(120):
        while not path.exists() or not path.read_text().strip():
            await asyncio.sleep(0.01)
    return int(path.read_text())


@pytest.fixture(params=["control group", "without one"])
def cgroup(request, monkeypatch):
    if request.param == "without one":
        monkeypatch.setattr(module, "_own_cgroup", lambda: None)


@linux
@pytest.mark.asyncio
@pytest.mark.usefixtures("cgroup")
@pytest.mark.parametrize("script", HIDDEN.values(), ids=HIDDEN)
async def test_processes_of_a_step_end_with_it(script, tmp_path):
    programs, pid = StepPrograms(), tmp_path / "pid"
    (tmp_path / "install.sh").write_text(script.replace("PID", str(pid)))
    running = asyncio.create_task(
        programs.run("install", f"sh {tmp_path}/install.sh", timeout_s=1.0, variables={})
    )
    hidden = await pid_in(pid)
    assert is_alive(hidden)
    with pytest.raises(ConfigError, match=r"did not finish within 1 s: it was killed"):
        await running
    assert not is_alive(hidden)


@linux
@pytest.mark.asyncio
async def test_a_step_that_failed_leaves_nothing_either(tmp_path):
    pid = tmp_path / "pid"
    (tmp_path / "install.sh").write_text(f"setsid sleep 600 & echo $! > {pid}; exit 1")
    ran = await StepPrograms().run("x", f"sh {tmp_path}/install.sh", timeout_s=60, variables={})
    assert ran.status == 1
    assert not is_alive(int(pid.read_text()))


@linux
@pytest.mark.asyncio
async def test_a_step_has_not_ended_while_it_works_in_the_background(tmp_path):
    done = tmp_path / "done"
    (tmp_path / "install.sh").write_text(f"(sleep 0.5; touch {done}) & exit 0")
    ran = await StepPrograms().run("x", f"sh {tmp_path}/install.sh", timeout_s=60, variables={})
    assert ran.status == 0
    assert done.exists()


@linux
@pytest.mark.asyncio
@pytest.mark.parametrize(("redirected", "warns"), [("", True), (">/dev/null 2>&1", False)])
async def test_a_daemon_started_by_a_step_keeps_running(tmp_path, caplog, redirected, warns):
    pid = tmp_path / "pid"
    daemon = f"setsid -f sh -c 'echo $$ > {pid}; exec sleep 600' {redirected}"
    (tmp_path / "install.sh").write_text(f"{daemon}; while ! test -s {pid}; do sleep 0.01; done")
    await StepPrograms().run("x", f"sh {tmp_path}/install.sh", timeout_s=60, variables={})
    daemon = await pid_in(pid)
    assert is_alive(daemon)
    os.kill(daemon, signal.SIGKILL)
    assert (f"left process {daemon} running, whose output is discarded" in caplog.text) == warns


@linux
@pytest.mark.asyncio
async def test_a_program_whose_session_cannot_be_recorded_is_ended(tmp_path, monkeypatch):
    programs, sessions = StepPrograms(), []
    await programs.keep_in(tmp_path)

    def write(_path, session):
        if session:
            sessions.append(int(session))
            raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(Path, "write_text", write)
    with pytest.raises(ConfigError, match=rf"{tmp_path} cannot be written \(No space left"):
        await programs.run("x", "sleep 600", timeout_s=60, variables={}, leaves_program=True)
    assert not is_alive(sessions[0])


@pytest.mark.asyncio
async def test_the_end_of_a_killed_command_is_awaited(monkeypatch):
    """On a busy machine, the event loop learns of that end later than the process table does."""
    reported, report = [], BaseSubprocessTransport._process_exited

    def report_late(transport, status):
        loop = asyncio.get_running_loop()
        loop.call_later(0.3, lambda: (reported.append(status), report(transport, status)))

    monkeypatch.setattr(BaseSubprocessTransport, "_process_exited", report_late)
    with pytest.raises(TimeLimitError):
        await ask_program("x", "sleep 600", timeout_s=0.05)
    assert reported == [-signal.SIGKILL]


STARTS = """
import asyncio, sys
from pathlib import Path
from peerupgrade.agent.commands.command_runs import StepPrograms
async def main():
    programs = StepPrograms()
    await programs.keep_in(Path(sys.argv[1]))
    await programs.run("x", "sh " + sys.argv[2], timeout_s=None, variables={},
                       leaves_program=sys.argv[3] == "leaves")
asyncio.run(main())
"""


async def killed_while(tmp_path, script, kind):
    """A process that is killed while its step runs; gives what the step had started."""
    pid = tmp_path / "pid"
    (tmp_path / "step.sh").write_text(script.replace("PID", str(pid)))
    command = (sys.executable, "-c", STARTS, tmp_path / "running", tmp_path / "step.sh", kind)
    process = await asyncio.create_subprocess_exec(*command)
    started = await pid_in(pid)
    await asyncio.sleep(0.2)  # what it runs in is noted right after its start
    process.kill()
    await process.wait()
    return started


@linux
@pytest.mark.asyncio
async def test_the_next_agent_ends_leftover_processes(tmp_path):
    started = await killed_while(tmp_path, HIDDEN["its own session"], "ends")
    assert is_alive(started)
    await StepPrograms().keep_in(tmp_path / "running")
    assert not is_alive(started)
    assert list((tmp_path / "running").iterdir()) == []


@linux
@pytest.mark.asyncio
async def test_a_restarted_program_survives_its_script(tmp_path):
    script = "sh -c 'sleep 600 & wait' & echo $! > SCRIPT; " + HIDDEN["its own session"]
    script = script.replace("SCRIPT", str(tmp_path / "script"))
    daemon = await killed_while(tmp_path, script, "leaves")
    left = int((tmp_path / "script").read_text())
    assert is_alive(left)
    await StepPrograms().keep_in(tmp_path / "running")
    assert not is_alive(left)
    assert is_alive(daemon)
    os.kill(daemon, signal.SIGKILL)


@linux
@pytest.mark.asyncio
async def test_a_process_that_cannot_be_ended_is_named(monkeypatch):
    process = await asyncio.create_subprocess_exec(
        "sleep", "600", env={module.VARIABLE: "stays", "PATH": os.environ["PATH"]}
    )
    monkeypatch.setattr(module, "_KILL_S", 0.1)
    monkeypatch.setattr(psutil.Process, "kill", lambda _: None)
    words = rf"these processes cannot be ended: {process.pid} \(sleep\)"
    with pytest.raises(ConfigError, match=words):
        await Descendants("stays").end()
    process.terminate()
    await process.wait()


@pytest.mark.asyncio
async def test_a_question_is_answered_once_the_program_has_ended():
    """Whatever it has left running may keep its output open."""
    answer = ask_program("installed_command", "sh -c 'sleep 60 & echo 1.0'", timeout_s=30.0)
    assert await asyncio.wait_for(answer, 50.0) == "1.0"


@linux
@pytest.mark.parametrize("written", [None, 100])
@pytest.mark.asyncio
async def test_a_full_or_missing_temporary_directory_fails_no_program(monkeypatch, written):
    """`written`: bytes for which the disk still has room; None: the directory is gone."""

    class Full(io.FileIO):
        def write(self, _data):
            return written

    def file(**_options):
        if written is None:
            raise FileNotFoundError(errno.ENOENT, "No usable temporary directory found")
        return Full("/dev/full", "w+")

    monkeypatch.setattr(tempfile, "TemporaryFile", file)
    monkeypatch.delattr(os, "memfd_create", raising=False)  # as in the Python of conda-forge
    assert await ask_program("health_command", "echo good", timeout_s=20) == "good"
    ran = await StepPrograms().run("drain", "echo drained", timeout_s=20, variables={})
    assert (ran.status, ran.output) == (0, "drained")


REOPENS = [
    "echo failed >/dev/stderr",
    "echo failed >/dev/stdout",
    "echo failed | tee /dev/stderr >/dev/null",
    "exec >/dev/fd/2; echo failed",
]


@linux
@pytest.mark.asyncio
@pytest.mark.parametrize("script", REOPENS)
async def test_opening_the_output_again_erases_nothing(script):
    command = f"sh -c 'echo cause; {script}; echo end; exit 1'"
    ran = await StepPrograms().run("x", command, timeout_s=60, variables={})
    assert ran.output.split() == ["cause", "failed", "end"]


@linux
@pytest.mark.asyncio
async def test_a_query_that_opens_its_output_again_erases_nothing():
    assert await ask_program("x", "sh -c 'printf 1.; echo 0 >/dev/stdout'", timeout_s=60) == "1.0"


@pytest.mark.asyncio
async def test_a_step_may_print_more_than_is_kept():
    command = "sh -c 'yes | head -c 3000000; echo end'"
    ran = await StepPrograms().run("x", command, timeout_s=60, variables={})
    assert ran.output.endswith("y\nend")


# It prints far more than a pipe holds, once the agent is gone.
PRINTS_LATER = """
setsid -f sh -c 'echo $$ > PID; until test -e PID.go; do sleep 0.02; done
head -c 3000000 /dev/zero && echo again >/dev/stderr && echo $$ > PID.printed'
until test -s PID; do sleep 0.01; done
"""


@linux
@pytest.mark.asyncio
@pytest.mark.parametrize("rest", ["", "exec sleep 600"], ids=["it has ended", "it was killed"])
async def test_a_daemon_prints_after_the_agent_is_gone(tmp_path, rest):
    (tmp_path / "step.sh").write_text(PRINTS_LATER.replace("PID", str(tmp_path / "pid")) + rest)
    command = (sys.executable, "-c", STARTS, tmp_path / "running", tmp_path / "step.sh", "leaves")
    agent = await asyncio.create_subprocess_exec(*command)
    daemon = await pid_in(tmp_path / "pid")
    if rest:
        agent.kill()
    await agent.wait()
    (tmp_path / "pid.go").touch()
    assert await pid_in(tmp_path / "pid.printed") == daemon


@linux
@pytest.mark.asyncio
async def test_a_daemon_of_a_query_prints_later_and_nothing_outlasts_it(tmp_path, monkeypatch):
    def started():
        found = (one.info["environ"] or {} for one in all_processes(["environ"]))
        return any(variables.get("STARTED_BY") == str(tmp_path) for variables in found)

    monkeypatch.setenv("STARTED_BY", str(tmp_path))
    (tmp_path / "ask.sh").write_text(PRINTS_LATER.replace("PID", str(tmp_path / "pid")))
    await ask_program("x", f"sh {tmp_path}/ask.sh", timeout_s=60)
    await StepPrograms().run("x", "true", timeout_s=60, variables={})
    assert started()
    (tmp_path / "pid.go").touch()
    await pid_in(tmp_path / "pid.printed")
    await until(lambda: not started())
