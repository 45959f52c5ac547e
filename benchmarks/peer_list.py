"""The time to read the list of peers, and for a change of a label to reach every other node.

All nodes watch their peers. A change has arrived when `watch_peers` yields it.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter, defaultdict
from itertools import product

from benchmarks.frame import Figures, Goal, Run
from peerupgrade import Node
from peerupgrade.loadtest.crowd import PROCESSES, Crowd, form, gathered
from peerupgrade.loadtest.store import store_place
from peerupgrade.loadtest.worker import NodeWorker, run_nodes

ABOUT = "reading the list of peers, and the arrival of a change, with and without gossip"
LASTS = "about 3 min"
TAKES = ("nodes", "trials", "processes", "store")
_NODES, _WAYS = (5, 100), ("gossip", "store")
GOALS = tuple(Goal(f"change_{way}_{nodes}_median_ms", 100) for way, nodes in product(_WAYS, _NODES))
_TRIALS, _READS, _QUIET_S, _REST_S = 20, 1_000, 0.5, 30.0


class Watchers(NodeWorker):
    """Nodes that note when they see each value of a label."""

    def __init__(self) -> None:
        super().__init__()
        self._seen_s: defaultdict[str, list[float]] = defaultdict(list)
        self._watches: list[asyncio.Task[None]] = []

    async def watch(self) -> None:
        """Let every node watch its peers."""
        for node in self.nodes.values():
            await node.peers()
            self._watches.append(asyncio.create_task(self._watch(node)))

    async def _watch(self, node: Node) -> None:
        async for update in node.watch_peers():
            for peer in update.changed:
                self._seen_s[peer.labels.get("trial", "")].append(time.monotonic())

    async def change(self, value: str) -> float:
        """Change the label of one node, and return the time of that."""
        began_s = time.monotonic()
        next(iter(self.nodes.values())).update_labels({"trial": value})
        await asyncio.sleep(_QUIET_S)
        return began_s

    async def seen_s(self, value: str) -> list[float]:
        """Return when the nodes have seen a value of the label."""
        return self._seen_s[value]

    async def read_s(self) -> float:
        """Return the mean time of a read of the list."""
        node, began_s = next(iter(self.nodes.values())), time.perf_counter()
        for _ in range(_READS):
            await node.peers()
        return (time.perf_counter() - began_s) / _READS


async def run(run: Run) -> Figures:
    figures = run.figures
    for nodes, way in product(run.nodes(_NODES), _WAYS):
        async with (
            store_place(run.store) as place,
            gathered(place, nodes, run.processes(PROCESSES), whole=True, module=__name__) as crowd,
        ):
            await form(crowd, whole=way == "gossip")
            await crowd.ask("watch")
            await asyncio.sleep(_QUIET_S)
            before, rest_s = await _calls(crowd), _REST_S * run.scale
            await asyncio.sleep(rest_s)
            calls = await _calls(crowd) - before
            figures[f"whole_reads_{way}_{nodes}_per_s"] = calls["ReadSnapshot"] / rest_s
            figures[f"check_in_reads_{way}_{nodes}_per_s"] = calls["ReadCheckIns"] / rest_s
            for trial in run.each(run.trials(_TRIALS), f"a change among {nodes} nodes ({way})"):
                change_s = await _change_s(crowd, str(trial))
                read_s = await crowd.workers[0].ask("read_s")
                figures |= run.note(f"change_{way}_{nodes}", [change_s * 1e3])
                figures |= run.note(f"read_{way}_{nodes}", [read_s * 1e6], "us")
    return figures


async def _calls(crowd: Crowd) -> Counter[str]:
    return sum(map(Counter[str], await crowd.ask("calls")), Counter())


async def _change_s(crowd: Crowd, value: str) -> float:
    began_s: float = await crowd.workers[0].ask("change", value=value)
    seen_s: list[float] = []

    async def has_arrived() -> bool:
        seen_s[:] = [at_s for share in await crowd.ask("seen_s", value=value) for at_s in share]
        return len(seen_s) >= len(crowd.names) - 1

    await crowd.until(has_arrived, "saw the label")
    return max(seen_s) - began_s


if __name__ == "__main__":
    run_nodes(Watchers)
