"""The commands that a node runs in its turn of a rollout."""

import asyncio
import os
import signal
import sys

import pytest

from peerupgrade.agent.commands.command_runs import STEP_PROGRAMS
from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.agent.upgrading.step_commands import step_commands
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.turn_callbacks import TurnContext
from tests.support.system import is_alive

pytestmark = pytest.mark.asyncio

SHOWS = "sh -c 'echo $PEERUPGRADE_STEP $PEERUPGRADE_VERSION $PEERUPGRADE_BEFORE; echo fine >&2'"


def context(step):
    return TurnContext(step, "2.0", "1.0", 1)


async def test_a_command_gets_the_versions_and_its_output_is_kept():
    run, _ = step_commands(AgentSettings(drain_command=SHOWS))["drain"]
    assert await run(context("drain")) == "drain 2.0 1.0 fine"


async def test_the_version_can_be_an_argument():
    settings = AgentSettings(install_command="echo app-{version} {print}")
    run, _ = step_commands(settings)["install"]
    assert await run(context("install")) == "app-2.0 {print}"


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("install {versoin}", r"did you mean \{version\}"),
        ("install | tee log", "runs without a shell"),
        ("install 'app", "cannot be split"),
    ],
)
async def test_a_wrong_command_is_refused_at_the_start(command, message):
    with pytest.raises(ConfigError, match=message):
        step_commands(AgentSettings(install_command=command))


async def test_only_steps_with_a_command_have_one():
    assert step_commands(AgentSettings()) == {}
    assert list(step_commands(AgentSettings(undrain_command="true", install_command="true"))) == [
        "install",
        "undrain",
    ]


async def test_a_failed_command_reports_its_output():
    run, _ = step_commands(AgentSettings(install_command="sh -c 'echo no room; exit 3'"))["install"]
    with pytest.raises(
        ConfigError, match='install_command failed with status 3 and printed "no room'
    ):
        await run(context("install"))


async def test_a_command_has_a_time_limit_and_its_children_end_with_it():
    settings = AgentSettings(install_command="sh -c 'sleep 60 & sleep 60'", step_timeout_s=0.3)
    run, _ = step_commands(settings)["install"]
    with pytest.raises(ConfigError, match=r"did not finish within 0\.3 s"):
        await run(context("install"))


async def test_a_background_process_does_not_block_its_step(tmp_path):
    pid = tmp_path / "pid"
    command = f"sh -c 'sleep 600 & echo $! > {pid}'"
    ran = await asyncio.wait_for(
        STEP_PROGRAMS.run(
            "restart_command", command, timeout_s=60.0, variables={}, leaves_program=True
        ),
        30.0,
    )
    os.kill(int(pid.read_text()), signal.SIGKILL)
    assert ran.status == 0


@pytest.mark.parametrize(("status", "seen"), [(0, True), (1, False), (2, None)])
@pytest.mark.parametrize("step", ["install", "restart"])
async def test_a_command_may_look_whether_a_step_was_done(step, status, seen):
    command = f"sh -c 'test $PEERUPGRADE_STEP = {step} && exit {status}'"
    settings = AgentSettings(
        install_command="true", restart_command="true", is_done_command=command
    )
    _, look = step_commands(settings)[step]
    assert await look(context(step)) is seen


async def test_without_a_command_the_outcome_is_unknown():
    _, look = step_commands(AgentSettings(restart_command="true"))["restart"]
    assert await look(context("restart")) is None


@pytest.mark.skipif(sys.platform != "linux", reason="the kernel of Linux tells the child")
async def test_a_command_ends_with_the_process_that_runs_it(tmp_path):
    pid = tmp_path / "pid"
    code = (
        "import asyncio; from peerupgrade.agent.commands.command_runs import STEP_PROGRAMS;"
        f"asyncio.run(STEP_PROGRAMS.run('x', \"sh -c 'echo $$ > {pid}; exec sleep 600'\","
        " timeout_s=600, variables={}))"
    )
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", code)
    async with asyncio.timeout(120):
        while not pid.exists() or not pid.read_text():
            await asyncio.sleep(0.02)
        process.kill()
        await process.wait()
        while is_alive(int(pid.read_text())):
            await asyncio.sleep(0.02)


@pytest.mark.parametrize(
    ("command", "printed"),
    [
        ("printf <%s> {version} a-{version}", "<2 'x><a-2 'x>"),
        ("printf <%s> '{version}' \"{version}\"", "<2 'x><2 'x>"),
        (r"printf <%s> {version} \{version\}", "<2 'x><{version}>"),
    ],
)
async def test_a_version_stays_within_its_argument(command, printed):
    """No such version exists, but commands must not rely on that alone."""
    settings = AgentSettings(install_command=command.replace("<%s>", "'<%s>'"))
    run, _ = step_commands(settings)["install"]
    assert await run(TurnContext("install", "2 'x", "1.0", 1)) == printed


@pytest.mark.parametrize("version", ["2.0", "1!2.0+g1", "1:2.0~rc1-1"])
async def test_a_shell_gets_a_version_as_it_was_written(version):
    settings = AgentSettings(install_command="""sh -c 'echo {version} "{version}" a/{version}'""")
    run, _ = step_commands(settings)["install"]
    printed = await run(TurnContext("install", version, "1.0", 1))
    assert printed == f"{version} {version} a/{version}"


@pytest.mark.parametrize(("task", "given"), [("a b", "a b"), ("restart",) * 2, ("-x\0", "unknown")])
async def test_a_command_gets_only_tasks_that_the_settings_name(task, given):
    command = "printenv PEERUPGRADE_TASK"
    settings = AgentSettings(undrain_command=command, task_commands={"a b": "true"})
    run, _ = step_commands(settings)["undrain"]
    assert await run(TurnContext("undrain", "1.0", "1.0", 1, task=task)) == given
