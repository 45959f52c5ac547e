"""Checks whether a Redis or Valkey server is configured safely enough to be a cluster's store."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Literal

from peerupgrade.adapters.redis.errors import ReplyError
from peerupgrade.adapters.redis.line import Line

OLDEST_VERSION = (6, 2)
_COUNTS_REPLICAS = (6, 2, 7)


@dataclass(frozen=True)
class ServerFacts:
    """The version, role and configuration that a Redis or Valkey server reports about itself.

    Attributes:
        appendfsync: The setting of that name; empty if the server does not allow CONFIG.
        needs_replicas: Whether `min-replicas-to-write` is set.
        connections_max: The setting `maxclients`; 0 if the server does not report it.
    """

    product: Literal["redis", "valkey"]
    version: tuple[int, ...]
    run_id: str
    role: Literal["primary", "replica"]
    connected_replicas: int
    maxmemory_bytes: int
    maxmemory_policy: str
    appendonly: bool
    appendfsync: str
    uptime_s: int
    needs_replicas: bool = False
    connections_max: int = 0


@dataclass(frozen=True)
class ServerProblem:
    """A flaw in a server's configuration that loses data (`error`) or can do so (`warning`)."""

    level: Literal["error", "warning"]
    text: str
    hint: str


async def preflight(line: Line) -> ServerFacts:
    """Read a server's version, role and configuration.

    Call this inside a `redis_errors` block, which turns Redis errors into errors for users.
    """
    text: str = await line.ask("INFO")
    info = dict(entry.split(":", 1) for entry in text.splitlines() if ":" in entry)
    valkey_version = info.get("valkey_version")
    version = valkey_version or info["redis_version"]
    return ServerFacts(
        product="valkey" if valkey_version else "redis",
        version=tuple(int(part) for part in re.findall(r"\d+", version.partition("-")[0])),
        run_id=info.get("run_id", ""),
        role="replica" if info.get("role") == "slave" else "primary",
        connected_replicas=int(info.get("connected_slaves", 0)),
        maxmemory_bytes=int(info.get("maxmemory", 0)),
        maxmemory_policy=info.get("maxmemory_policy", ""),
        appendonly=info.get("aof_enabled") == "1",
        appendfsync=await _appendfsync(line),
        uptime_s=int(info.get("uptime_in_seconds", 0)),
        needs_replicas="min_slaves_good_slaves" in info,
        connections_max=int(info.get("maxclients", 0)),
    )


async def _appendfsync(line: Line) -> str:
    try:
        config: dict[str, str] = await line.ask("CONFIG", "GET", "appendfsync")
    except ReplyError:  # managed servers often forbid CONFIG
        return ""
    return config.get("appendfsync", "")


def silent_losses(facts: ServerFacts) -> list[ServerProblem]:
    """List the settings by which a server can lose shared data without reporting an error.

    A node logs them as it connects to each server that takes part in electing the master.
    """
    losses: list[ServerProblem] = []
    if facts.needs_replicas and facts.version < _COUNTS_REPLICAS:
        losses.append(
            ServerProblem(
                "warning",
                "the server ignores min-replicas-to-write in scripts, so a failover can lose"
                " shared data",
                "use 6.2.7 or newer",
            )
        )
    if facts.maxmemory_bytes > 0 and facts.maxmemory_policy != "noeviction":
        losses.append(
            ServerProblem(
                "error",
                f"the server evicts keys when its memory is full ({facts.maxmemory_policy})",
                "set maxmemory-policy noeviction",
            )
        )
    return losses


def problems(facts: ServerFacts) -> list[ServerProblem]:
    """List everything that makes a server unsuitable, or less safe, as a cluster's store."""
    flaws: list[ServerProblem] = []
    if facts.version < OLDEST_VERSION:
        version = ".".join(map(str, facts.version))
        flaws.append(
            ServerProblem("error", f"the server is {facts.product} {version}", "use 6.2 or newer")
        )
    if facts.role == "replica":
        flaws.append(
            ServerProblem(
                "error",
                "the server is a replica and accepts no writes",
                "give the URL of the primary, or of its Sentinels",
            )
        )
    flaws += silent_losses(facts)
    if not facts.appendonly:
        flaws.append(
            ServerProblem(
                "warning",
                "the server does not log writes, so a crash loses the latest ones",
                "set appendonly yes and appendfsync always",
            )
        )
    elif facts.appendfsync not in ("always", ""):
        flaws.append(
            ServerProblem(
                "warning",
                f"a machine crash loses the latest writes (appendfsync {facts.appendfsync})",
                "set appendfsync always",
            )
        )
    if facts.connected_replicas > 0 and not facts.needs_replicas:
        flaws.append(
            ServerProblem(
                "warning",
                "the server still accepts writes when it is cut off from its replicas",
                "set min-replicas-to-write 1 and a small min-replicas-max-lag",
            )
        )
    return flaws
