"""Checks whether a server is suitable for the cluster record."""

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
    """Information that a server gives about itself.

    Attributes:
        appendfsync: empty if the server does not allow CONFIG.
        needs_replicas: `min-replicas-to-write` is set.
        connections_max: `maxclients`; 0 if the server does not report it.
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
    """A configuration that loses data (`error`) or can lose data (`warning`)."""

    level: Literal["error", "warning"]
    text: str
    hint: str


async def preflight(line: Line) -> ServerFacts:
    """Ask a server for its facts; call it within `redis_errors`."""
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
        found: dict[str, str] = await line.ask("CONFIG", "GET", "appendfsync")
    except ReplyError:  # managed servers often forbid CONFIG
        return ""
    return found.get("appendfsync", "")


def silent_losses(facts: ServerFacts) -> list[ServerProblem]:
    """List how the server loses shared data without an error; masters log this at their start."""
    found: list[ServerProblem] = []
    if facts.needs_replicas and facts.version < _COUNTS_REPLICAS:
        found.append(
            ServerProblem(
                "warning",
                "the server ignores min-replicas-to-write in scripts, so a failover can lose"
                " shared data",
                "use 6.2.7 or newer",
            )
        )
    if facts.maxmemory_bytes > 0 and facts.maxmemory_policy != "noeviction":
        found.append(
            ServerProblem(
                "error",
                f"the server evicts keys when its memory is full ({facts.maxmemory_policy})",
                "set maxmemory-policy noeviction",
            )
        )
    return found


def problems(facts: ServerFacts) -> list[ServerProblem]:
    """List what makes a server unsuitable, or less safe, for the cluster record."""
    found: list[ServerProblem] = []
    if facts.version < OLDEST_VERSION:
        version = ".".join(map(str, facts.version))
        found.append(
            ServerProblem("error", f"the server is {facts.product} {version}", "use 6.2 or newer")
        )
    if facts.role == "replica":
        found.append(
            ServerProblem(
                "error",
                "the server is a replica and accepts no writes",
                "give the URL of the primary, or of its Sentinels",
            )
        )
    found += silent_losses(facts)
    if not facts.appendonly:
        found.append(
            ServerProblem(
                "warning",
                "the server does not log writes, so a crash loses the latest ones",
                "set appendonly yes and appendfsync always",
            )
        )
    elif facts.appendfsync not in ("always", ""):
        found.append(
            ServerProblem(
                "warning",
                f"a machine crash loses the latest writes (appendfsync {facts.appendfsync})",
                "set appendfsync always",
            )
        )
    if facts.connected_replicas > 0 and not facts.needs_replicas:
        found.append(
            ServerProblem(
                "warning",
                "the server still accepts writes when it is cut off from its replicas",
                "set min-replicas-to-write 1 and a small min-replicas-max-lag",
            )
        )
    return found
