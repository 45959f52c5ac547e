"""Time of a raise, from the upgrade of the last node until all nodes have switched.

All nodes except one are upgraded first. The measurement starts when the last one reports its new
version to the store, and ends when the callback of every node has run. Up to twenty nodes each have
their own process and all features; more nodes share processes and do not gossip.

Each trial also measures two limits in the same processes: the least that any program needs for the
same guarantees, and a plain PUBLISH. Two other programs do the same work as our nodes: one written
by hand with pub/sub of redis-py, and one with watches of etcd. All data is in memory (/dev/shm if
available), because a disk would only add its own latency.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from redis.asyncio import Redis

from benchmarks import limits, pictures
from benchmarks.crowd import gathered
from benchmarks.frame import Figures, Goal, Run, note, percentile
from benchmarks.peers import etcd, same_work
from benchmarks.pictures import Samples
from peerupgrade.loadtest.crowd import ALONE_MAX, PROCESSES, StorePlace, form, store_place
from peerupgrade.loadtest.processes import WorkerProcess
from peerupgrade.loadtest.raises import STAGES, bare_raise, one_raise, start_bare

if TYPE_CHECKING:
    from matplotlib.figure import Figure

ABOUT = "raise: from the upgrade of the last node to the last callback, with limits and peers"
LASTS = "about 12 min"
TAKES = ("nodes", "trials", "processes", "store")
_NODES = (5, 100, 1_000, 2_000)
_WITH_PEERS = (100, 1_000)
GOALS = (
    Goal("raise_5_of_limit_two_phase", at_most=3.0),
    *(Goal(f"raise_{nodes}_of_limit_two_phase", at_most=2.0) for nodes in _NODES[1:]),
    *(Goal(f"raise_{nodes}_p99_of_median", at_most=2.0) for nodes in _NODES),
    *(Goal(f"broadcast_{nodes}_of_limit_redis_py", at_most=1.5) for nodes in _WITH_PEERS),
    *(Goal(f"raise_{nodes}_of_etcd", at_most=0.5) for nodes in _WITH_PEERS),
    *(Goal(f"raise_{nodes}_of_redis_program", at_most=1.0) for nodes in _WITH_PEERS),
    Goal("raise_growth_of_linear", at_most=1.0),
    Goal("etcd_cluster_version_of_raise_5", at_least=100.0),
)
_TRIALS = 20
_LONG_TTL_S = 30.0
_ETCD_MAX = 1_000
_STEPS_OF_GROWTH = (100, 2_000)
_SYSTEMS = {
    "limit_redis_py": "limit: one PUBLISH",
    "limit_two_phase": "limit: two phases",
    "redis_program": "written by hand",
    "etcd": "etcd",
    "raise": "peerupgrade",
}


@dataclass(slots=True)
class Trials:
    """Measurements in milliseconds for one cluster size, by name."""

    nodes: int
    ms: dict[str, list[float]] = field(default_factory=dict)

    def add(self, name: str, took_s: float) -> None:
        """Add a measurement."""
        self.ms.setdefault(name, []).append(took_s * 1000)

    def note(self, run: Run) -> dict[str, float]:
        """Compute all figures, and the ratios to limits and peers."""
        figures: dict[str, float] = {}
        for name, samples in self.ms.items():
            figures |= run.note(f"{name}_{self.nodes}", samples)
        medians = {name: percentile(samples, 0.5) for name, samples in self.ms.items()}
        for ours in ("raise", "broadcast"):
            for other in _SYSTEMS.keys() & medians.keys() - {"raise"}:
                figures[f"{ours}_{self.nodes}_of_{other}"] = medians[ours] / medians[other]
            p99 = percentile(self.ms[ours], 0.99)
            figures[f"{ours}_{self.nodes}_p99_of_median"] = p99 / medians[ours]
        return figures


async def run(run: Run) -> Figures:
    figures: dict[str, float] = {}
    without = etcd.missing()
    if without:
        note(f"no figures of etcd: {without}")
    for nodes in run.nodes(_NODES):
        async with store_place(run.store) as place:
            figures |= await _with(run, place, nodes, with_etcd=not without)
    least, most = (figures.get(f"raise_{one}_median_ms") for one in _STEPS_OF_GROWTH)
    if least and most:
        linear = _STEPS_OF_GROWTH[1] / _STEPS_OF_GROWTH[0]
        figures["raise_growth_of_linear"] = most / least / linear
    figures |= await _cluster_version(run, figures)
    return figures


async def _with(run: Run, place: StorePlace, nodes: int, *, with_etcd: bool) -> Figures:
    """Measure one cluster size; raises, limits and peers take turns."""
    whole = nodes <= ALONE_MAX
    processes = run.processes(PROCESSES)
    trials = Trials(nodes)
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        crowd = await enter(gathered(place, nodes, processes, whole=whole))
        client = await enter(Redis.from_url(place.url))
        # With a thousand nodes in a process, a short lease would expire.
        lease = {} if whole else {"lock_ttl_s": _LONG_TTL_S}
        await crowd.ask("without_faults")
        await form(crowd, whole=whole, **lease)
        await start_bare(crowd)
        await limits.subscribe(place.url, crowd.workers, nodes)
        peers: dict[str, list[WorkerProcess]] = {}
        count = len(crowd.workers)
        peers["redis_program"] = await enter(
            same_work.members("redis_members", nodes, count, place.url, place.home)
        )
        if with_etcd and nodes <= _ETCD_MAX:
            server = await enter(etcd.etcd())
            peers["etcd"] = await enter(
                same_work.members("etcd_members", nodes, count, str(server.port), place.home)
            )
        for trial in run.each(run.trials(_TRIALS), f"{nodes} nodes"):
            stages = await one_raise(crowd, f"1.{trial + 1}")
            for name, took_s in stages.items():
                trials.add(name, took_s)
            bare_s = await limits.to_last_subscriber(client, crowd.workers, nodes)
            trials.add("limit_redis_py", bare_s)
            trials.add("limit_two_phase", await bare_raise(crowd))
            for name, made in peers.items():
                trials.add(name, await same_work.one_raise(made))
    return trials.note(run)


async def _cluster_version(run: Run, figures: Mapping[str, float]) -> Figures:
    """Measure how long etcd takes to raise its cluster version."""
    without = etcd.missing_upgrade()
    if without:
        note(f"no figure of etcd's cluster version: {without}")
        return {}
    trials = run.trials(5)
    took_s = [
        await etcd.rise_of_cluster_version() for _ in run.each(trials, "etcd's cluster version")
    ]
    found = dict(run.note("etcd_cluster_version", [one * 1000 for one in took_s]))
    ours = figures.get("raise_5_median_ms")
    if ours:
        median = found["etcd_cluster_version_median_ms"]
        found["etcd_cluster_version_of_raise_5"] = median / ours
    return found


def draw(_figures: Figures, samples: Samples) -> Mapping[str, Figure]:
    """Draw the raise beside limits and peers, its stages, and how both grow."""
    series = pictures.by_nodes(samples)
    found = {
        "beside-others": pictures.compared(
            {
                f"{nodes:,} nodes, in ms": {
                    text: series[name][nodes]
                    for name, text in _SYSTEMS.items()
                    if nodes in series.get(name, {})
                }
                for nodes in series["raise"]
            }
        ),
        "stages": pictures.stacked(
            {
                f"{nodes:,} nodes": {
                    stage.text: percentile(series[f"stage_{stage.name}"][nodes], 0.5)
                    for stage in STAGES
                    if stage.name != "master_sees"  # too short to be seen
                }
                for nodes in series["raise"]
            }
        ),
    }
    if len(series["raise"]) > 1:
        growing = {text: series[name] for name, text in _SYSTEMS.items() if name in series}
        found["growth"] = pictures.grown(growing, "ms")
    return found
