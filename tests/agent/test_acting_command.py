"""The command that tells a program the acting version."""

import pytest

from peerupgrade.agent.upgrading.acting_command import ActingCommand
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.turn_callbacks import TurnContext

pytestmark = pytest.mark.asyncio


async def test_a_step_that_waits_for_the_program_runs_after_the_command(tmp_path):
    """In a new pod, the program waits for the file that the command writes."""
    told = tmp_path / "version"
    command = ActingCommand(f"sh -c 'echo $PEERUPGRADE_ACTING >>{told}'", 60)
    verify = command.before(lambda _context: told.read_text(), lambda: "1.0")
    assert await verify(TurnContext("verify", "2.0", "1.0", 1)) == "1.0\n"
    assert await verify(TurnContext("verify", "2.0", "1.0", 2)) == "1.0\n", "once is enough"


async def test_the_command_has_the_time_limit_of_steps():
    with pytest.raises(ConfigError, match=r"0\.2 s"):
        await ActingCommand("sleep 30", 0.2)("2.0", "1.0")
