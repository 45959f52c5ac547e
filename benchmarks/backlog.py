"""What a `Backlog` costs: for each task that Celery sends, and for each count of the open jobs.

Two applications send the same task, each with a node in a thread, one with a backlog and one
without. They take turns, so that other load on the machine affects both. So do the counts of a
short backlog and of a long one.

One Redis is both the broker and the store. It syncs each write to its file, which is first in
memory and then on a disk.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import partial

from benchmarks.frame import Figures, Goal, Run, percentile
from peerupgrade import Node, Settings
from peerupgrade.integrations.backlog import Backlog, records_of
from peerupgrade.integrations.job_records import JobRecords, new_key
from peerupgrade.loadtest.store import store_place

ABOUT = "sending a Celery task with a backlog and without, and counting 1,000 and 100,000 jobs"
LASTS = "about 1 min"
TAKES = ("trials",)
GOALS = (Goal("send_of_plain", at_most=2.0), Goal("long_count_of_short", at_most=1.2))
_ROUNDS, _CALLS = 60, 50
_JOBS = {"short_count": 1_000, "long_count": 100_000}
_AT_ONCE = 500


async def run(run: Run) -> Figures:
    figures = run.figures
    for on_disk, suffix in ((False, ""), (True, "_on_disk")):
        async with store_place("", on_disk=on_disk) as place:
            figures |= await _sending(run, place.url, suffix)
    async with store_place("") as place:
        figures |= await _counting(run, place.url)
    return figures


def _node(store: str, cluster: str) -> Node:
    return Node(Settings(store=store, cluster=cluster, installed="1", ephemeral=True))


def _charge(cents: int) -> int:
    return cents


def _compared(run: Run, times: dict[str, list[float]], ratio: str) -> Figures:
    """Return the figures of two series that were taken in pairs, and the second's median ratio."""
    base, other = times.values()
    noted = {k: v for name, us in times.items() for k, v in run.note(name, us, "us").items()}
    return {**noted, ratio: percentile([b / a for a, b in zip(base, other, strict=True)], 0.5)}


async def _sending(run: Run, store: str, suffix: str) -> Figures:
    from celery import Celery

    from peerupgrade.integrations.celery import add_node

    def took_us(send: Callable[[], object]) -> float:
        began_s = time.perf_counter()
        for _ in range(_CALLS):
            send()
        return (time.perf_counter() - began_s) / _CALLS * 1e6

    senders, times = {}, defaultdict[str, list[float]](list)
    async with AsyncExitStack() as stack:
        for name in ("plain_send", "send"):
            app, node = stack.enter_context(Celery(broker=store)), _node(store, name)
            backlog = Backlog(node) if name == "send" else None
            add_node(app, node, backlog)
            stack.push_async_callback(asyncio.to_thread, node.stop_thread)
            await asyncio.to_thread(node.start_in_thread)
            senders[name] = partial(app.task(_charge, shared=False).delay, 150)
        rounds = run.trials(_ROUNDS)
        for _ in run.each(rounds, "sending"):
            for name, send in senders.items():
                times[name + suffix].append(await asyncio.to_thread(took_us, send))
        assert backlog is not None
        await _expect(records_of(backlog), rounds * _CALLS)
    return _compared(run, times, f"send_of_plain{suffix}")


async def _counting(run: Run, store: str) -> Figures:
    node, times = _node(store, "counting"), defaultdict[str, list[float]](list)
    backlogs = {name: records_of(Backlog(node, name)) for name in _JOBS}
    async with node:
        for name, records in backlogs.items():
            batches = max(1, round(_JOBS[name] * min(run.scale, 1) / _AT_ONCE))
            for _ in run.each(batches, f"adding {_JOBS[name]:,} jobs"):
                jobs = [records.opening(new_key(), "1", due_s) for due_s in range(_AT_ONCE)]
                await asyncio.gather(*map(records.deliver, jobs))
            await _expect(records, batches * _AT_ONCE)
        for _ in run.each(run.trials(_ROUNDS), "counting"):
            for name, records in backlogs.items():
                began_s = time.perf_counter()
                for _ in range(_CALLS):
                    await records.count()
                times[name].append((time.perf_counter() - began_s) / _CALLS * 1e6)
    return _compared(run, times, "long_count_of_short")


async def _expect(records: JobRecords, jobs: int) -> None:
    counted = sum(group.open for group in (await records.count()).groups)
    if counted != jobs:
        raise RuntimeError(f"the backlog has {counted} jobs instead of {jobs}")
