"""Checks whether a Redis or Valkey server is configured safely enough to be a cluster's store."""

from __future__ import annotations

import re
from collections.abc import Awaitable
from dataclasses import dataclass
from math import inf
from typing import Literal

from peerupgrade.adapters.redis.connection import StoreConnection
from peerupgrade.adapters.redis.errors import ReplyError

OLDEST_VERSION = (6, 2)
# These have versions of their own, and their `redis_version` says little about what they offer.
_OTHER_PRODUCTS = ("valkey", "kvrocks", "dragonfly", "upstash")
_COUNTS_REPLICAS = (6, 2, 7)
_LAG_S = 2  # replicas report once a second, so a lag of 1 can refuse writes although all is well
_LAG_ERROR_S = 2  # the server counts the lag in whole seconds, and only once a second
_LAG, _TO_WRITE = "min-replicas-max-lag", "min-replicas-to-write"


@dataclass(frozen=True)
class ServerFacts:
    """The version, role and configuration that a Redis or Valkey server reports about itself.

    Hosted servers keep some of these facts to themselves, which are then empty, 0 or None.

    Attributes:
        appendfsync: The setting of that name; empty if the server does not allow CONFIG.
        needs_replicas: Whether `min-replicas-to-write` is in force; a lag of 0 turns it off.
        connections_max: The setting `maxclients`; 0 if the server does not report it.
        lag_s: The setting `min-replicas-max-lag` if it is in force, and otherwise 0; None if the
            server does not allow CONFIG.
        replicas_to_write: The setting `min-replicas-to-write` if it is in force and the server
            allows CONFIG, and otherwise 0.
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
    lag_s: int | None = 0
    replicas_to_write: int = 0


@dataclass(frozen=True)
class ServerProblem:
    """A flaw in a server's configuration that loses data (`error`) or can do so (`warning`)."""

    level: Literal["error", "warning"]
    text: str
    hint: str


async def preflight(connection: StoreConnection) -> ServerFacts:
    """Read a server's version, role and configuration, inside a `redis_errors` block."""
    about, config = connection.begin("INFO"), connection.begin("CONFIG", "GET", "appendfsync")
    lag = connection.begin("CONFIG", "GET", _LAG)
    to_write = connection.begin("CONFIG", "GET", _TO_WRITE)
    info = await read_info(about)
    needs_replicas, lag_text = "min_slaves_good_slaves" in info, await _setting(lag, _LAG)
    lag_s = int(lag_text) if lag_text.isdecimal() else None
    to_write_text = await _setting(to_write, _TO_WRITE)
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
        appendfsync=await _setting(config, "appendfsync"),
        uptime_s=int(info["uptime_in_seconds"]) if "uptime_in_seconds" in info else None,
        needs_replicas=needs_replicas,
        connections_max=int(info.get("maxclients", 0)),
        lag_s=lag_s if needs_replicas else 0,
        replicas_to_write=int(to_write_text) if needs_replicas and to_write_text.isdecimal() else 0,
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


async def _setting(reply: Awaitable[dict[str, str] | list[str]], name: str) -> str:
    try:
        config = await reply
    except ReplyError:  # managed servers often forbid CONFIG
        return ""
    return config.get(name, "") if isinstance(config, dict) else ""


def _replicas_for_majority(facts: ServerFacts) -> int:
    """Return how many replicas a primary needs to be with more than half of the servers."""
    return (facts.connected_replicas + 1) // 2


def _minority(facts: ServerFacts) -> list[ServerProblem]:
    """Warn if a primary accepts writes while it is cut off with a minority of the servers."""
    needed = _replicas_for_majority(facts)
    if not 0 < facts.replicas_to_write < needed:
        return []
    text = (
        f"the server still accepts writes when it is cut off together with"
        f" {facts.replicas_to_write} of its {facts.connected_replicas} replicas. The others can"
        " replace it, which loses those writes, and two masters can run the same job"
    )
    hint = f"set {_TO_WRITE} {needed} on the primary and its replicas"
    return [ServerProblem("warning", text, hint)]


def _lock_eviction(facts: ServerFacts) -> list[ServerProblem]:
    """Warn if a full server evicts keys that expire, because the master's lock is one of them."""
    if not (facts.maxmemory_bytes > 0 and facts.maxmemory_policy.startswith("volatile-")):
        return []
    text = (
        f"the server can evict the master's lock when its memory is full"
        f" ({facts.maxmemory_policy}). No data is lost, but master jobs and hooks are interrupted"
    )
    hint = "set maxmemory-policy noeviction, and keep caches on another server"
    return [ServerProblem("warning", text, hint)]


def _isolation(facts: ServerFacts, down_after_s: float) -> list[ServerProblem]:
    """Warn if a primary that is cut off can go on beside its successor (R21)."""
    needed = _replicas_for_majority(facts)
    hint = f"set {_TO_WRITE} {needed} and {_LAG} {_LAG_S} on the primary and its replicas"
    text = "the server still accepts writes when it is cut off from its replicas"
    if not facts.needs_replicas:
        text += f" (min-replicas-to-write or {_LAG} is 0)"
    elif facts.lag_s is None:
        text += f", for as long as its {_LAG} allows, which it hides (by default 10 s)"
        hint = f"allow this user CONFIG GET, or check by hand that {_LAG} is {_LAG_S}"
    elif facts.lag_s > _LAG_S:
        text += f", for up to {facts.lag_s + _LAG_ERROR_S} s ({_LAG} {facts.lag_s})"
    elif (silent_s := facts.lag_s + _LAG_ERROR_S) > down_after_s:
        text += f", for up to {silent_s} s ({_LAG} {facts.lag_s})"
        text += f", but the Sentinels replace it after {down_after_s:g} s"
        hint = f"set down-after-milliseconds to {silent_s}000 or more on each Sentinel"
    else:
        return []
    text += ". A failover then loses those writes, and two masters can run the same job"
    return [ServerProblem("warning", text, hint)]


def evicts_data(maxmemory_bytes: int, policy: str) -> bool:
    """True if a server with these settings can delete shared data when its memory is full."""
    # No key with data expires, so the `volatile-*` policies lose none; see `_lock_eviction`.
    return maxmemory_bytes > 0 and policy.partition("-")[0] not in ("", "noeviction", "volatile")


def silent_losses(facts: ServerFacts, down_after_s: float = inf) -> list[ServerProblem]:
    """List the settings by which a server can lose shared data without reporting an error.

    A node logs them as it connects to each server that takes part in electing the master.
    `down_after_s` is the silence after which Sentinels replace the server.
    """
    losses = _isolation(facts, down_after_s) if facts.connected_replicas else []
    if facts.needs_replicas and facts.version < _COUNTS_REPLICAS:
        losses.append(
            ServerProblem(
                "warning",
                "the server ignores min-replicas-to-write in scripts, so a failover can lose"
                " shared data",
                "use 6.2.7 or newer",
            )
        )
    if evicts_data(facts.maxmemory_bytes, facts.maxmemory_policy):
        losses.append(
            ServerProblem(
                "error",
                f"the server evicts keys when its memory is full ({facts.maxmemory_policy})",
                "set maxmemory-policy noeviction",
            )
        )
    return losses


def problems(facts: ServerFacts, down_after_s: float = inf) -> list[ServerProblem]:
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
    flaws += silent_losses(facts, down_after_s) + _minority(facts) + _lock_eviction(facts)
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
                f"set {'' if facts.appendonly else 'appendonly yes and '}appendfsync always",
            )
        )
    return flaws
