"""Runs `before_command` and `migration_command` when the acting version rises.

Both are hooks: the master runs them once for the whole cluster, before or after the rise.

Theory of operation: an embedded node registers hooks for certain versions. An agent cannot know
which releases need one, so its commands are hooks of every version that the cluster rises to. A
command has no checkpoint: the next master runs it from its beginning. It has no time limit either,
because a conversion may take days.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from peerupgrade.agent.commands.command_runs import STEP_PROGRAMS
from peerupgrade.agent.config.command_line import check_placeholders, command_label
from peerupgrade.core.model.hooks import REVERSIBLE, HookPhase
from peerupgrade.errors import UnavailableError
from peerupgrade.runtime.program.hook_callbacks import StepContext

ROLLBACK_IS_SAFE = "peerupgrade: rollback is safe"
_PAUSE_S = (1.0, 15.0)  # after a failure
_NOTE_CHARS_MAX = 200


class HookCommand:
    """Runs `before_command` or `migration_command`, pausing longer after each failure.

    Both are hooks: they run once for the whole cluster, before or after the acting version rises.

    Raises:
        ConfigError: The command has a misspelled placeholder.
    """

    def __init__(self, phase: HookPhase, command: str) -> None:
        self._setting = phase.command
        self._command = command
        self._pause_s = 0.0
        check_placeholders(command_label(self._setting, command), command, "version", others=True)

    async def __call__(self, context: StepContext, previous: str) -> None:
        """Run the command for the rise of the acting version from `previous` to `context.version`.

        Raises:
            ProgramError: The command has failed.
            RefusedError: This node should no longer run the hook, so the command was killed.
        """

        async def show(output: str) -> None:
            line = output.rpartition("\n")[2][-_NOTE_CHARS_MAX:]
            with suppress(UnavailableError):
                await context.save({"note": line} if line else None)

        shortest_s, longest_s = _PAUSE_S
        await asyncio.sleep(self._pause_s)
        self._pause_s = min(longest_s, max(shortest_s, self._pause_s * 2))
        ran = await STEP_PROGRAMS.run(
            self._setting,
            self._command.replace("{version}", context.version),
            timeout_s=None,
            variables={"PEERUPGRADE_VERSION": context.version, "PEERUPGRADE_PREVIOUS": previous},
            show=show,
        )
        ran.check(self._setting)
        self._pause_s = 0.0
        is_reversible = ROLLBACK_IS_SAFE in map(str.strip, ran.output.splitlines())
        await context.save(REVERSIBLE if is_reversible else None)
