"""Time of a raise that only gossip distributes.

This is the load test's scenario `lost-broadcast` for all nodes instead of a tenth. The measurement
starts when the master requests the commit, and ends with the last callback. For comparison, a user
event is sent to as many agents of Serf.
"""

from __future__ import annotations

from benchmarks.crowd import gathered
from benchmarks.frame import Figures, Goal, Run, note, percentile
from benchmarks.peers.serf import HOW_TO_GET, is_installed, user_events
from peerupgrade.loadtest.crowd import Crowd, form
from peerupgrade.loadtest.raises import last_mark
from peerupgrade.loadtest.scenarios import LostBroadcast
from peerupgrade.loadtest.store import store_place
from peerupgrade.loadtest.upgrade import decided_s, upgrade

ABOUT = "convergence --without-store: a raise by gossip only, compared to a user event of Serf"
LASTS = "about 4 min"
TAKES = ("nodes", "trials", "processes")
GOALS = (Goal("gossip_50_of_serf", at_most=1 / 20),)
_NODES = (5, 20, 50)
_TRIALS = 10
_PROCESSES = 8


async def run(run: Run) -> Figures:
    figures = run.figures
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
        return [
            await _carried_ms(crowd, f"1.{trial + 1}")
            for trial in run.each(trials, f"{nodes} nodes without a store")
        ]


async def _carried_ms(crowd: Crowd, version: str) -> float:
    marks = (await upgrade(crowd, version, LostBroadcast(share=1))).checked().marks
    return (last_mark(marks.values(), "called") - decided_s(marks)) * 1000
