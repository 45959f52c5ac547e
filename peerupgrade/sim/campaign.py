"""Runs many seeds on all cores, and sums up their results."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor, wait
from dataclasses import dataclass, field
from itertools import islice
from multiprocessing import get_context

from peerupgrade.sim.checks.coverage import INVARIANTS
from peerupgrade.sim.crashpoints import CRASH_POINTS
from peerupgrade.sim.faults import FAULTS
from peerupgrade.sim.seed_run import SeedResult, run_seed

_AHEAD = 8  # seeds for each process; an interruption has to wait only for those that run
_POLL_S = 0.2


@dataclass(slots=True)
class Campaign:
    """The sum of many results.

    Attributes:
        took_s: seconds of real time.
        fired: fault -> how often it happened.
        sprung: crash point -> how often a trap was sprung there.
        exercised: invariant -> how often it could have broken.
    """

    seeds: int = 0
    events: int = 0
    raises: int = 0
    simulated_s: float = 0.0
    took_s: float = 0.0
    fired: Counter[str] = field(default_factory=Counter)
    sprung: Counter[str] = field(default_factory=Counter)
    exercised: Counter[str] = field(default_factory=Counter)
    failed: list[SeedResult] = field(default_factory=list)

    def add(self, outcome: SeedResult) -> None:
        """Count one seed."""
        self.seeds += 1
        self.events += outcome.events
        self.raises += outcome.raises
        self.simulated_s += outcome.simulated_s
        self.fired += outcome.fired
        self.sprung += outcome.sprung
        self.exercised += outcome.exercised
        if outcome.problem:
            self.failed.append(outcome)

    @property
    def speed(self) -> float:
        """Simulated seconds in one second of real time."""
        return self.simulated_s / self.took_s if self.took_s else 0.0

    @property
    def never_fired(self) -> list[str]:
        """Faults that never happened, and crash points where no trap was sprung."""
        return sorted(set(FAULTS) - set(self.fired)) + sorted(set(CRASH_POINTS) - set(self.sprung))

    @property
    def never_exercised(self) -> list[str]:
        """Invariants that were never in danger: the run proves nothing about them."""
        return sorted(set(INVARIANTS) - set(self.exercised))


def run_seeds(
    seeds: range, nodes: int, processes: int, check: Callable[[], None] = lambda: None
) -> Iterator[SeedResult]:
    """Run seeds in processes of their own, and yield the results in order.

    Args:
        seeds: the seeds.
        nodes: number of nodes at the start of each.
        processes: number of processes.
        check: called regularly; an exception from it ends all processes.
    """
    if processes == 1:
        for seed in seeds:
            check()
            yield run_seed(seed, nodes)
        return
    left = iter(seeds)
    with ProcessPoolExecutor(processes, mp_context=get_context("spawn")) as pool:
        pending = deque(
            pool.submit(run_seed, seed, nodes) for seed in islice(left, _AHEAD * processes)
        )
        try:
            while pending:
                while not wait([pending[0]], _POLL_S).done:
                    check()
                yield pending.popleft().result()
                pending.extend(pool.submit(run_seed, seed, nodes) for seed in islice(left, 1))
        finally:
            pool.shutdown(wait=True, cancel_futures=True)
