"""No message quotes the arguments or variables of a command, whatever their names are."""

import asyncio
import os
import subprocess

import psutil
import pytest

from peerupgrade.agent.commands import descendants
from peerupgrade.agent.commands.command_runs import STEP_PROGRAMS, ask_program
from peerupgrade.agent.commands.missing_programs import missing_programs
from peerupgrade.agent.config.settings import DECLARED, AgentSettings
from peerupgrade.agent.program.program_run import ProgramStarter
from peerupgrade.base.reading.sources import checked
from peerupgrade.base.wording import secrecy
from peerupgrade.errors import ConfigError, PeerUpgradeError

SECRET = "a8Fh27dKq0Lz9Xc4"
COMMANDS = [name for name, declared in DECLARED.items() if declared.is_command]


def given(setting, command):
    return {setting: {"one": command} if setting.endswith("s") else command}


@pytest.mark.parametrize("setting", COMMANDS)
@pytest.mark.parametrize(
    "command",
    [
        f"./absent {SECRET}",
        f"DB={SECRET} true",
        f"timeout 5 DB={SECRET} true",
        f"'true {SECRET}'",
        f"sh 'DB={SECRET} true'",
    ],
)
def test_a_command_that_cannot_run_is_named_by_its_setting(setting, command):
    (error,) = missing_programs(AgentSettings(**given(setting, command)), (), "1.0")
    assert str(error).startswith(setting)
    assert SECRET not in str(error)


@pytest.mark.parametrize("setting", COMMANDS)
@pytest.mark.parametrize(
    "command", [f"app {SECRET} | tee", f"app >{SECRET}", f"app '{SECRET}", ["app", SECRET]]
)
def test_an_invalid_command_is_named_by_its_setting(setting, command):
    (value,) = given(setting, command).values()
    with pytest.raises(ConfigError, match=setting) as raised:
        AgentSettings(**{setting: checked(DECLARED[setting], value, setting)})
    assert SECRET not in str(raised.value)


@pytest.mark.parametrize("script", ["exit 1", "sleep 60", "echo 1.0 >&2"])
@pytest.mark.asyncio
async def test_a_query_that_fails_is_named_by_its_setting(script):
    command = f"sh -c '{script}' {SECRET}"
    with pytest.raises(PeerUpgradeError, match=r"^version_command ") as raised:
        await ask_program("version_command", command, timeout_s=1, answer="the version")
    assert SECRET not in str(raised.value)


@pytest.mark.asyncio
async def test_a_step_that_hangs_is_named_by_its_setting():
    command = f"sh -c 'sleep 60' {SECRET}"
    with pytest.raises(PeerUpgradeError, match=r"^drain_command did not finish"):
        await STEP_PROGRAMS.run("drain_command", command, timeout_s=0.1, variables={})


def test_the_program_is_named_by_its_release(tmp_path):
    starter = ProgramStarter(AgentSettings(run=f"app {SECRET}"), tmp_path)
    assert starter.where("2.0") == "the program of release 2.0"
    with pytest.raises(ConfigError, match="run has an unknown placeholder") as raised:
        ProgramStarter(AgentSettings(run=f"app {{{SECRET}}}"), tmp_path)
    assert SECRET not in str(raised.value)


def test_a_process_that_cannot_be_ended_is_named_without_its_arguments():
    process = psutil.Process()
    assert descendants._names([process]) == f"{os.getpid()} ({process.name()})"


@pytest.mark.asyncio
async def test_the_variables_that_a_shell_repeats_after_a_crash_are_masked(monkeypatch):
    monkeypatch.setattr(secrecy, "_configured", set())
    script = f"DB={SECRET} sh -c 'kill -KILL $$'; exit 1"
    ran = await asyncio.to_thread(subprocess.run, ["bash", "-c", script], capture_output=True)
    assert SECRET.encode() in ran.stderr
    command = f'bash -c "{script}"'
    secrecy.keep_secret(*AgentSettings(health_command=command).probe_secrets())
    with pytest.raises(PeerUpgradeError, match="Killed") as raised:
        await ask_program("health_command", command, timeout_s=60)
    assert SECRET not in str(raised.value)


def test_so_are_their_values_if_the_program_prints_them(monkeypatch):
    monkeypatch.setattr(secrecy, "_configured", set())
    variables = f"STRIPE='{SECRET}' ROOT=/opt/myapp BIND=127.0.0.1:8000 WORKERS=4"
    secrecy.keep_secret(*AgentSettings(run=f'sh -c "{variables} exec app"').probe_secrets())
    said = f"{SECRET} is invalid; 4 workers in /opt/myapp listen at 127.0.0.1:8000"
    assert secrecy.masked(said) == said.replace(SECRET, secrecy.MASK)
