"""Asks `lowest_supported_command` about a release, which need not be installed yet."""

from __future__ import annotations

import logging

from peerupgrade.agent.agent_node import AgentNode
from peerupgrade.agent.config.command_line import with_version
from peerupgrade.agent.probes.health_probes import version_by
from peerupgrade.core.admission import decide_admission
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.refusals import version_message
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.calling import call_step
from peerupgrade.runtime.program.turn_callbacks import RunStep, TurnContext

log = logging.getLogger("peerupgrade")

_TIMEOUT_S = 10.0


async def lowest_supported_by(command: str, version: str) -> str:
    """Return the version that `lowest_supported_command` prints, or raise `ConfigError`."""
    return await version_by(
        "lowest_supported_command",
        with_version("lowest_supported_command", command, version),
        _TIMEOUT_S,
        variables={"PEERUPGRADE_VERSION": version},
    )


def with_support_check(command: str, prepare: RunStep | None, node: AgentNode) -> RunStep:
    """Wrap the prepare step of an upgrade, so that it fails for a release that could not join.

    A release cannot join if it no longer supports the cluster's acting version, or the oldest
    format that shared data may still have. No node should be taken out of service for such a
    release. `command` prints the oldest version that a release supports. It runs after `prepare`,
    because it may know the release only once that step has downloaded it.

    `prepare` is None if no such step is configured.
    """

    async def run(context: TurnContext) -> str | None:
        note = None if prepare is None else await call_step(prepare, context)
        try:
            text = await lowest_supported_by(command, context.version)
            version, lowest = node.scheme.parse_supported(context.version, text)
        except ConfigError as error:  # it may know only the installed release
            log.warning("it is unknown which versions %s supports: %s", context.version, error)
            return note
        record = node.known_record()
        rule = decide_admission(record, version, lowest, is_member=True).rule
        if rule in (Rule.LOWEST_ABOVE_ACTING, Rule.LOWEST_ABOVE_DATA):
            message, way = version_message(rule, record, f"a node with {version}", version, lowest)
            raise ConfigError(message, hint=way.words)
        return note

    return run
