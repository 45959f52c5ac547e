"""Tasks that all nodes run one after the other: a restart, or a command of the settings.

Theory of operation: a task takes the place of the restart step. Its command may end together with
the machine, as a reboot does. So the agent notes when the machine has started, and the next agent
finds out whether it has started again. The usual commands for a reboot only request it, and
return at once. After them, the node stays out of service until the machine goes down.
"""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

from peerupgrade import bounded
from peerupgrade.agent.command_runs import STEP_PROGRAMS
from peerupgrade.agent.settings import AgentSettings
from peerupgrade.agent.steps import REPLACE, TurnSteps
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.calling import call
from peerupgrade.runtime.program.turn_callbacks import TurnContext

RESTART = "restart"
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_REBOOT = re.compile(
    r"((\S*/)?(sudo|doas)( -\S+)* )?"
    r"((\S*/)?systemctl( -\S+)* (reboot|kexec)|((/usr)?/s?bin/)?(reboot|shutdown (-r|--reboot)))"
    r"( |$)"
)


def with_tasks(settings: AgentSettings, steps: TurnSteps, directory: Path) -> TurnSteps:
    """Let the steps of a node upgrade also run tasks.

    Args:
        settings: with the commands of the tasks.
        steps: of the agent.
        directory: state of the node.
    """
    drain, is_drained = steps.get("drain", (None, None))
    restart, is_restarted = steps.get(RESTART, (None, None))
    replace, is_replaced = steps.get(REPLACE, (restart, is_restarted))
    commands, begun = settings.task_commands, directory / "task"

    async def check_and_drain(context: TurnContext) -> str | None:
        if context.task and context.task != RESTART and context.task not in commands:
            raise ConfigError(
                f"this node has no task {context.task!r}",
                hint=f"give its command: task_commands.{context.task}",
            )
        return None if drain is None else await call(drain, context)

    async def run(context: TurnContext) -> str | None:
        if context.task in ("", RESTART):
            chosen = replace if context.task else restart
            return None if chosen is None else await call(chosen, context)
        begun.write_text(_boot_id())
        where = f"task_commands.{context.task}"
        variables = {"PEERUPGRADE_TASK": context.task, "PEERUPGRADE_VERSION": context.version}
        ran = await STEP_PROGRAMS.run(
            where,
            commands[context.task],
            timeout_s=settings.step_timeout_s,
            variables=variables,
            leaves_program=True,
        )
        ran.check(where)
        if _REBOOT.match(commands[context.task]):
            await asyncio.sleep(settings.step_timeout_s)
            raise ConfigError(
                f"the machine has not rebooted {settings.step_timeout_s:g} s after {where}",
                hint="check what delays the shutdown, or raise step_timeout_s",
            )
        return ran.summary

    async def is_done(context: TurnContext) -> bool | None:
        if context.task in ("", RESTART):
            chosen = is_replaced if context.task else is_restarted
            return None if chosen is None else await call(chosen, context)
        has_rebooted = begun.exists() and bounded.file_text(begun) != _boot_id()
        return True if has_rebooted else None

    found = {**steps, "drain": (check_and_drain, is_drained)}
    found.pop(REPLACE, None)
    if replace is not None or commands:
        found[RESTART] = (run, is_done)
    return found


def _boot_id() -> str:
    return _BOOT_ID.read_text() if _BOOT_ID.exists() else ""
