"""Cost of an idle cluster, for each node and for the store.

Up to twenty nodes each have their own process; more share a few. They gossip and serve HTTP, as
agents do. Five real agents are measured, too.

The master extends its lock on the store three times per ttl, and the script of the store sends the
heartbeat to all nodes. It also reads the check-ins. All other commands are attributed to the nodes,
which may send one in five seconds.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections import Counter
from collections.abc import Mapping
from functools import cache
from importlib import resources

from redis.asyncio import Redis

from benchmarks.agents import agents, cpu_share, memory_mib
from benchmarks.crowd import gathered
from benchmarks.frame import Figures, Goal, Run
from peerupgrade.loadtest.crowd import Crowd, form
from peerupgrade.loadtest.store import store_place

ABOUT = "idle cluster: CPU, memory, packets and bytes of a node, and commands to the store"
LASTS = "about 5 min"
TAKES = ("nodes", "processes", "store")
GOALS = (
    Goal("agent_cpu_share", at_most=0.005),
    Goal("agent_memory_mib", at_most=70.0),  # redis-py takes about 10
    Goal("store_commands_per_node_s_5", at_most=0.2),
    Goal("store_commands_per_node_s_200", at_most=0.2),
)
_NODES = (5, 20, 50, 100, 200)
_PROCESSES = 4
_SETTLE_S, _LENGTH_S = 8.0, 25.0
_AGENTS = 5
_TTL_S = 3.0
_OF_MASTER_PER_S = 3 / _TTL_S + 1 / 15  # extensions of the lock, and reads of the check-ins


async def run(run: Run) -> Figures:
    figures = run.figures
    length_s, settle_s = (max(2.0, one * run.scale) for one in (_LENGTH_S, _SETTLE_S))
    sizes = run.nodes(_NODES)
    for turn in run.each(len(sizes), "idle"):
        nodes = sizes[turn]
        async with (
            store_place(run.store) as place,
            gathered(place, nodes, run.processes(_PROCESSES), whole=True) as crowd,
            Redis.from_url(place.url) as client,
        ):
            await form(crowd, whole=True, lock_ttl_s=_TTL_S)
            await asyncio.sleep(settle_s)
            for name, value in (await _measured(crowd, client, length_s)).items():
                figures[f"{name}_{nodes}"] = value
    async with agents(_AGENTS) as pids:
        await asyncio.sleep(settle_s)
        figures["agent_cpu_share"] = await cpu_share(pids, length_s)
        figures["agent_memory_mib"] = memory_mib(pids)
    return figures


async def _measured(crowd: Crowd, client: Redis, length_s: float) -> Figures:
    before, asked, began_s = await _vitals(crowd), await commands(client), time.monotonic()
    await asyncio.sleep(length_s)
    after, asked_then = await _vitals(crowd), await commands(client)
    took_s = time.monotonic() - began_s
    per_node_s = took_s * len(crowd.names)
    of_clients = sum((asked_then - asked).values()) / took_s
    return {
        "cpu_share_per_node": (after["cpu_s"] - before["cpu_s"]) / per_node_s,
        "memory_per_node_mib": after["memory_mib"] / len(crowd.names),
        "packets_per_node_s": (after["packets"] - before["packets"]) / per_node_s,
        "bytes_per_node_s": (after["bytes"] - before["bytes"]) / per_node_s,
        "store_commands_s": of_clients,
        # The interval may contain one more or less of each.
        "store_commands_per_node_s": max(0.0, of_clients - _OF_MASTER_PER_S - 2 / took_s)
        / len(crowd.names),
    }


async def _vitals(crowd: Crowd) -> Mapping[str, float]:
    """Sum up the resource usage of all processes."""
    total: Counter[str] = Counter()
    for one in await crowd.ask("vitals"):
        total.update(one)
    return total


async def commands(client: Redis) -> Counter[str]:
    """Count the commands that clients have sent to the store, by name.

    Commands that scripts call are left out, because nodes do not send them.
    """
    found, of_scripts = await client.info("commandstats"), _called_by_scripts()
    asked = {name.removeprefix("cmdstat_"): int(one["calls"]) for name, one in found.items()}
    return Counter({name: n for name, n in asked.items() if name not in of_scripts})


@cache
def _called_by_scripts() -> frozenset[str]:
    scripts = (resources.files("peerupgrade.adapters.redis") / "lua").iterdir()
    texts = "".join(script.read_text("utf-8") for script in scripts)
    return frozenset(name.lower() for name in re.findall(r"redis\.p?call[(, ]+'(\w+)'", texts))
