"""Runs the configured commands for the steps of a node upgrade."""

from __future__ import annotations

import logging
from functools import partial

from peerupgrade.agent.commands.command_runs import STEP_PROGRAMS, Ran
from peerupgrade.agent.config.command_line import check_placeholders, with_version
from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.agent.steps import STEPS, TurnSteps
from peerupgrade.agent.upgrading.tasks import has_task
from peerupgrade.runtime.program.turn_callbacks import IsStepDone, SharedCheck, TurnContext

log = logging.getLogger("peerupgrade")

_REPEATABLE = ("prepare", "verify")  # they change nothing that runs, so nobody is asked about them
# The name of a task comes from the store, so commands get only names that the settings have.
_UNKNOWN_TASK = "unknown"
_DONE = {0: True, 1: False}  # exit status of is_done_command -> whether the step was done


def step_commands(settings: AgentSettings) -> TurnSteps:
    """Build the steps of a node's upgrade for which the settings have a command.

    Returns:
        For each step's name, such as `install`, the function that runs its command, and the
        function (or None) that checks whether it was completed after an interruption.

    Raises:
        ConfigError: A command has a misspelled placeholder, which would otherwise be noticed only
            during an upgrade.
    """
    for setting in (*(f"{step}_command" for step in STEPS), "is_done_command"):
        command: str = getattr(settings, setting)
        if command:
            check_placeholders(setting, command, "version", others=True)
    return {
        step: (partial(_run_step, settings, f"{step}_command"), _is_done(settings, step))
        for step in STEPS
        if getattr(settings, f"{step}_command")
    }


async def _run_step(settings: AgentSettings, setting: str, context: TurnContext) -> str:
    ran = await _run(settings, setting, context)
    for line in ran.output.splitlines():
        log.info("%s: %s", setting, line)
    ran.check(setting)
    return ran.summary


def _is_done(settings: AgentSettings, step: str) -> IsStepDone | None:
    """Return the check of an interrupted step; None if the node's own rule applies."""
    if step in _REPEATABLE or (step == "install" and not settings.is_done_command):
        return None

    async def is_done(context: TurnContext) -> bool | None:
        if not settings.is_done_command:
            return None
        return _DONE.get((await _run(settings, "is_done_command", context)).status)

    return SharedCheck(is_done)


async def _run(settings: AgentSettings, setting: str, context: TurnContext) -> Ran:
    command: str = getattr(settings, setting)
    return await STEP_PROGRAMS.run(
        setting,
        with_version(setting, command, context.version),
        timeout_s=settings.step_timeout_s,
        variables={
            "PEERUPGRADE_STEP": context.step,
            "PEERUPGRADE_VERSION": context.version,
            "PEERUPGRADE_BEFORE": context.before,
            "PEERUPGRADE_TASK": context.task if has_task(settings, context.task) else _UNKNOWN_TASK,
        },
        leaves_program=setting == "restart_command",
    )
