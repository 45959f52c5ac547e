"""Decides whether an agent stays a member when it is stopped, if `on_stop` does not say."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.settings import Settings


def with_stop_default(settings: Settings, own: AgentSettings, steps: Collection[str]) -> Settings:
    """Return the settings with `on_stop = "stay"` for an agent that looks after a program.

    If such a host left the cluster at a reboot, a rollout could drain the last one that serves. And
    a program that outlives its agent would still run its old release during a migration. `steps`
    names the agent's steps of a node upgrade.
    """
    probes = (own.health_url, own.health_address, own.health_command, own.checks)
    has_program = any((own.run, steps, *probes, own.version_url, own.version_command))
    if settings.on_stop is None and has_program and not settings.ephemeral:
        return replace(settings, on_stop="stay")
    return settings
