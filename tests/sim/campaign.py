"""Runs the simulations of many random seeds on all cores, and sums up their results."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterator
from concurrent.futures import wait
from dataclasses import dataclass, field
from itertools import islice

from tests.sim.checks.coverage import INVARIANTS
from tests.sim.crashpoints import CRASH_POINTS
from tests.sim.faults import FAULTS
from tests.sim.seed_run import SeedResult, run_seed
from tests.sim.workers import Workers

_AHEAD = 8  # seeds queued per process; an interruption waits only for those that are running
_POLL_S = 0.2


@dataclass(slots=True)
class Campaign:
    """The sum of many `SeedResult`s, and the seconds of real time that they took."""

    seeds: int = 0
    events: int = 0
    raises: int = 0
    simulated_s: float = 0.0
    took_s: float = 0.0
    fired: Counter[str] = field(default_factory=Counter)
    sprung: Counter[str] = field(default_factory=Counter)
    exercised: Counter[str] = field(default_factory=Counter)
    followed: set[tuple[str, str, str]] = field(default_factory=set)
    failed: list[SeedResult] = field(default_factory=list)

    def add(self, outcome: SeedResult) -> None:
        """Add the result of one seed's simulation to the totals."""
        self.seeds += 1
        self.events += outcome.events
        self.raises += outcome.raises
        self.simulated_s += outcome.simulated_s
        self.fired += outcome.fired
        self.sprung += outcome.sprung
        self.exercised += outcome.exercised
        self.followed |= outcome.followed
        if outcome.problem:
            self.failed.append(outcome)

    @property
    def speed(self) -> float:
        """The number of simulated seconds per second of real time."""
        return self.simulated_s / self.took_s if self.took_s else 0.0

    @property
    def never_fired(self) -> list[str]:
        """The faults that never happened, and the crash points at which no node ever failed."""
        return sorted(set(FAULTS) - set(self.fired)) + sorted(set(CRASH_POINTS) - set(self.sprung))

    @property
    def never_exercised(self) -> list[str]:
        """The invariants that were never at risk, so that these runs prove nothing about them."""
        return sorted(set(INVARIANTS) - set(self.exercised))


def run_seeds(
    seeds: range, nodes: int, processes: int, check: Callable[[], None] = lambda: None
) -> Iterator[SeedResult]:
    """Run one simulation per random seed in a pool of processes; yield the results in order.

    Each simulation starts with `nodes` nodes. `check` is called regularly, and an exception from it
    ends all processes.
    """
    if processes == 1:
        for seed in seeds:
            check()
            yield run_seed(seed, nodes)
        return
    left = iter(seeds)
    with Workers(processes) as pool:
        pending = deque(
            pool.submit(run_seed, seed, nodes) for seed in islice(left, _AHEAD * processes)
        )
        try:
            while pending:
                while not wait([pending[0]], _POLL_S).done:
                    check()
                check()
                yield pending.popleft().result()
                pending.extend(pool.submit(run_seed, seed, nodes) for seed in islice(left, 1))
        finally:
            pool.shutdown(wait=True, cancel_futures=True)
