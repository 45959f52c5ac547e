"""Tasks of an agent. No command is run: they would reboot the machine."""

from unittest.mock import AsyncMock, Mock

import pytest

from peerupgrade.agent.commands.command_runs import Ran
from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.agent.upgrading import reboots, tasks
from peerupgrade.errors import ConfigError

pytestmark = pytest.mark.asyncio

CONTEXT = Mock(task="work", version="1.0")


@pytest.fixture
def systemd(monkeypatch, tmp_path):
    """What systemd answers, by the query."""
    answers = {}

    async def ask(_setting, command, **_options):
        return answers.get(command, "")

    (tmp_path / "systemd/system").mkdir(parents=True)
    monkeypatch.setattr(reboots, "_SYSTEMD", tmp_path / "systemd")
    monkeypatch.setattr(reboots, "ask_program", ask)
    return answers


@pytest.fixture
def step_of(monkeypatch, tmp_path, systemd):
    monkeypatch.setattr(reboots, "_BOOT_ID", tmp_path / "boot_id")
    (tmp_path / "boot_id").write_text("first\n")

    def make(command, status=0, **given):
        ends = AsyncMock(return_value=Ran(status, "done"))
        monkeypatch.setattr(tasks, "STEP_PROGRAMS", Mock(run=ends))
        settings = AgentSettings(task_commands={"work": command}, step_timeout_s=0.01, **given)
        return tasks.with_tasks(settings, {}, tmp_path)["restart"]

    return make


async def stays_drained(run):
    with pytest.raises(ConfigError, match="has not rebooted"):
        await run(CONTEXT)


@pytest.mark.parametrize(
    "command",
    [
        "systemctl reboot",
        "sudo -n /sbin/reboot",
        "shutdown -r +1",
        "systemctl -i kexec",
        "shutdown now -r",
        "sudo -u root reboot",
        "systemctl soft-reboot",
        "sh -c 'patch && systemctl reboot'",
        "sudo bash -ec 'patch; sync;reboot'",
        "sh -c '(sleep 5; reboot) &'",
        "sh -c 'patch || exit 1; reboot'",
        "su -c 'init 6'",
        "systemd-run --on-active=5 systemctl reboot",
    ],
)
async def test_a_reboot_is_done_only_when_the_machine_has_started_again(step_of, command, tmp_path):
    run, is_done = step_of(command)
    await stays_drained(run)
    assert not await is_done(CONTEXT)
    (tmp_path / "boot_id").write_text("another")
    assert await is_done(CONTEXT)


@pytest.mark.parametrize("command", ["{}", "sh {}", "sudo -n {} --all"])
async def test_a_reboot_at_the_end_of_a_script_is_found(step_of, command, tmp_path):
    script = tmp_path / "patch"
    script.write_text("#!/bin/sh\n# It's urgent.\nupdate \\\n  --all\nsystemctl reboot # now\n")
    script.chmod(0o755)
    await stays_drained(step_of(command.format(script))[0])


@pytest.mark.parametrize(
    "command",
    [
        "systemctl restart app",
        "reboot-if-needed",
        "./reboot",
        "sh -c 'echo reboot >>log # reboot'",
        "sudo touch reboot",
        "shutdown -c",
    ],
)
async def test_any_other_command_is_done_when_it_ends(step_of, command):
    context = Mock(task="work", version="1.0")
    assert await step_of(command)[0](context) == "done"
    context.report_wait.assert_not_called()


@pytest.mark.parametrize(
    "script", ["if needed; then reboot; fi", "is-current || reboot", "needed || exit 0; reboot"]
)
async def test_a_reboot_that_may_not_come_is_awaited_for_a_while(step_of, script, systemd):
    run, _ = step_of(f"sh -c '{script}'")
    context = Mock(task="work", version="1.0")
    assert await run(context) == "done"
    context.report_wait.side_effect = lambda _text: systemd.update({reboots._STATE: "stopping"})
    with pytest.raises(ConfigError, match="has not rebooted"):
        await run(context)


async def test_a_task_can_declare_that_it_reboots(step_of):
    await stays_drained(step_of("patch-all", reboot_tasks=("work",))[0])
    with pytest.raises(ConfigError, match="failed with status 1"):
        await step_of("patch-all", status=1, reboot_tasks=("work",))[0](CONTEXT)
    with pytest.raises(ConfigError, match="'patch', which is not a task"):
        step_of("patch-all", reboot_tasks=("patch",))


@pytest.mark.parametrize("status", [0, -15])
@pytest.mark.parametrize("answer", [{reboots._STATE: "stopping"}, {reboots._PREPARING: "b true"}])
async def test_the_system_tells_of_any_other_reboot(step_of, systemd, answer, status):
    systemd |= answer
    await stays_drained(step_of("patch-all", status)[0])


async def test_a_scheduled_shutdown_keeps_the_node_drained(step_of, tmp_path):
    (tmp_path / "systemd/shutdown").mkdir()
    (tmp_path / "systemd/shutdown/scheduled").touch()
    await stays_drained(step_of("patch-all")[0])


async def test_a_soft_reboot_counts_although_the_kernel_goes_on(step_of, systemd):
    run, is_done = step_of("systemctl soft-reboot")
    systemd[reboots._USERSPACE] = "5"
    await stays_drained(run)
    systemd[reboots._USERSPACE] = ""
    assert not await is_done(CONTEXT), "systemd does not answer"
    systemd[reboots._USERSPACE] = "900"
    assert await is_done(CONTEXT)


async def test_a_stored_note_with_only_the_boot_id_is_understood(step_of, systemd, tmp_path):
    _, is_done = step_of("reboot")
    systemd[reboots._USERSPACE] = "5"
    (tmp_path / "task").write_text("first\n")
    assert not await is_done(CONTEXT)
    (tmp_path / "boot_id").write_text("another\n")
    assert await is_done(CONTEXT)


async def test_a_task_that_the_settings_lack_is_refused_also_after_the_drain(step_of):
    run, _ = step_of("true")
    with pytest.raises(ConfigError, match="this node has no task 'other'"):
        await run(Mock(task="other", version="1.0"))
