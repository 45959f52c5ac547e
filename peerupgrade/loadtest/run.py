"""Runs a load test: forms a cluster on the store, and switches it to one version after another."""

from __future__ import annotations

import asyncio
import os
import statistics
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import TypeAlias

from peerupgrade.errors import UnavailableError
from peerupgrade.loadtest.crowd import ALONE_MAX, Crowd, form, gathered
from peerupgrade.loadtest.raises import STAGES, bare_raise, one_raise, start_bare
from peerupgrade.loadtest.results import Times, exceeded
from peerupgrade.loadtest.store import StoreFacts, is_in_memory, store_place

# A callback that gets a description of the current step, and the completed share of the test.
Progress: TypeAlias = Callable[[str, float], None]

_LOCK_TTL_S = 30.0  # with hundreds of nodes in its process, a master renews its lock late
_FORMING = 0.5  # the share of the progress bar that stands for forming the cluster
# A node has one connection for requests and broadcasts, and a second once it stands for election.
_CONNECTIONS_PER_NODE = 2


@dataclass(frozen=True, slots=True)
class LoadTestResult:
    """The measurements of a load test. Each list has one value per switch of version.

    Attributes:
        nodes, processes: The number of nodes, and of the processes that ran them.
        formed_s: The time until all nodes had joined the new cluster and were serving.
        raise_ms: The time from the last node's upgrade until the last node had switched.
        limit_ms: The same time for minimal nodes that switch without any safety checks.
        stages_ms: The median time of each stage of a switch, by the name of the stage.
        busy_share: How busy the CPUs of this machine were with the nodes, from 0 to 1.
        store_busy_share: How busy one CPU was with the store, from 0 to 1.
        round_trip_ms: The time of a PING to the store before the test.
        connections_per_node: The most connections that a node opens to the store.
        nodes_max: The number of nodes for which the store has enough connections and memory, or 0
            if no limit is known.
        confirmed_ms: The time from the last node's upgrade until every node had confirmed its
            switch.
        state_in_memory: Whether the nodes saved their state in memory instead of on a disk.
        median_ms, p99_ms: The median and the 99th percentile of `raise_ms`.
        unmeasured: The stages that ended before the previous one, so that their time is given as 0.
        exceeded: A sentence for each of the caller's limits that was exceeded.
        store_outage_ms: For how long the store was unreachable or unverified in each upgrade.
        cause: Why the test ended early, if it did.
    """

    nodes: int
    processes: int
    formed_s: float
    raise_ms: Sequence[float]
    limit_ms: Sequence[float]
    stages_ms: Mapping[str, float]
    busy_share: float
    store_busy_share: float
    round_trip_ms: float
    connections_per_node: int
    nodes_max: int
    confirmed_ms: Sequence[float] = ()
    state_in_memory: bool = False
    median_ms: float = 0.0
    p99_ms: float = 0.0
    unmeasured: Sequence[str] = ()
    exceeded: Sequence[str] = ()
    store_outage_ms: Sequence[float] = ()
    is_store_anonymous: bool = False
    cause: str = ""

    def judged(self, max_median_ms: float | None, max_p99_ms: float | None) -> LoadTestResult:
        """Return the result with its overall figures, compared with the limits that are given."""
        times = Times.of(self.raise_ms)
        unmeasured = [name for name, took_ms in self.stages_ms.items() if not took_ms]
        return replace(
            self,
            median_ms=times.median_ms,
            p99_ms=times.p99_ms,
            unmeasured=unmeasured,
            exceeded=exceeded(times, max_median_ms, max_p99_ms),
        )


async def run_load_test(
    size: tuple[str, int, int, int],
    so_far: list[LoadTestResult],
    progress: Progress,
    cleanup: AsyncExitStack,
) -> None:
    """Measure how fast real nodes switch versions.

    Args:
        size: The URL of the store, or "" for a new server on this machine, and the numbers of
            nodes, of versions, and of the processes that share the nodes.
        so_far: A list that holds the result up to the latest switch, in case the test ends early.
        progress: The callback for each step.
        cleanup: The stack that ends the workers and deletes the keys. The caller closes it after
            showing the result.

    Raises:
        UnavailableError, ConfigError: The store cannot be used.
        RuntimeError: The nodes did not form a cluster or switch in time.
    """
    store, nodes, versions, processes = size
    raises: list[Mapping[str, float]] = []
    limits_ms: list[float] = []
    place = await cleanup.enter_async_context(store_place(store, on_disk=nodes <= ALONE_MAX))
    before, round_trip_s = await place.facts(), await place.round_trip_s()
    wait_s = await place.no_master_s(_LOCK_TTL_S)
    if wait_s:
        progress(f"waiting {wait_s:.0f} s, because the store has just started", 0.0)
        await asyncio.sleep(wait_s)
    progress(f"starting {nodes} nodes", 0.0)
    crowd = await cleanup.enter_async_context(gathered(place, nodes, processes))
    began_s = time.monotonic()
    await form(crowd, lock_ttl_s=_LOCK_TTL_S)
    facts = partial(
        LoadTestResult,
        nodes=nodes,
        processes=len(crowd.workers),
        formed_s=time.monotonic() - began_s,
        round_trip_ms=round_trip_s * 1000,
        connections_per_node=_CONNECTIONS_PER_NODE,
        nodes_max=_nodes_max(before, await place.facts(), nodes),
        state_in_memory=is_in_memory(place.home),
        is_store_anonymous=await crowd.workers[0].ask("is_store_anonymous"),
    )
    await start_bare(crowd)
    for number in range(versions):
        share = _FORMING + (1 - _FORMING) * number / versions
        progress(f"switching to version {number + 1} of {versions}", share)
        raises.append(await one_raise(crowd, f"1.{number + 1}"))
        limits_ms.append(await _bare_raise(crowd) * 1000)
        so_far[:] = [_with_raises(facts, raises, limits_ms)]


async def _bare_raise(crowd: Crowd) -> float:
    """Switch the bare nodes. They cannot reconnect, so an outage of the store needs new ones."""
    with suppress(UnavailableError):
        return await bare_raise(crowd)
    async with crowd.limit("reached the store"):
        while True:
            await asyncio.sleep(1.0)
            await crowd.ask("check")
            with suppress(UnavailableError):
                await start_bare(crowd)
                return await bare_raise(crowd)


def _with_raises(
    facts: Callable[..., LoadTestResult],
    raises: Sequence[Mapping[str, float]],
    limits_ms: Sequence[float],
) -> LoadTestResult:
    medians = {name: statistics.median(one.get(name, 0) for one in raises) for name in raises[0]}
    stages_ms = {stage.name: medians[f"stage_{stage.name}"] * 1000 for stage in STAGES}
    took_s = sum(stages_ms.values()) / 1000
    return facts(
        raise_ms=[measured["raise"] * 1000 for measured in raises],
        limit_ms=list(limits_ms),
        store_outage_ms=[measured.get("outage", 0) * 1000 for measured in raises],
        stages_ms=stages_ms,
        busy_share=min(1.0, medians["cpu"] / took_s / (os.cpu_count() or 1)),
        store_busy_share=min(1.0, medians["store_cpu"] / took_s),
        confirmed_ms=[measured["confirmed"] * 1000 for measured in raises],
    )


def _nodes_max(before: StoreFacts | None, formed: StoreFacts | None, nodes: int) -> int:
    """Estimate how many nodes fit into the store's connections and memory; 0 if unknown."""
    if before is None or formed is None:
        return 0
    limits = []
    if before.connections_max:
        free = before.connections_max - before.connections
        limits.append(free // _CONNECTIONS_PER_NODE)
    memory_bytes = formed.memory_bytes - before.memory_bytes
    if formed.memory_max_bytes:
        if memory_bytes <= 0 or formed.evicted > before.evicted:
            return 0  # the store has freed other memory, so the nodes' share is unknown
        limits.append((formed.memory_max_bytes - before.memory_bytes) * nodes // memory_bytes)
    return max(0, min(limits)) if limits else 0
