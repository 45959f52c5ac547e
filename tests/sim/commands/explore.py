"""The command `scripts/explore`, which tries every order of events in small simulated clusters."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Annotated

from cyclopts import Parameter
from cyclopts.validators import Number
from msgspec import Struct
from rich.console import Console
from rich.progress import Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

from peerupgrade.cli.options.common import AsJson, option
from peerupgrade.cli.terminal.interruption import interruptions
from peerupgrade.cli.terminal.show import print_message, print_table, print_value
from peerupgrade.errors import ConfigError, ExitCode
from tests.sim.commands.options import Processes
from tests.sim.explorer.search import WORLDS, Result, explore_all, story


class Exploration(Struct, frozen=True):
    """The JSON output of `scripts/explore` for one small cluster.

    The command tries every order of events. In a sample of the states that it reaches, it also
    stops all faults, and checks whether the upgrade completes.

    Attributes:
        states, transitions, depth: The numbers of distinct cluster states and of events tried, and
            how many events deep the search went.
        seconds: The duration of the search.
        reached: How often each kind of fault, and of decision by the master, happened.
        never_reached: The kinds that the search should have met, but did not.
        recovered: The number of sampled states from which the upgrade completed.
        operator_needed: The number of sampled states that need an operator instead, by reason.
        problem: The invariant that was broken, or "" if none was.
    """

    states: int
    transitions: int
    depth: int
    seconds: float
    reached: dict[str, int]
    never_reached: list[str]
    recovered: int
    operator_needed: dict[str, int]
    problem: str


def explore(
    *,
    world: Annotated[
        list[str] | None, option("Small cluster to explore. Can be repeated.", "all")
    ] = None,
    sample: Annotated[
        int,
        Parameter(
            validator=Number(gte=1),
            help="Check the recovery from every Nth state.",
        ),
    ] = 1000,
    processes: Processes = None,
    json: AsJson = False,
) -> int:
    """Explore every order of events in small clusters and check every invariant.

    Two or three nodes with the real decision logic are upgraded in every possible order while a
    bounded number of faults occurs: crashes, pauses, a store that loses its last writes. A
    violation is reported as the shortest path to it. The larger clusters take several minutes each.

    For example, run `scripts/explore --world "in place"` or `scripts/explore`.
    """
    unknown = [name for name in world or () if name not in WORLDS]
    if unknown:
        known = ", ".join(f'"{name}"' for name in WORLDS)
        raise ConfigError(f"there is no small cluster {unknown[0]!r}", hint=f"available: {known}")
    names = world or list(WORLDS)
    with interruptions() as check, _progress(names, check) as show:
        searched = explore_all(names, sample, processes or os.cpu_count() or 1, show)
        results = {}
        for name, result in searched:
            results[name] = result
            if result.problem:
                print_message(f"{name}: {result.problem}")
                out = sys.stderr if json else sys.stdout  # so that stdout has only the JSON
                print("\n".join([*story(result.config, result.path), result.problem]), file=out)
            else:
                print_message(f"{name}: nothing found in {result.states:,} states")
    if json:
        print_value({name: _output(result) for name, result in results.items()})
    else:
        _print(results)
    failed = any(result.problem or result.missing for result in results.values())
    return ExitCode.FAILURE if failed else ExitCode.OK


@contextmanager
def _progress(names: Sequence[str], check: Callable[[], None]) -> Iterator[Callable[..., None]]:
    """Show a line of progress for each small cluster, and yield the function that updates one."""
    console = Console(stderr=True)
    bar = Progress(
        SpinnerColumn(),
        TextColumn("{task.description}"),
        TextColumn("{task.fields[states]:>9,} states, {task.fields[ahead]:,} ahead"),
        TimeElapsedColumn(),
        console=console,
        disable=not console.is_terminal,
    )
    tasks = [bar.add_task(name, total=1, states=0, ahead=0) for name in names]

    def show(index: int, states: int, ahead: int) -> None:
        check()  # raises an exception that ends the search, if the user has interrupted it
        done = int(states > 0 and ahead == 0)
        bar.update(tasks[index], states=states, ahead=ahead, completed=done)

    with bar:
        yield show


def _print(results: dict[str, Result]) -> None:
    print_table(
        ("WORLD", "STATES", "TRANSITIONS", "DEPTH", "SECONDS", "RECOVERED", "FOUND"),
        (
            (
                name,
                f"{result.states:,}",
                f"{result.transitions:,}",
                result.depth,
                f"{result.seconds:.0f}",
                result.recovered,
                result.problem.partition(":")[0] or "nothing",
            )
            for name, result in results.items()
        ),
    )
    for name, result in results.items():
        for code, count in sorted(result.named.items()):
            print_message(f"{name}: an operator is needed in {count} cases: {code}")
        for what in result.missing:
            print_message(f"{name}: never reached: {what}")


def _output(result: Result) -> Exploration:
    return Exploration(
        states=result.states,
        transitions=result.transitions,
        depth=result.depth,
        seconds=round(result.seconds, 1),
        reached=dict(sorted(result.reached.items())),
        never_reached=result.missing,
        recovered=result.recovered,
        operator_needed=dict(sorted(result.named.items())),
        problem=result.problem,
    )
