"""Checks whether a Redis or Valkey server is configured safely enough to be a cluster's store."""

from __future__ import annotations

import re
from collections.abc import Awaitable
from dataclasses import dataclass
from typing import Literal

from peerupgrade.adapters.redis.connection import StoreConnection
from peerupgrade.adapters.redis.errors import ReplyError

OLDEST_VERSION = (6, 2)
# These have versions of their own, and their `redis_version` says little about what they offer.
_OTHER_PRODUCTS = ("valkey", "kvrocks", "dragonfly", "upstash")
_COUNTS_REPLICAS = (6, 2, 7)


@dataclass(frozen=True)
class ServerFacts:
    """The version, role and configuration that a Redis or Valkey server reports about itself.

    Hosted servers keep some of these facts to themselves, which are then empty, 0 or None.

    Attributes:
        appendfsync: The setting of that name; empty if the server does not allow CONFIG.
        needs_replicas: Whether `min-replicas-to-write` is set.
        connections_max: The setting `maxclients`; 0 if the server does not report it.
    """

    product: str
    version: tuple[int, ...]
    run_id: str
    role: Literal["primary", "replica"]
    connected_replicas: int
    maxmemory_bytes: int
    maxmemory_policy: str
    appendonly: bool | None
    appendfsync: str
    uptime_s: int | None
    needs_replicas: bool = False
    connections_max: int = 0


@dataclass(frozen=True)
class ServerProblem:
    """A flaw in a server's configuration that loses data (`error`) or can do so (`warning`)."""

    level: Literal["error", "warning"]
    text: str
    hint: str


async def preflight(connection: StoreConnection) -> ServerFacts:
    """Read a server's version, role and configuration.

    Call this inside a `redis_errors` block, which turns Redis errors into errors for users.
    """
    about, config = connection.begin("INFO"), connection.begin("CONFIG", "GET", "appendfsync")
    info = await read_info(about)
    product = next((name for name in _OTHER_PRODUCTS if f"{name}_version" in info), "redis")
    version = info.get(f"{product}_version", "").removeprefix("df-")
    return ServerFacts(
        product=product,
        version=tuple(int(part) for part in re.findall(r"\d+", version.partition("-")[0])),
        run_id=info.get("run_id", ""),
        role="replica" if info.get("role") in ("slave", "replica") else "primary",
        connected_replicas=int(info.get("connected_slaves", 0)),
        maxmemory_bytes=int(info.get("maxmemory", 0)),
        maxmemory_policy=info.get("maxmemory_policy", ""),
        appendonly=info["aof_enabled"] == "1" if "aof_enabled" in info else None,
        appendfsync=await _appendfsync(config),
        uptime_s=int(info["uptime_in_seconds"]) if "uptime_in_seconds" in info else None,
        needs_replicas="min_slaves_good_slaves" in info,
        connections_max=int(info.get("maxclients", 0)),
    )


async def read_info(reply: Awaitable[str | bytes]) -> dict[str, str]:
    """Return the fields in the reply to INFO; there are none if the server lacks that command."""
    try:
        answer = await reply
    except ReplyError as error:
        if not error.lacks_command:
            raise
        return {}
    text = answer.decode(errors="replace") if isinstance(answer, bytes) else answer
    return dict(entry.split(":", 1) for entry in text.splitlines() if ":" in entry)


async def _appendfsync(reply: Awaitable[dict[str, str] | list[str]]) -> str:
    try:
        config = await reply
    except ReplyError:  # managed servers often forbid CONFIG
        return ""
    return config.get("appendfsync", "") if isinstance(config, dict) else ""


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
    # Of the cluster's keys, only the master's lock expires, and its loss just causes an election.
    spares_data = facts.maxmemory_policy.partition("-")[0] in ("", "noeviction", "volatile")
    if facts.maxmemory_bytes > 0 and not spares_data:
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
    if facts.product == "redis" and facts.version and facts.version < OLDEST_VERSION:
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
    if facts.appendonly is False:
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
