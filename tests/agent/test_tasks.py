"""Tasks of an agent. No command is run: they would reboot the machine."""

from unittest.mock import AsyncMock, Mock

import pytest

from peerupgrade.agent import tasks
from peerupgrade.agent.settings import AgentSettings
from peerupgrade.errors import ConfigError

pytestmark = pytest.mark.asyncio

CONTEXT = Mock(task="work", version="1.0")


@pytest.fixture
def step_of(monkeypatch, tmp_path):
    succeeds = AsyncMock(return_value=Mock(summary="done"))
    monkeypatch.setattr(tasks, "STEP_PROGRAMS", Mock(run=succeeds))
    monkeypatch.setattr(tasks, "_BOOT_ID", tmp_path / "boot_id")

    def make(command):
        settings = AgentSettings(task_commands={"work": command}, step_timeout_s=0.01)
        return tasks.with_tasks(settings, {}, tmp_path)["restart"]

    return make


@pytest.mark.parametrize(
    "command", ["systemctl reboot", "sudo -n /sbin/reboot", "shutdown -r +1", "systemctl -i kexec"]
)
async def test_a_reboot_is_done_only_when_the_machine_has_started_again(step_of, command, tmp_path):
    run, is_done = step_of(command)
    with pytest.raises(ConfigError, match="has not rebooted"):
        await run(CONTEXT)
    assert not await is_done(CONTEXT)
    (tmp_path / "boot_id").write_text("another")
    assert await is_done(CONTEXT)


@pytest.mark.parametrize("command", ["systemctl restart app", "reboot-if-needed", "./reboot"])
async def test_any_other_command_is_done_when_it_ends(step_of, command):
    run, _ = step_of(command)
    assert await run(CONTEXT) == "done"
