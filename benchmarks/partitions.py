"""Shared data on one and on three primaries of a Redis Cluster.

All servers share the processors of this machine, so the time of a run says little. What counts is
how much processor time the busiest server needs for the same work: on machines of their own, that
limits the throughput.
"""

from __future__ import annotations

import asyncio
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from redis.asyncio import Redis

import peerupgrade
from benchmarks.cluster import Place
from benchmarks.frame import Figures, Goal, Run, percentile
from benchmarks.migration import data_version, register_1, register_2
from peerupgrade.adapters.embedded.address import free_port
from peerupgrade.adapters.embedded.binary import find_server

ABOUT = "writes and conversion with 16 partitions, on one and on three primaries"
LASTS = "about 3 min"
TAKES = ("trials",)
GOALS = (
    Goal("writes_gain", at_least=2.4),
    Goal("conversion_gain", at_least=2.4),
    Goal("records_above_mean", at_most=0.15),
)
_PARTITIONS = 16
_DOCUMENTS = 200_000
_WRITERS = 64  # for each primary, because a busy server needs less time for each of them
_TRIALS = 3
_SLOTS = 16_384
_TEXT = "buy milk, and do not forget the bread " * 7


async def run(run: Run) -> Figures:
    count = max(2_000, round(_DOCUMENTS * run.scale))
    costs = defaultdict[str, list[float]](list)
    above = 0.0
    for _ in run.each(run.trials(_TRIALS), "one and three primaries"):
        for primaries in (1, 3):
            writing_s, converting_s, above = await _measured(primaries, count)
            costs[f"write_cpu_us_on_{primaries}"].append(writing_s / count * 1e6)
            costs[f"conversion_cpu_us_on_{primaries}"].append(converting_s / count * 1e6)
    figures = {name: percentile(found, 0.5) for name, found in costs.items()}
    return {
        "records": float(count),
        **figures,
        "writes_gain": figures["write_cpu_us_on_1"] / figures["write_cpu_us_on_3"],
        "conversion_gain": figures["conversion_cpu_us_on_1"] / figures["conversion_cpu_us_on_3"],
        "records_above_mean": above,
    }


async def _measured(primaries: int, count: int) -> tuple[float, float, float]:
    """Write and convert records.

    Returns:
        The seconds of processor time that the busiest server needed for each, and by how much the
        fullest one has more records than the mean.
    """
    async with _redis_cluster(primaries) as (at, servers):
        async with at.node("1.0", register_1) as node:
            before = await _cpu_s(servers)
            await _write(node, count, _WRITERS * primaries)
            writing_s = _busiest(before, await _cpu_s(servers))
        above = await _above_mean(servers)
        async with at.node("2.0", register_2, "full") as node:
            await node.wait_settled("2.0")
            before = await _cpu_s(servers)
            await data_version(node, "2.0")
            return writing_s, _busiest(before, await _cpu_s(servers)), above


async def _write(node: peerupgrade.Node, count: int, writers: int) -> None:
    notes = node.collection("notes")

    async def write(first: int) -> None:
        for number in range(first, count, writers):
            await notes.put(f"note:{number}", _TEXT)

    await asyncio.gather(*map(write, range(writers)))


# --- servers --------------------------------------------------------------------------------------


@asynccontextmanager
async def _redis_cluster(primaries: int) -> AsyncIterator[tuple[Place, list[Redis]]]:
    """Start primaries without replicas, with equal shares of the slots."""
    async with AsyncExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="peerupgrade-bench-")))
        ports = [(free_port(), free_port()) for _ in range(primaries)]  # for clients, for servers
        servers = [await stack.enter_async_context(_server(home, *pair)) for pair in ports]
        bounds = [_SLOTS * index // primaries for index in range(primaries + 1)]
        for index, server in enumerate(servers):
            slots = ("CLUSTER", "ADDSLOTSRANGE", bounds[index], bounds[index + 1] - 1)
            await server.execute_command(*slots)
            await server.execute_command("CLUSTER", "SET-CONFIG-EPOCH", index + 1)
        for pair in ports[1:]:
            await servers[0].execute_command("CLUSTER", "MEET", "127.0.0.1", *pair)
        for server in servers:
            while (await server.cluster("INFO"))["cluster_state"] != "ok":
                await asyncio.sleep(0.05)
        hosts = ",".join(f"127.0.0.1:{port}" for port, _ in ports)
        yield Place(f"redis+cluster://{hosts}", home, partitions=_PARTITIONS), servers


@asynccontextmanager
async def _server(home: Path, port: int, bus: int) -> AsyncIterator[Redis]:
    directory = home / str(port)
    directory.mkdir()
    config = ("--port", port, "--cluster-port", bus, "--bind", "127.0.0.1", "--save", "")
    process = await asyncio.create_subprocess_exec(
        *(find_server().path, *map(str, config), "--cluster-enabled", "yes", "--dir", directory),
        stdout=subprocess.DEVNULL,
    )
    client = Redis(port=port)
    try:
        while not await _answers(client):
            await asyncio.sleep(0.02)
        yield client
    finally:
        await client.aclose()
        process.kill()
        await process.wait()


async def _answers(client: Redis) -> bool:
    try:
        return bool(await client.ping())
    except ConnectionError:
        return False


async def _cpu_s(servers: Sequence[Redis]) -> list[float]:
    """Return the processor time that each server has used."""
    found = [await server.info("cpu") for server in servers]
    return [one["used_cpu_user"] + one["used_cpu_sys"] for one in found]


def _busiest(before: Sequence[float], after: Sequence[float]) -> float:
    return max(new - old for old, new in zip(before, after, strict=True))


async def _above_mean(servers: Sequence[Redis]) -> float:
    """Return by how much the fullest server has more records than the mean, as a share of it."""
    sizes = []
    for server in servers:
        keys = [key async for key in server.scan_iter("*:data:*")]
        sizes.append(sum([await server.hlen(key) for key in keys]))
    return max(sizes) * len(sizes) / sum(sizes) - 1
