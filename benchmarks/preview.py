"""The preview of a conversion back, for a small and a large collection.

The command's code and the node run in this process, so its time and memory cover both. The memory
is the highest resident size that the process has had, which is why the small collection is first.
"""

from __future__ import annotations

import asyncio
import resource
import time

import peerupgrade
from benchmarks.cluster import place
from benchmarks.frame import Figures, Goal, Run, percentile
from benchmarks.migration import register_2
from peerupgrade.cli.change import previews

ABOUT = "the preview of a downgrade: its growth in time and memory, and the delay that it causes"
LASTS = "about 3 min"
TAKES = ()
GOALS = (
    Goal("time_ratio", at_most=12.0),
    Goal("memory_ratio", at_most=1.05),
)
_RECORDS, _BATCH = 2_000_000, 1_000
_TICK_S = 0.05
_NOTE = {"text": "buy milk, and do not forget the bread", "words": 8}


async def run(run: Run) -> Figures:
    most = max(10 * _BATCH, round(_RECORDS * run.scale))
    figures: Figures = {"records": float(most)}
    async with place() as at, at.node("2.0", register_2) as node, at.bare() as bare:
        await bare.config_set("appendonly", "no")
        await node.serve()
        served, notes = node._internals.served, node.collection("notes")  # noqa: SLF001
        assert served is not None
        client = peerupgrade.Client(served.url, served.tokens[0].secret.decode())
        await notes.put("rare", _NOTE | {"coupon": "x"})
        for name, begin, end in (("small", 1, most // 10), ("large", most // 10, most)):
            run.begin(f"previewing {end:,} records")
            for first in range(begin, end, _BATCH):
                batch = notes.batch()
                for number in range(first, min(first + _BATCH, end)):
                    batch.put(f"note:{number}", _NOTE)
                await batch.commit()
            figures |= {f"{name}_{key}": one for key, one in (await _preview(client)).items()}
    return figures | {
        "time_ratio": figures["large_s"] / figures["small_s"],
        "processor_ratio": figures["large_processor_s"] / figures["small_processor_s"],
        "memory_ratio": figures["large_memory_mib"] / figures["small_memory_mib"],
    }


async def _preview(client: peerupgrade.Client) -> Figures:
    delays_s = [0.0]

    async def tick() -> None:
        while True:
            due_s = time.perf_counter() + _TICK_S
            await asyncio.sleep(_TICK_S)
            delays_s.append(time.perf_counter() - due_s)

    ticking = asyncio.create_task(tick())
    began_s, used_s = time.perf_counter(), time.process_time()
    plan = await previews.plan_downgrade(client, version="1.0", convert_back=True)
    (tried,) = (await previews.try_back_conversions(client, plan)).conversions
    ticking.cancel()
    assert (tried.lost, tried.left_out) == (("coupon",), 0), tried
    return {
        "s": time.perf_counter() - began_s,
        "processor_s": time.process_time() - used_s,
        "memory_mib": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024,
        "loop_delay_p99_ms": percentile(delays_s, 0.99) * 1000,
    }
