"""Defines what a benchmark is.

A benchmark is a module of this package with

    ABOUT   one-line description
    LASTS   duration at the default size
    TAKES   supported options of `--nodes`, `--trials`, `--processes`, `--store` and `--delay`
    GOALS   limits for figures
    run     `async def run(run: Run) -> Figures`
    draw    `def draw(figures, samples) -> Mapping[str, Figure]`, optional: pictures by name
    summarize   `def summarize(figures, samples) -> Iterable[str]`, optional: lines for people

Whatever is put into `Run.figures` is saved at once, so an interrupted run keeps it.
Samples that are passed to `Run.note` are saved, and drawn by `pictures.default` without `draw`.
"""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from importlib import import_module
from pkgutil import iter_modules
from typing import TYPE_CHECKING, Any, Self, TypeAlias

if TYPE_CHECKING:
    from matplotlib.figure import Figure

Figures: TypeAlias = Mapping[str, float]

_OPTIONS = ("nodes", "trials", "processes", "store", "delay")


@dataclass(frozen=True, slots=True)
class Goal:
    """A limit for one figure: either `at_most` or `at_least`."""

    figure: str
    at_most: float | None = None
    at_least: float | None = None

    def met(self, figures: Figures) -> bool:
        """Check whether the goal was reached; False if it was not measured."""
        value = figures.get(self.figure)
        if value is None:
            return False
        if self.at_most is not None:
            return value <= self.at_most
        assert self.at_least is not None
        return value >= self.at_least

    def verdict(self, figures: Figures) -> str:
        """Return `reached`, `missed` or `unmeasured`."""
        if self.figure not in figures:
            return "unmeasured"
        return "reached" if self.met(figures) else "missed"

    def __str__(self) -> str:
        if self.at_most is not None:
            return f"{self.figure} <= {self.at_most:,.10g}"
        return f"{self.figure} >= {self.at_least:g}"


@dataclass(frozen=True, slots=True)
class Options:
    """Options of a run; the benchmark chooses those that are empty or 0.

    Attributes:
        scale: factor for the number of trials and for durations.
        nodes: cluster sizes.
        trials: trials per measurement.
        processes: number of processes that share the nodes.
        store: URL of an existing store to measure.
        delay: round trips to the store, in milliseconds.
    """

    scale: float = 1.0
    nodes: tuple[int, ...] = ()
    trials: int = 0
    processes: int = 0
    store: str = ""
    delay: tuple[int, ...] = ()


class Found(dict[str, float]):
    """The figures of a run so far. `on_change` is called after each assignment and `|=`."""

    def __init__(self) -> None:
        self.on_change: Callable[[], None] = lambda: None

    def __setitem__(self, name: str, value: float) -> None:
        super().__setitem__(name, value)
        self.on_change()

    def __ior__(self, more: Any) -> Self:  # type: ignore[override, misc]
        self.update(more)
        self.on_change()
        return self


@dataclass(slots=True)
class Run:
    """One run of one benchmark.

    Attributes:
        samples: all measured values, by name with unit.
        doing: what is being measured now, for the lines of progress.
    """

    options: Options = field(default_factory=Options)
    samples: dict[str, list[float]] = field(default_factory=dict)
    figures: Found = field(default_factory=Found)
    doing: str = "measuring"

    @property
    def scale(self) -> float:
        """Factor for durations."""
        return self.options.scale

    @property
    def store(self) -> str:
        """URL of an existing store to measure; empty: start a server."""
        return self.options.store

    def nodes(self, default: Sequence[int]) -> tuple[int, ...]:
        """Return the cluster sizes."""
        return self.options.nodes or tuple(default)

    def trials(self, default: int) -> int:
        """Return the number of trials per measurement."""
        return self.options.trials or max(2, round(default * self.scale))

    def processes(self, default: int) -> int:
        """Return the number of processes that share the nodes."""
        return self.options.processes or default

    def begin(self, what: str) -> None:
        """Say what is measured next."""
        self.doing = what
        note(what)

    def each(self, count: int, what: str) -> Iterator[int]:
        """Iterate over the numbers from 0, and count them in the lines of progress."""
        note(f"{what}: {count} times")
        for number in range(count):
            self.doing = f"{what}, {number + 1} of {count}"
            yield number

    def note(self, name: str, samples: Sequence[float], unit: str = "ms") -> Figures:
        """Save samples; return their median, 99th percentile and maximum as figures.

        Samples with a name such as `NAME_N` are also drawn by the number of nodes N.
        """
        if not samples:
            return {}
        self.samples.setdefault(f"{name}_{unit}", []).extend(samples)
        kept = self.samples[f"{name}_{unit}"]
        return {
            f"{name}_{label}_{unit}": percentile(kept, share)
            for label, share in (("median", 0.5), ("p99", 0.99), ("max", 1.0))
        }


@dataclass(frozen=True, slots=True)
class Benchmark:
    """A benchmark."""

    name: str
    about: str
    goals: Sequence[Goal]
    run: Callable[[Run], Awaitable[Figures]]
    draw: Callable[[Figures, Mapping[str, Sequence[float]]], Mapping[str, Figure]] | None = None
    lasts: str = ""
    takes: Sequence[str] = ()
    summarize: Callable[[Figures, Mapping[str, Sequence[float]]], Iterable[str]] | None = None

    def unused(self, options: Options) -> list[str]:
        """List the given options that the benchmark does not support."""
        return [one for one in _OPTIONS if getattr(options, one) and one not in self.takes]


def benchmarks() -> dict[str, Benchmark]:
    """Return all benchmarks, by name."""
    import benchmarks as package

    names = sorted(module.name for module in iter_modules(package.__path__))
    modules = {name: import_module(f"benchmarks.{name}") for name in names if name != "__main__"}
    return {
        name: Benchmark(
            name,
            module.ABOUT,
            module.GOALS,
            module.run,
            getattr(module, "draw", None),
            module.LASTS,
            module.TAKES,
            getattr(module, "summarize", None),
        )
        for name, module in modules.items()
        if hasattr(module, "ABOUT")
    }


def percentile(samples: Sequence[float], share: float) -> float:
    """Return the sample below which a share of all samples lies."""
    ordered = sorted(samples)
    return ordered[min(len(ordered) - 1, int(len(ordered) * share))]


def note(text: str) -> None:
    """Print a remark to stderr."""
    print(text, file=sys.stderr)
