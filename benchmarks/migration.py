"""Throughput of the data conversion, and its effect on the latency of an application.

Measured on separate servers:

- records per second at full pace, compared to a loop with redis-py that reads and writes records of
  the same size in pipelines of 500;
- records per second when they are converted back, compared to the way forward;
- time per record for different numbers of records;
- 99th percentile of the latency of an application, without and during an adaptive conversion.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import msgspec
from redis.asyncio import Redis

import peerupgrade
from benchmarks.cluster import Place, place
from benchmarks.frame import Figures, Goal, Run, percentile
from peerupgrade.core.messages.requests import ReleaseHold, SetHold
from peerupgrade.core.raising.downgrade import RequestDowngrade

ABOUT = "conversion: throughput compared to a loop, cost per record, effect on an application"
LASTS = "about 4 min"
TAKES = ()
GOALS = (
    Goal("throughput_ratio", at_least=0.5),
    Goal("back_ratio", at_least=0.5),
    Goal("cost_growth_ratio", at_most=1.5),
    Goal("paced_p99_ratio", at_most=2.0),
)
_DOCUMENTS = 1_000_000
_PACED_RECORDS = 20_000
_REST_S = 4.0
_PIPELINE = 500
_BATCH = 1_000
_COMMAND_PAUSE_S = 0.002
_TEXT = "buy milk, and do not forget the bread"


async def run(run: Run) -> Figures:
    most = max(1000, round(_DOCUMENTS * run.scale))
    sizes = sorted({max(500, most // 100), max(500, most // 10), most})
    figures, costs = run.figures, {}
    for size in sizes:
        run.begin(f"converting {size:,} records")
        async with place() as at:
            forward_s, back_s = await _converted_s(at, size, "full")
        costs[size] = forward_s / size
        figures[f"us_per_record_of_{size}"] = costs[size] * 1e6
    rate, growth = 1 / costs[most], costs[most] / costs[sizes[0]]
    figures |= {"records": float(most), "converted_per_s": rate, "cost_growth_ratio": growth}
    figures |= {"converted_back_per_s": most / back_s, "back_ratio": forward_s / back_s}
    run.begin("converting with a plain loop")
    async with place() as at:
        bare_rate = most / await _bare_s(at, most)
    figures |= {"bare_loop_per_s": bare_rate, "throughput_ratio": rate / bare_rate}
    run.begin("converting beside a program's own commands")
    rest_p99_s, paced_p99_s, paced_s = await _latencies(
        max(500, round(_PACED_RECORDS * min(1, run.scale)))
    )
    return {
        **figures,
        "rest_p99_ms": rest_p99_s * 1000,
        "paced_p99_ms": paced_p99_s * 1000,
        "paced_p99_ratio": paced_p99_s / rest_p99_s,
        "paced_conversion_s": paced_s,
    }


def register_1(node: peerupgrade.Node) -> None:
    node.collection("notes").format("1.0")


def register_2(node: peerupgrade.Node) -> None:
    register_1(node)
    node.collection("notes").format("2.0", upgrade=_upgrade, downgrade=_downgrade)


def _upgrade(text: str) -> dict[str, Any]:
    return {"text": text, "words": len(text.split())}


def _downgrade(note: dict[str, Any]) -> str:
    return str(note["text"])


async def _fill(at: Place, count: int) -> None:
    async with at.bare() as bare:
        await bare.config_set("appendonly", "no")
    async with at.node("1.0", register_1) as node:
        notes = node.collection("notes")
        for begin in range(0, count, _BATCH):
            batch = notes.batch()
            for number in range(begin, min(begin + _BATCH, count)):
                batch.put(f"note:{number}", _TEXT)
            await batch.commit()


@asynccontextmanager
async def _converting(at: Place, count: int, pace: str) -> AsyncIterator[peerupgrade.Node]:
    """Run a node of the new release, which starts to convert."""
    await _fill(at, count)
    async with at.node("2.0", register_2, pace) as node:
        await node.wait_settled("2.0")
        yield node


async def _converted_s(at: Place, count: int, pace: str) -> tuple[float, float]:
    """Measure the seconds until the data version has risen, and then those of converting back."""
    async with _converting(at, count, pace) as node:
        began_s = time.perf_counter()
        await data_version(node, "2.0")
        turned_s = time.perf_counter()
        back = RequestDowngrade(node.scheme.parse("1.0"), "bench", converts_back=True)
        await node.operations.run_command(back)
        await data_version(node, "1.0")
        return turned_s - began_s, time.perf_counter() - turned_s


async def data_version(node: peerupgrade.Node, version: str) -> None:
    """Wait until all shared data has the format of a version."""
    while True:
        record = node.status().record
        if record is not None and str(record.data) == version and not record.converting_back_from:
            return
        await node.operations.wait_newer(record.revision if record is not None else 0, 60)


async def _bare_s(at: Place, count: int) -> float:
    """Measure a simple loop: read 500 records, change them, write them."""
    async with at.bare() as bare:
        await bare.config_set("appendonly", "no")
        payload = msgspec.msgpack.encode(_TEXT)
        for begin in range(0, count, _BATCH):
            await bare.mset({f"note:{number}": payload for number in range(begin, begin + _BATCH)})
        began_s = time.perf_counter()
        for begin in range(0, count, _PIPELINE):
            await _bare_share(bare, range(begin, min(begin + _PIPELINE, count)))
        return time.perf_counter() - began_s


async def _bare_share(bare: Redis, numbers: range) -> None:
    pipeline = bare.pipeline(transaction=False)
    for number in numbers:
        pipeline.get(f"note:{number}")
    raws = await pipeline.execute()
    pipeline = bare.pipeline(transaction=False)
    for number, raw in zip(numbers, raws, strict=True):
        value = _upgrade(msgspec.msgpack.decode(raw))
        pipeline.set(f"note:{number}", msgspec.msgpack.encode(value))
    await pipeline.execute()


async def _latencies(count: int) -> tuple[float, float, float]:
    """Return the p99 latency without and during a conversion, and its duration, in seconds."""
    async with place() as at:
        await _fill(at, count)
        async with at.node("1.0", register_1) as node:
            await node.operations.submit(SetHold("bench", "baseline first", kind="pause"))
        async with at.node("2.0", register_2) as node:
            await node.wait_settled("2.0")
            idle = await _apply(node, asyncio.create_task(asyncio.sleep(_REST_S)))
            began_s = time.perf_counter()
            await node.operations.submit(ReleaseHold("bench", kind="pause"))
            paced = await _apply(node, asyncio.create_task(data_version(node, "2.0")))
            took_s = time.perf_counter() - began_s
    return percentile(idle, 0.99), percentile(paced, 0.99), took_s


async def _apply(node: peerupgrade.Node, until: asyncio.Task[None]) -> list[float]:
    """Read and write as an application does; return the latencies in seconds."""
    notes, latencies_s, number = node.collection("notes"), [], 0
    while not until.done():
        key, number = f"app:{number % 500}", number + 1
        began_s = time.perf_counter()
        if number % 2:
            await notes.get(key)
        else:
            await notes.put(key, _upgrade(_TEXT))
        latencies_s.append(time.perf_counter() - began_s)
        await asyncio.sleep(_COMMAND_PAUSE_S)
    await until
    return latencies_s
