"""Time without a master, and duration of a raise whose master fails.

This is the load test's scenario `master-killed`, with more kinds and moments of failure.
There are five nodes, each in its own process. The master is killed, paused (SIGSTOP) or stopped
(SIGTERM), either right before the last node is upgraded, or immediately after it has committed a
step of the raise. In further trials, it hands mastership over. The acting version never passes a
member that is unreachable or away, so a stopped process is restarted immediately, and a paused one
continues once there is another master. The raise is complete when all callbacks have run. For
comparison, the leader of an election with etcd and the same ttl is killed.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Sequence
from contextlib import AsyncExitStack
from itertools import count
from secrets import token_hex

from benchmarks.crowd import gathered
from benchmarks.frame import Figures, Goal, Run, note
from benchmarks.peers import etcd
from peerupgrade.loadtest.crowd import Crowd, form
from peerupgrade.loadtest.processes import WorkerProcess, ask_all
from peerupgrade.loadtest.raises import last_mark
from peerupgrade.loadtest.scenarios import MasterKilled
from peerupgrade.loadtest.store import store_place
from peerupgrade.loadtest.upgrade import upgrade

ABOUT = "failure of the master: time until the next master, and until a raise is complete"
LASTS = "about 6 min"
TAKES = ("trials", "store")
_TTL_S = 3.0
_BARS_MS = (_TTL_S + 0.3) * 1000
GOALS = (
    Goal("raise_idle_sigkill_median_ms", at_most=_BARS_MS),
    Goal("raise_at_floor_sigkill_median_ms", at_most=_BARS_MS),
    Goal("raise_at_raised_sigkill_median_ms", at_most=_BARS_MS),
    Goal("epoch_graceful_median_ms", at_most=50.0),
)
_NODES = 5
_TRIALS = 5
_POLL_S = 0.02
_TIMEOUT_S = 60.0
_STEPS = ("idle", "floor", "raised", "settled")
_KILLS = ("SIGKILL", "SIGSTOP", "SIGTERM")


class _Failure(MasterKilled):
    """The scenario with a random phase of the master's lock, and for a pause, too."""

    async def prepare(self, crowd: Crowd, version: str) -> None:
        await super().prepare(crowd, version)
        await asyncio.sleep(os.urandom(1)[0] / 256 * _TTL_S / 3)

    async def bring_back(self, crowd: Crowd, version: str) -> None:
        assert self.failed_s is not None
        if self.signal is not signal.SIGSTOP:
            await super().bring_back(crowd, version)
            return
        await _claimed_after(crowd.workers[1:], self.failed_s)
        crowd.workers[0].signal(signal.SIGCONT)


async def _claimed_after(workers: Sequence[WorkerProcess], moment_s: float) -> float:
    """Wait for the next master after a time; return when it became master."""
    async with asyncio.timeout(_TIMEOUT_S):
        while True:
            claims_s = [at for share in await ask_all(workers, "masters") for at in share.values()]
            if later_s := [at_s for at_s in claims_s if at_s > moment_s]:
                return float(min(later_s))
            await asyncio.sleep(_POLL_S)


async def run(run: Run) -> Figures:
    figures = run.figures
    trials = run.trials(_TRIALS)
    async with (
        store_place(run.store) as place,
        gathered(place, _NODES, whole=True) as crowd,
    ):
        await form(crowd, whole=True, lock_ttl_s=_TTL_S)
        versions = (f"1.{number}" for number in count(1))
        for kill in _KILLS:
            for step in _STEPS:
                raises, epochs = [], []
                for _ in run.each(trials, f"{kill} at {step}"):
                    epoch_s, raise_s = await _dies(crowd, next(versions), kill, step)
                    epochs.append(epoch_s * 1000)
                    raises.append(raise_s * 1000)
                name = step if step == "idle" else f"at_{step}"
                figures |= run.note(f"epoch_{name}_{kill.lower()}", epochs)
                figures |= run.note(f"raise_{name}_{kill.lower()}", raises)
        graceful = [await _hands_over(crowd) * 1000 for _ in run.each(2 * trials, "handing over")]
        figures |= run.note("epoch_graceful", graceful)
    return {**figures, **await _election(run, trials)}


async def _dies(crowd: Crowd, version: str, kill: str, step: str) -> tuple[float, float]:
    """Let the master fail; return the seconds until the next one, and until the raise ends."""
    failure = _Failure("" if step == "idle" else step, signal.Signals[kill])
    seen = (await upgrade(crowd, version, failure)).checked()
    assert failure.failed_s is not None
    epoch_s = await _claimed_after(crowd.workers, failure.failed_s)
    done_s = last_mark(seen.marks.values(), "called")
    return epoch_s - failure.failed_s, max(0.0, done_s - failure.failed_s)


async def _hands_over(crowd: Crowd) -> float:
    """Let the master resign; return the seconds until the next one."""
    await crowd.lead(crowd.names[0])
    await asyncio.sleep(_TTL_S)  # the previous master stays out of elections for so long
    began_s: float = await crowd.workers[0].ask("resign")
    return await _claimed_after(crowd.workers, began_s) - began_s


async def _election(run: Run, trials: int) -> Figures:
    without = etcd.missing()
    if without:
        note(f"no figures of etcd: {without}")
        return {}
    async with AsyncExitStack() as stack:
        server = await stack.enter_async_context(etcd.etcd())
        took_s: Sequence[float] = [
            await etcd.election(server, round(_TTL_S), token_hex(4))
            for _ in run.each(trials, "etcd's election")
        ]
    return run.note("etcd_election_sigkill", [one * 1000 for one in took_s])
