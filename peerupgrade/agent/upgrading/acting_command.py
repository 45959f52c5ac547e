"""Runs `on_acting_command`, which tells the program about a new acting version."""

from __future__ import annotations

from collections.abc import Callable

from peerupgrade.agent.commands.command_runs import STEP_PROGRAMS
from peerupgrade.runtime.program.calling import call_step
from peerupgrade.runtime.program.turn_callbacks import RunStep, TurnContext


class ActingCommand:
    """A node's callback that runs `on_acting_command` at each switch, and fails if that does."""

    def __init__(self, command: str, timeout_s: float) -> None:
        self._command = command
        self._timeout_s = timeout_s
        self._has_run = False

    async def __call__(self, version: str, previous: str | None) -> None:
        """Run the command for a switch, or raise `ProgramError` or `TimeLimitError`."""
        ran = await STEP_PROGRAMS.run(
            "on_acting_command",
            self._command,
            timeout_s=self._timeout_s,
            variables={"PEERUPGRADE_ACTING": version, "PEERUPGRADE_PREVIOUS": previous or ""},
            leaves_program=True,
        )
        ran.check("on_acting_command")
        self._has_run = True

    def before(self, step: RunStep, acting: Callable[[], str | None]) -> RunStep:
        """Wrap an upgrade step, so that `on_acting_command` has run at least once before the step.

        That configured command tells the program the acting version. The step waits for the
        program, and the program may be waiting for something that the command writes. So the
        command is run first, unless this agent has already run it. `acting` returns the acting
        version, which cannot change during the step.
        """

        async def run(context: TurnContext) -> str | None:
            version = acting()
            if version is not None and not self._has_run:
                await self(version, None)
            return await call_step(step, context)

        return run
