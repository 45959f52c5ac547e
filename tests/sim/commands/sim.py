"""The command `scripts/sim`, which simulates upgrades under random faults."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterable
from typing import Annotated, TextIO

from cyclopts import Parameter
from cyclopts.validators import Number
from msgspec import Struct
from rich.console import Console
from rich.progress import track

from peerupgrade.cli.options.common import AsJson, option
from peerupgrade.cli.terminal.interruption import interruptions
from peerupgrade.cli.terminal.show import print_message, print_table, print_value
from peerupgrade.errors import ConfigError, ExitCode
from tests.sim.campaign import Campaign, run_seeds
from tests.sim.checks.coverage import INVARIANTS
from tests.sim.commands.options import Processes
from tests.sim.crashpoints import CRASH_POINTS
from tests.sim.faults import FAULTS
from tests.sim.seed_run import SeedResult, run_seed, shrink_seed

_ENOUGH_SEEDS = 1000  # with at least this many, a fault that never occurred is a failure
_SHOWN_FAILURES = 5
_COUNT = Parameter(validator=Number(gte=1))


class Simulation(Struct, frozen=True):
    """The JSON output of `scripts/sim`, which simulates upgrades under random faults.

    Attributes:
        seeds: The number of simulations, each with its own random seed.
        simulated_s, took_s: Their total simulated time, and the real time that they took.
        events, raises: The total numbers of events, and of rises of the acting version.
        fired: How often each fault happened.
        crash_points: How often a node was made to fail just before or after each kind of action.
        exercised: How often each invariant was put to the test by a situation that could break it.
        failed: The seeds that broke an invariant.
        never_tried: The faults that never happened and the invariants that were never at risk,
            although there were enough seeds.
    """

    seeds: int
    simulated_s: float
    took_s: float
    events: int
    raises: int
    fired: dict[str, int]
    crash_points: dict[str, int]
    exercised: dict[str, int]
    failed: list[FailedSeed]
    never_tried: list[str]


class FailedSeed(Struct, frozen=True):
    """The random seed of a simulation that broke an invariant, and the violation."""

    seed: int
    problem: str


def sim(
    *,
    seeds: Annotated[int, _COUNT, Parameter(help="Number of seeds.")] = 1000,
    first: Annotated[int, Parameter(validator=Number(gte=0), help="First seed.")] = 0,
    seed: Annotated[int | None, Parameter(help="Run only this seed, and print its events.")] = None,
    only: Annotated[
        str, option("Events of that seed to keep, by number, for example 3,8,41.", "all")
    ] = "",
    nodes: Annotated[int, _COUNT, Parameter(help="Nodes at the start of each simulation.")] = 5,
    processes: Processes = None,
    json: AsJson = False,
) -> int:
    """Simulate upgrades under every kind of fault and check every invariant.

    The real decision logic of the nodes runs in virtual time. A seed determines every fault, delay
    and lost message. If a seed fails, the output has the command that reproduces it, and the events
    of the smallest case that still breaks the same invariant.

    For example, run `scripts/sim --seeds 200` or `scripts/sim --seed 7`.
    """
    if seed is not None:
        outcome = run_seed(seed, nodes, tracing=True, keep=_numbers(only))
        print("\n".join(outcome.story))
        print(outcome.problem or "every invariant held, and the cluster converged")
        return ExitCode.FAILURE if outcome.problem else ExitCode.OK
    campaign, began_s = Campaign(), time.monotonic()
    processes = processes or os.cpu_count() or 1
    with interruptions() as check:
        outcomes = run_seeds(range(first, first + seeds), nodes, processes, check)
        for outcome in _with_progress(outcomes, seeds):
            campaign.add(outcome)
    campaign.took_s = time.monotonic() - began_s
    if json:
        print_value(_output(campaign))
    else:
        _print(campaign)
    for failed in campaign.failed[:_SHOWN_FAILURES]:
        _report_failure(failed, nodes, sys.stderr if json else sys.stdout)
    return ExitCode.FAILURE if campaign.failed or _gaps(campaign) else ExitCode.OK


def _with_progress(outcomes: Iterable[SeedResult], seeds: int) -> Iterable[SeedResult]:

    console = Console(stderr=True)
    return track(outcomes, "simulating", seeds, console=console, disable=not console.is_terminal)


def _gaps(campaign: Campaign) -> list[str]:
    """Return the faults that never happened, and the invariants that were never at risk.

    The list is empty if there were too few simulations to expect all of them.
    """
    if campaign.seeds < _ENOUGH_SEEDS:
        return []
    return campaign.never_fired + campaign.never_exercised


def _print(campaign: Campaign) -> None:

    for title, names, counts in (
        (("FAULT", "COUNT"), FAULTS, campaign.fired),
        (("CRASH POINT", "COUNT"), CRASH_POINTS, campaign.sprung),
        (("INVARIANT", "AT RISK"), INVARIANTS, campaign.exercised),
    ):
        print_table(title, ((name, counts[name]) for name in names))
        print()
    print(
        f"{campaign.seeds} seeds, {campaign.simulated_s:,.0f} simulated seconds,"
        f" {campaign.events:,} events, {campaign.raises:,} raises; {len(campaign.failed)} failed"
    )
    print(f"{len(campaign.followed):,} different pairs of state and advice were followed")
    print(f"took {campaign.took_s:,.0f} s, {campaign.speed:,.0f} times as fast as real time")
    if gaps := _gaps(campaign):
        print_message(
            f"these seeds prove nothing about: {', '.join(gaps)}; it never happened in them, so"
            " simulate more seeds"
        )


def _report_failure(failed: SeedResult, nodes: int, story: TextIO) -> None:

    print_message(f"{failed.problem}")
    print_message(f"reproduce: scripts/sim --seed {failed.seed} --nodes {nodes}")
    smallest = shrink_seed(failed.seed, nodes)
    faults = sum(happening.is_fault for happening in smallest.happened)
    print_message(f"reduced to {faults} faults and {len(smallest.happened) - faults} other events")
    numbers = ",".join(str(happening.number) for happening in smallest.happened)
    again = f"--seed {failed.seed} --nodes {nodes} --only {numbers}"
    print_message(f"reproduce the reduced case: scripts/sim {again}")
    print("\n".join([*smallest.story, smallest.problem]), file=story)


def _numbers(only: str) -> frozenset[int] | None:
    """Parse `--only`, such as `3,8,41`, or raise `ConfigError`; None means all events."""
    if not only:
        return None
    try:
        return frozenset(map(int, only.split(",")))
    except ValueError:
        raise ConfigError(
            f"--only {only!r} is not a list of numbers", hint="--only 3,8,41"
        ) from None


def _output(campaign: Campaign) -> Simulation:
    return Simulation(
        seeds=campaign.seeds,
        simulated_s=campaign.simulated_s,
        took_s=campaign.took_s,
        events=campaign.events,
        raises=campaign.raises,
        fired=dict(sorted(campaign.fired.items())),
        crash_points=dict(sorted(campaign.sprung.items())),
        exercised=dict(sorted(campaign.exercised.items())),
        failed=[FailedSeed(outcome.seed, outcome.problem) for outcome in campaign.failed],
        never_tried=_gaps(campaign),
    )
