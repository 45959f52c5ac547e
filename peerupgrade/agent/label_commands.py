"""Labels whose values are printed by commands, for the order of a rollout."""

from __future__ import annotations

from typing import TYPE_CHECKING

from peerupgrade.agent.programs import ask_program
from peerupgrade.runtime.program.calling import call

if TYPE_CHECKING:
    from peerupgrade.agent.node import AgentNode
    from peerupgrade.agent.settings import AgentSettings
    from peerupgrade.runtime.program.turn_callbacks import RunStep, TurnContext


async def read_labels(settings: AgentSettings) -> dict[str, str]:
    """Return the labels that the commands print now.

    Raises:
        ConfigError: a command failed, or printed nothing.
    """
    found = {}
    for name, command in settings.label_commands.items():
        setting, timeout_s = f"label_commands.{name}", settings.step_timeout_s
        value = await ask_program(setting, command, timeout_s=timeout_s, answer="the value")
        found[name] = " ".join(value.split())
    return found


def with_labels(node: AgentNode, prepare: RunStep | None) -> RunStep:
    """Extend the prepare step: first the node gets the labels that its commands print.

    The master takes no node down before all have prepared, so it knows the labels by then.
    """

    async def run(context: TurnContext) -> str | None:
        await node.update_labels()
        return None if prepare is None else await call(prepare, context)

    return run
