"""Time of a raise that only gossip distributes.

The nodes ignore pub/sub during the raise, and the master stops the server (SIGSTOP) immediately
after the commit. The measurement starts when the master requests the commit, and ends with the last
callback. For comparison, a user event is sent to as many agents of Serf.
"""

from __future__ import annotations

import asyncio
import os
import signal

from benchmarks.crowd import gathered
from benchmarks.frame import Figures, Goal, Run, note, percentile
from benchmarks.peers.serf import HOW_TO_GET, is_installed, user_events
from peerupgrade.lab.loadtest.crowd import Crowd, form
from peerupgrade.lab.loadtest.raises import last_mark
from peerupgrade.lab.loadtest.store import StorePlace, store_place

ABOUT = "convergence --without-store: a raise by gossip only, compared to a user event of Serf"
LASTS = "about 4 min"
TAKES = ("nodes", "trials", "processes")
GOALS = (Goal("gossip_50_of_serf", at_most=1 / 20),)
_NODES = (5, 20, 50)
_TRIALS = 10
_PROCESSES = 8


async def run(run: Run) -> Figures:
    figures: dict[str, float] = {}
    if not is_installed():
        note(f"no figures of Serf: {HOW_TO_GET}")
    for nodes in run.nodes(_NODES):
        trials = run.trials(_TRIALS)
        ours = await _ours(run, nodes, trials)
        figures |= run.note(f"gossip_{nodes}", ours)
        if is_installed():
            theirs = await user_events(nodes, run.each(trials, f"{nodes} agents of Serf"))
            figures |= run.note(f"serf_{nodes}", theirs)
            ratio = percentile(ours, 0.5) / percentile(theirs, 0.5)
            figures[f"gossip_{nodes}_of_serf"] = ratio
    return figures


async def _ours(run: Run, nodes: int, trials: int) -> list[float]:
    async with (
        store_place("") as place,
        gathered(place, nodes, run.processes(_PROCESSES), whole=True) as crowd,
    ):
        await form(crowd, whole=True)
        await asyncio.sleep(3.0)  # until all nodes know each other
        return [
            await _carried_ms(crowd, place, f"1.{trial + 1}")
            for trial in run.each(trials, f"{nodes} nodes without a store")
        ]


async def _carried_ms(crowd: Crowd, place: StorePlace, version: str) -> float:
    assert place.server is not None
    *others, last = crowd.names
    await crowd.install(others, version)

    async def admitted() -> bool:
        marks = await crowd.marks(version)
        return all("admitted" in marks[name] for name in others)

    async def called() -> bool:
        return all("called" in one for one in (await crowd.marks(version)).values())

    await crowd.until(admitted, f"were admitted with {version}")
    await crowd.ask("after", step="raised", kill="SIGSTOP", pid=place.server.pid)
    await crowd.ask("ignore_record", version=version)
    await crowd.install([last], version)
    try:
        await asyncio.sleep(0.5)  # no queries during the measurement
        await crowd.until(called, f"ran their callbacks for {version}")
    finally:
        os.kill(place.server.pid, signal.SIGCONT)
    marks = (await crowd.marks(version)).values()
    took_s = last_mark(marks, "called") - last_mark(marks, "asks for raised")
    await crowd.ask("ignore_record", version="")
    await crowd.complete(version)
    await crowd.ask("forget")
    return took_s * 1000
