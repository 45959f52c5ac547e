"""Speed of the simulator compared to real time, with five nodes in one process.

Measured for upgrades without faults, and with all faults of a seed, which cause several times as
many events.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from benchmarks.frame import Figures, Goal, Run
from tests.sim.seed_plan import draw_plan
from tests.sim.seed_run import SeedResult, run_seed

ABOUT = "simulated seconds per real second: an upgrade of five nodes, without and with faults"
LASTS = "about 1 min"
TAKES = ()
GOALS = (Goal("calm_times_real_time", at_least=1_000),)
_SEEDS = 60
_NODES = 5


async def run(run: Run) -> Figures:
    seeds = range(max(2, round(_SEEDS * run.scale)))
    calm, calm_events = _speed(seeds, _calm)
    run.figures |= {"calm_times_real_time": calm, "calm_events_per_virtual_s": calm_events}
    faults, fault_events = _speed(seeds, run_seed)
    return {
        **run.figures,
        "with_faults_times_real_time": faults,
        "with_faults_events_per_virtual_s": fault_events,
    }


def _calm(seed: int) -> SeedResult:
    kept = [one.number for one in draw_plan(seed, _NODES) if not one.is_fault]
    return run_seed(seed, _NODES, keep=frozenset(kept))


def _speed(seeds: range, one: Callable[[int], SeedResult]) -> tuple[float, float]:
    began_s = time.perf_counter()
    outcomes = [one(seed) for seed in seeds]
    took_s = time.perf_counter() - began_s
    problems = [outcome.problem for outcome in outcomes if outcome.problem]
    if problems:
        raise RuntimeError(f"a seed failed, so the measurement is invalid: {problems[0]}")
    simulated_s = sum(outcome.simulated_s for outcome in outcomes)
    return simulated_s / took_s, sum(outcome.events for outcome in outcomes) / simulated_s
