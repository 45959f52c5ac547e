"""Reads and writes through a collection, compared to redis-py with the same bytes.

The server does not write to its disk: an fsync takes much longer than the commands, and would hide
the difference.

Writes and conversions of larger values are compared to those of the last release.
"""

from __future__ import annotations

import asyncio
import os
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import product
from pathlib import Path

import msgspec

import peerupgrade
from benchmarks import converting_puts
from benchmarks.cluster import place
from benchmarks.converting_puts import KINDS, SIZES, WORK
from benchmarks.frame import Figures, Goal, Run, percentile

ABOUT = "get and put in a collection, compared to GET and SET of the same bytes with redis-py"
LASTS = "about 2 min"
TAKES = ()
GOALS = (
    Goal("get_ratio_median", at_most=1.25),
    Goal("put_ratio_median", at_most=2.0),
    *(  # a write should take no longer than before, but the ratio varies by a fifth between runs
        Goal(f"{work}_{kind}_{size}_of_earlier", at_most=1.5 if work == "conversion" else 1.2)
        for work, kind, size in product(WORK, KINDS, SIZES)
    ),
)
_COMMANDS = 5_000
_TURN = 50  # commands per turn; the two take turns, so that other load affects both
_CONVERTED_LINES = 2_500  # of all orders in a conversion, for each turn of the writes
_ROOT = Path(__file__).parents[1]
_VALUE = {"text": "buy milk, and do not forget the bread " * 3, "words": 24}


async def run(run: Run) -> Figures:
    async with place() as at, at.node("1.0", _register) as node, at.bare() as bare:
        notes = node.collection("notes")
        await bare.config_set("appendonly", "no")
        await notes.put("k", _VALUE)
        raw = b"pu1 1.0 1 0\n" + msgspec.msgpack.encode(_VALUE)
        await bare.set("k", raw)
        count = max(_TURN, round(_COMMANDS * run.scale))
        get, bare_get = await _in_turns(count, lambda: notes.get("k"), lambda: bare.get("k"))
        put, bare_put = await _in_turns(
            count, lambda: notes.put("k", _VALUE), lambda: bare.set("k", raw)
        )
    return {
        "get_median_us": get,
        "bare_get_median_us": bare_get,
        "get_ratio_median": get / bare_get,
        "put_median_us": put,
        "bare_set_median_us": bare_put,
        "put_ratio_median": put / bare_put,
        "record_bytes": float(len(raw)),
        **await _converting(max(1, count // _TURN // 5)),
    }


async def _converting(turns: int) -> Figures:
    """Compare the time that a record takes with that of the last release."""
    from tests.support.releases import last_wheel, unpack

    figures = {}
    async with AsyncExitStack() as stack:
        earlier = unpack(last_wheel(), Path(stack.enter_context(tempfile.TemporaryDirectory())))
        writers = [await stack.enter_async_context(_writer(path)) for path in (_ROOT, earlier)]
        for work, kind, size in product(WORK, KINDS, SIZES):
            count, rounds = _TURN, turns
            if work == "conversion":
                count, rounds = turns * _CONVERTED_LINES // size, min(turns, 3)
            request = f"{work} {kind} {size} {count}\n"
            pairs = [[await write(request) for write in writers] for _ in range(rounds)]
            figures[f"{work}_{kind}_{size}_us"] = percentile([ours for ours, _ in pairs], 0.5)
            ratios = [ours / theirs for ours, theirs in pairs]
            figures[f"{work}_{kind}_{size}_of_earlier"] = percentile(ratios, 0.5)
    return figures


@asynccontextmanager
async def _writer(packages: Path) -> AsyncIterator[Callable[[str], Awaitable[float]]]:
    """Run `converting_puts` with the peerupgrade in a directory, and with a server of its own."""

    async def write(request: str) -> float:
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.write(request.encode())
        return float(await process.stdout.readline())

    async with place() as at:
        async with at.bare() as bare:
            await bare.config_set("appendonly", "no")
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", converting_puts.__file__, at.url, str(at.directory)),
            env={**os.environ, "PYTHONPATH": str(packages)},
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
        )
        try:
            yield write
        finally:
            process.kill()
            await process.wait()


def _register(node: peerupgrade.Node) -> None:
    node.collection("notes").format("1.0")


async def _in_turns(
    count: int, ours: Callable[[], Awaitable[object]], bare: Callable[[], Awaitable[object]]
) -> tuple[float, float]:
    """Measure both; return their medians in microseconds."""
    samples: tuple[list[float], list[float]] = ([], [])
    for _ in range(count // _TURN):
        for taken_us, command in zip(samples, (ours, bare), strict=True):
            for _ in range(_TURN):
                began_s = time.perf_counter()
                await command()
                taken_us.append((time.perf_counter() - began_s) * 1e6)
    return percentile(samples[0], 0.5), percentile(samples[1], 0.5)
