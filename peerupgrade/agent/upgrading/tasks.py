"""Runs tasks, such as a restart or a configured command, on one node after the other.

Theory of operation: a task runs like a node's upgrade, in place of the restart step. Its command
may reboot the machine, which ends the agent. So the agent first notes the current boot, and the
next agent compares that with its own. The usual commands for a reboot only request it, and return
at once. If the node then returned to service, the next node would go down together with it. So the
node stays out of service until its machine goes down, in three cases: the task is declared to
reboot, its command visibly does, or the system says that it is shutting down.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

from peerupgrade.agent.commands.command_runs import STEP_PROGRAMS
from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.agent.steps import REPLACE, TurnSteps
from peerupgrade.agent.upgrading.reboots import (
    Reboots,
    current_start,
    has_rebooted,
    is_going_down,
    reboots,
)
from peerupgrade.base.reading import bounded
from peerupgrade.core.model.rollout_kinds import TurnKind
from peerupgrade.errors import ConfigError, TimeLimitError
from peerupgrade.runtime.program.calling import call_step
from peerupgrade.runtime.program.turn_callbacks import TurnContext

RESTART = "restart"
_PERHAPS_S = 60.0  # how long to wait for a reboot that a script may have asked for


def with_tasks(settings: AgentSettings, steps: TurnSteps, directory: Path) -> TurnSteps:
    """Extend the steps of a node's upgrade, so that they can also run tasks, such as a reboot.

    A task runs in place of the restart step. `directory` is the node's state directory, where the
    agent notes the current boot of the machine, to tell later whether it has rebooted.
    """
    drain, is_drained = steps.get("drain", (None, None))
    restart, is_restarted = steps.get(RESTART, (None, None))
    replace, is_replaced = steps.get(REPLACE, (restart, is_restarted))
    commands, begun = settings.task_commands, directory / "task"

    async def check_and_drain(context: TurnContext) -> str | None:
        _require_task(settings, context.task)
        return None if drain is None else await call_step(drain, context)

    async def run(context: TurnContext) -> str | None:
        kind = TurnKind.of(context.task)
        if kind.restarts_program:
            chosen = replace if kind.keeps_version else restart
            return None if chosen is None else await call_step(chosen, context)
        _require_task(settings, context.task)  # the settings or the turn may have changed
        begun.write_text(await current_start())
        return await _run_task(settings, context)

    async def is_done(context: TurnContext) -> bool | None:
        kind = TurnKind.of(context.task)
        if kind.restarts_program:
            chosen = is_replaced if kind.keeps_version else is_restarted
            return None if chosen is None else await call_step(chosen, context)
        return True if begun.exists() and await has_rebooted(bounded.file_text(begun)) else None

    extended = {**steps, "drain": (check_and_drain, is_drained)}
    extended.pop(REPLACE, None)
    if replace is not None or commands:
        extended[RESTART] = (run, is_done)
    return extended


def has_task(settings: AgentSettings, task: str) -> bool:
    """Return False if a turn names a task for which this node has no command."""
    return TurnKind.of(task) is not TurnKind.TASK or task in settings.task_commands


def _require_task(settings: AgentSettings, task: str) -> None:
    if not has_task(settings, task):
        raise ConfigError(
            f"this node has no task {task!r}", hint=f"give its command: task_commands.{task}"
        )


async def _run_task(settings: AgentSettings, context: TurnContext) -> str:
    """Run the configured command of a task that all nodes run in turn; return a status message.

    If the command reboots the machine, this never returns, and the next agent completes the step.
    """
    where, command = f"task_commands.{context.task}", settings.task_commands[context.task]
    limit_s = settings.step_timeout_s
    expected = Reboots.YES
    if context.task not in settings.reboot_tasks:
        expected = await asyncio.to_thread(reboots, command)
    variables = {"PEERUPGRADE_TASK": context.task, "PEERUPGRADE_VERSION": context.version}
    ran = await STEP_PROGRAMS.run(
        where, command, timeout_s=limit_s, variables=variables, leaves_program=True
    )
    if not await is_going_down():  # otherwise the shutdown may have killed the command
        ran.check(where)
        if expected is Reboots.NO:
            return ran.summary
        if expected is Reboots.PERHAPS:
            context.report_wait(f"{where} may have asked for a reboot")
            await asyncio.sleep(min(_PERHAPS_S, limit_s))
            if not await is_going_down():
                return ran.summary
    context.report_wait("the machine is about to reboot")
    await asyncio.sleep(limit_s)
    raise TimeLimitError(
        f"the machine has not rebooted {limit_s:g} s after {where}",
        hint="check what delays the shutdown, or raise step_timeout_s",
    )
