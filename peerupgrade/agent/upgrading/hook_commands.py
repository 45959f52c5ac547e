"""Runs `before_command` and `migration_command` when the acting version rises.

Both are hooks: the master runs them once for the whole cluster, before or after the rise.

Theory of operation: an embedded node registers hooks for certain versions. An agent cannot know
which releases need one, so its commands are hooks of every version that the cluster rises to. A
command has no checkpoint: the next master runs it from its beginning. It has no time limit either,
because a conversion may take days.

A migration allows a rollback only if every attempt has said so. An attempt that converts the data
and is killed says nothing, and the next one finds nothing to convert. So the permission is taken
out of the store before each attempt starts, and only that attempt can put it back.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from peerupgrade.agent.commands.command_runs import STEP_PROGRAMS, Ran
from peerupgrade.agent.config.command_line import check_placeholders, with_version
from peerupgrade.base.backoff import Backoff
from peerupgrade.core.model.hooks import NO_CHECKPOINT, REVERSIBLE, HookPhase
from peerupgrade.errors import UnavailableError
from peerupgrade.runtime.program.hook_callbacks import HookRecorder, StepContext

ROLLBACK_IS_SAFE = "peerupgrade: rollback is safe"
_RETRY = Backoff(1.0, 15.0)
_NOTE_CHARS_MAX = 200


class HookCommand:
    """Runs `before_command` or `migration_command`, pausing longer after each failure.

    A misspelled placeholder raises `ConfigError`.
    """

    def __init__(self, phase: HookPhase, command: str) -> None:
        self._setting = phase.command
        self._command = command
        self._pause_s = 0.0
        self._version = ""  # of the last attempt
        check_placeholders(self._setting, command, "version", others=True)

    async def __call__(self, progress: HookRecorder, previous: str) -> None:
        """Run the command for the rise of the acting version from `previous` to that of the hook.

        Raises:
            ProgramError: The command has failed.
            RefusedError: This node should no longer run the hook, so the command was killed.
            UnavailableError: The store has not recorded the start or the end of this attempt.
        """
        context, was_reversible = StepContext(progress), progress.state.checkpoint == REVERSIBLE

        async def show(output: str) -> None:
            line = output.rpartition("\n")[2][-_NOTE_CHARS_MAX:]
            with suppress(UnavailableError):
                await context.save({"note": line} if line else None)

        if context.version != self._version:
            self._version, self._pause_s = context.version, 0.0
        await asyncio.sleep(self._pause_s)
        self._pause_s = _RETRY.after(self._pause_s)
        await progress.save(checkpoint=NO_CHECKPOINT)
        ran = await STEP_PROGRAMS.run(
            self._setting,
            with_version(self._setting, self._command, context.version),
            timeout_s=None,
            variables={"PEERUPGRADE_VERSION": context.version, "PEERUPGRADE_PREVIOUS": previous},
            show=show,
        )
        earlier, _, last_line = ran.output.rpartition("\n")
        # A command that a signal has killed did not get to its last line.
        says_safe = ran.status >= 0 and last_line.strip() == ROLLBACK_IS_SAFE
        if says_safe and was_reversible:
            await progress.save(checkpoint=REVERSIBLE)
        Ran(ran.status, earlier if says_safe else ran.output).check(self._setting)
        self._pause_s = 0.0
