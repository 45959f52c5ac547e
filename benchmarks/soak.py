"""Growth of memory, open files and tasks during an hour of upgrades.

Twenty nodes in two processes are upgraded repeatedly, and sometimes a node leaves and returns.
Growth is the difference between the last and the second quarter of the time; the first quarter is
for objects that are only created once.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Sequence

from benchmarks.crowd import gathered
from benchmarks.frame import Figures, Goal, Run, percentile
from peerupgrade.loadtest.crowd import PROCESSES, Crowd, begin, form
from peerupgrade.loadtest.raises import one_raise
from peerupgrade.loadtest.store import store_place

ABOUT = "one hour of continuous upgrades: growth of memory, files and tasks"
LASTS = "1 h; --scale 0.1 takes 6 min"
TAKES = ("nodes", "processes", "store")
GOALS = (
    Goal("memory_growth_mib", at_most=5.0),
    Goal("files_growth", at_most=0.0),
    Goal("tasks_growth", at_most=0.0),
)
_NODES = (20,)
_LENGTH_S = 3600.0
_QUIET_S = 0.1
_RESTART_EVERY = 10


async def run(run: Run) -> Figures:
    figures = run.figures
    length_s = max(10.0, _LENGTH_S * run.scale)
    for nodes in run.nodes(_NODES):
        async with (
            store_place(run.store) as place,
            gathered(place, nodes, run.processes(PROCESSES)) as crowd,
        ):
            cluster = await form(crowd)
            seen, raises_ms = await _rounds(run, crowd, cluster, length_s)
        for name in ("memory_mib", "files", "tasks"):
            figures |= run.note(f"{name}_{nodes}", [one[name] for one in seen], "now")
            grown = _growth([one[name] for one in seen])
            figures["memory_growth_mib" if name == "memory_mib" else f"{name}_growth"] = grown
        figures |= run.note(f"raise_{nodes}", raises_ms)
        figures["upgrades"] = float(len(raises_ms))
    return figures


async def _rounds(
    run: Run, crowd: Crowd, cluster: str, length_s: float
) -> tuple[list[Counter[str]], list[float]]:
    """Return the resource usage after each upgrade, and the duration of each raise."""
    seen, raises_ms, end_s = [], [], time.monotonic() + length_s
    for second in run.each(round(length_s), "upgrading"):
        while time.monotonic() < end_s - length_s + second:
            version = f"1.{len(raises_ms) + 1}"
            stages = await one_raise(crowd, version)
            raises_ms.append(stages["raise"] * 1000)
            if len(raises_ms) % _RESTART_EVERY == 0:
                await _restart(crowd, cluster, version)
            await asyncio.sleep(_QUIET_S)
            total: Counter[str] = Counter()
            for one in await crowd.ask("vitals"):
                total.update(one)
            seen.append(total)
    return seen, raises_ms


async def _restart(crowd: Crowd, cluster: str, version: str) -> None:
    """Let a node leave and return."""
    worker, name = crowd.workers[0], crowd.names[0]
    await worker.ask("stop", name=name)
    await begin(crowd, worker, [name], cluster, installed=version)
    await crowd.all_operate(version)


def _growth(values: Sequence[float]) -> float:
    """Compute the growth from the second to the last quarter."""
    quarter = len(values) // 4
    if not quarter:
        raise RuntimeError("fewer than four upgrades in this time: use a larger --scale")
    return percentile(values[-quarter:], 0.5) - percentile(values[quarter : 2 * quarter], 0.5)
