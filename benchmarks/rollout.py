"""A rollout whose steps do nothing: what an upgraded node costs, and how that grows.

One process has the node that is master until its own upgrade, which is the last one. The other
nodes share two more, so that no event loop has more to do than a processor can. All state is
kept in memory. The whole time mostly shows how the nodes share the processors, so growth is judged
by the master's processor time for each node, and by the bytes that each node receives.

The time of a scrape includes waiting for a processor that those keep busy; its processor time does
not. A second rollout has slow steps and a larger budget, so that many turns are under way at once.

Ansible does the same work as a small cluster whose nodes have a process each: four commands that do
nothing on each machine, one after the other. Both take turns. `three_hosts.py` adds the time of
a rollout with its usual waits.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import AsyncExitStack
from functools import partial

from benchmarks import three_hosts
from benchmarks.crowd import gathered
from benchmarks.frame import Figures, Goal, Run, note, percentile
from benchmarks.nodes import STEPS
from benchmarks.peers import ansible
from peerupgrade.loadtest.crowd import Crowd, begin, form
from peerupgrade.loadtest.processes import workers
from peerupgrade.loadtest.store import StorePlace, store_place

ABOUT = "a rollout whose steps do nothing: time, load and growth, and Ansible for ten nodes"
LASTS = "about 9 min"
TAKES = ("nodes", "trials")
_NODES = (200, 2_000)
GOALS = (
    Goal("rollout_2000_s", at_most=120.0),
    Goal("rollout_2000_masters_lost", at_most=0.0),
    Goal("slow_2000_masters_lost", at_most=0.0),
    Goal("growth_of_master_cpu_per_node", at_most=2.0),
    Goal("growth_of_bytes_per_node", at_most=6.0),
    Goal("growth_of_slow_bytes_per_node", at_most=6.0),
    Goal("growth_of_metrics", at_most=3.0),
    Goal("growth_of_metrics_cpu", at_most=3.0),
    Goal("one_by_one_of_ansible", at_most=0.2),
    Goal("hosts_starter_median_s", at_most=35.0),
    Goal("hosts_default_error_of_plan", at_most=0.2),
    Goal("hosts_starter_error_of_plan", at_most=0.2),
)
_PERCENT = 10
_SLOW_PERCENT, _SLOW_S = 25, 5.0
_FEW, _TRIALS = 10, 5
_MASTER = "master"
_POLL_S, _SCRAPE_S = 0.05, 0.5
_LEASE = {"lock_ttl_s": 5.0}


async def run(run: Run) -> Figures:
    figures = run.figures
    sizes = run.nodes(_NODES)
    for nodes in sizes:
        found, scrapes_s = list[dict[str, float]](), list[tuple[float, float]]()
        # A small rollout is over after a few scrapes.
        trials = min(run.trials(_TRIALS), max(sizes) // nodes)
        for _ in run.each(trials, f"rollouts of {nodes:,} nodes"):
            async with store_place("") as place:
                found.append(await _rollout(place, nodes, scrapes_s))
        for name in found[0]:
            values = [one[name] for one in found]
            summary = max(values) if name == "masters_lost" else percentile(values, 0.5)
            figures[f"rollout_{nodes}_{name}"] = summary
        for name, samples_s in zip(
            ("metrics", "metrics_cpu"), zip(*scrapes_s, strict=True), strict=True
        ):
            samples_ms = [1000 * one for one in samples_s]
            run.note(f"{name}_{nodes}", samples_ms)
            figures[f"rollout_{nodes}_{name}_ms"] = percentile(samples_ms, 0.5)
        run.begin(f"a rollout of {nodes:,} nodes with slow steps")
        async with store_place("") as place:
            slow = await _rollout(place, nodes, [], _SLOW_PERCENT, _SLOW_S * run.scale)
        for name in ("kib_per_node", "commits", "masters_lost"):
            figures[f"slow_{nodes}_{name}"] = slow[name]
    if len(sizes) > 1:
        for growth, name in (
            ("master_cpu_per_node", "rollout_{}_master_cpu_ms_per_node"),
            ("bytes_per_node", "rollout_{}_kib_per_node"),
            ("slow_bytes_per_node", "slow_{}_kib_per_node"),
            ("metrics", "rollout_{}_metrics_ms"),
            ("metrics_cpu", "rollout_{}_metrics_cpu_ms"),
        ):
            fewest, most = (figures[name.format(one)] for one in (min(sizes), max(sizes)))
            figures[f"growth_of_{growth}"] = most / fewest
    return {**figures, **await _beside_ansible(run), **await three_hosts.measure(run)}


async def _beside_ansible(run: Run) -> Figures:
    """Upgrade a small cluster node by node, and let Ansible do the same."""
    without = ansible.missing()
    if without:
        note(f"no figures of Ansible: {without}")
        return {}
    ours, theirs = list[float](), list[float]()
    async with store_place("") as place, gathered(place, _FEW, whole=True) as crowd:
        await crowd.ask("install_by_rollouts", commands=True)
        await form(crowd, whole=True)
        for trial in run.each(run.trials(_TRIALS), "beside Ansible"):
            theirs.append(await ansible.one_by_one(_FEW, len(STEPS), place.home))
            version, first = f"{trial + 2}.0", crowd.workers[0]
            began_s = time.monotonic()
            await first.ask("start_rollout", name=first.names[0], version=version, percent=1)
            await crowd.until(partial(crowd.all, "complete", version=version), "have completed")
            ours.append(time.monotonic() - began_s)
    figures = {**run.note("one_by_one", ours, "s"), **run.note("ansible", theirs, "s")}
    ratio = figures["one_by_one_median_s"] / figures["ansible_median_s"]
    return {**figures, "one_by_one_of_ansible": ratio}


async def _sent_bytes(place: StorePlace) -> int:
    async with place.connection() as connection:
        text: str = await connection.ask("INFO", "stats")
    return int(text.partition("total_net_output_bytes:")[2].split()[0])


async def _rollout(
    place: StorePlace,
    nodes: int,
    scrapes_s: list[tuple[float, float]],
    percent: int = _PERCENT,
    install_s: float = 0.0,
) -> dict[str, float]:
    """Form a cluster and upgrade it; add the time and the processor time of each scrape."""
    others = [f"n{number:04}" for number in range(nodes - 1)]
    async with AsyncExitStack() as stack:
        groups = [[_MASTER], others[::2], others[1::2]]
        made = await stack.enter_async_context(workers("benchmarks.nodes", groups))
        crowd = Crowd([_MASTER, *others], made, place)
        await crowd.ask("install_by_rollouts", commands=False, install_s=install_s)
        cluster = place.new_cluster()
        for worker in made:  # the first node founds the cluster, and is master
            await begin(crowd, worker, worker.names, cluster, **_LEASE)
        await crowd.all_operate("1.0")
        ask = partial(made[0].ask, name=_MASTER)
        epoch = await ask("epoch")
        cpu_s, sent = await made[0].ask("cpu_s"), await _sent_bytes(place)
        began_s = time.monotonic()
        await ask("start_rollout", version="2.0", percent=percent)
        scrape_s = began_s
        async with crowd.limit("were upgraded"):
            while not await made[0].ask("complete", version="2.0"):
                if time.monotonic() >= scrape_s:
                    scrapes_s.append(await ask("metrics_s"))
                    scrape_s = time.monotonic() + _SCRAPE_S
                await asyncio.sleep(_POLL_S)
        took_s = time.monotonic() - began_s
        return {
            "s": took_s,
            "ms_per_node": 1000 * took_s / nodes,
            "master_cpu_ms_per_node": 1000 * (await made[0].ask("cpu_s") - cpu_s) / nodes,
            "commits": sum(calls.get("Commit", 0) for calls in await crowd.ask("calls")),
            "kib_per_node": (await _sent_bytes(place) - sent) / 1024 / nodes,
            # Another node becomes master once, when the master itself is upgraded.
            "masters_lost": max(0, await ask("epoch") - epoch - 1),
        }
