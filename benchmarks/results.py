"""Saves results of a run, and compares two of them."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from benchmarks import pictures
from benchmarks.frame import Benchmark, Figures, percentile
from benchmarks.pictures import Samples
from peerupgrade.loadtest.baseline import chance

_CHANCE = 0.01  # significance level
_NOTABLE = 0.05  # smaller changes of the median are ignored


# --- saving ---------------------------------------------------------------------------------------


def save(benchmark: Benchmark, figures: Figures, samples: Samples, folder: Path) -> None:
    """Save figures and samples as JSON, and as a table."""
    folder.mkdir(parents=True, exist_ok=True)
    goals = {str(goal): goal.verdict(figures) for goal in benchmark.goals}
    saved = {"benchmark": benchmark.name, "figures": dict(figures), "goals": goals}
    (folder / "figures.json").write_text(json.dumps(saved, indent=2) + "\n")
    (folder / "samples.json").write_text(json.dumps({k: list(v) for k, v in samples.items()}))
    (folder / "table.md").write_text(_table(benchmark, figures))


def keep(benchmark: Benchmark, figures: Figures, samples: Samples, folder: Path) -> list[Path]:
    """Save the final results with their pictures, and return the pictures' paths."""
    save(benchmark, figures, samples, folder)
    drawn = benchmark.draw(figures, samples) if benchmark.draw else pictures.default(samples)
    for name, picture in drawn.items():
        picture.savefig(folder / f"{name}.png")
    return [folder / f"{name}.png" for name in drawn]


def _table(benchmark: Benchmark, figures: Figures) -> str:
    rows = [f"| {name} | {value:,.3f} |" for name, value in figures.items()]
    goals = [f"- {goal.verdict(figures)}: {goal}" for goal in benchmark.goals]
    lines = [f"# {benchmark.name}", "", benchmark.about, "", "| figure | value |", "|---|---:|"]
    return "\n".join([*lines, *rows, "", *goals, ""])


# --- comparing ------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Change:
    """Difference of a series. `verdict`: `same`, `lower`, `higher`, or "" without samples."""

    name: str
    before: float
    after: float
    verdict: str

    def __str__(self) -> str:
        ratio = f"x {self.after / self.before:.2f}" if self.before else ""
        return f"{self.name:<44}{self.before:>14,.3f}{self.after:>14,.3f}  {ratio:<9}{self.verdict}"


def compare(before: Path, after: Path) -> tuple[list[Change], list[str]]:
    """Compare two results of the same benchmark.

    Returns:
        The differences, and the goals that are no longer reached.

    Raises:
        ValueError: the results belong to different benchmarks, or cannot be read.
    """
    (old, old_samples), (new, new_samples) = _read(before), _read(after)
    if old["benchmark"] != new["benchmark"]:
        raise ValueError(
            f"{before} is a result of {old['benchmark']}, but {after} of {new['benchmark']}"
        )
    changes = list(_changes_of_samples(old_samples, new_samples))
    for name, value in old["figures"].items():
        if name in new["figures"] and not _of_samples(name, old_samples):
            changes.append(Change(name, value, new["figures"][name], ""))
    lost = [
        goal
        for goal, verdict in old["goals"].items()
        if verdict == "reached" and new["goals"].get(goal) != "reached"
    ]
    return changes, lost


def _read(folder: Path) -> tuple[dict[str, Any], dict[str, list[float]]]:
    try:
        figures = json.loads((folder / "figures.json").read_text())
        return figures, json.loads((folder / "samples.json").read_text())
    except (OSError, ValueError) as error:
        raise ValueError(f"{folder} is not the result of a benchmark: {error}") from error


def _of_samples(figure: str, samples: Samples) -> bool:
    return any(figure.replace(f"_{label}_", "_") in samples for label in ("median", "p99", "max"))


def _changes_of_samples(old: Samples, new: Samples) -> Iterator[Change]:
    for name, before in old.items():
        if name in new:
            medians = percentile(before, 0.5), percentile(new[name], 0.5)
            yield Change(name, *medians, _verdict(before, new[name]))


def _verdict(before: Sequence[float], after: Sequence[float]) -> str:
    """Return `lower` or `higher` if the difference is significant and notable."""
    old, new = percentile(before, 0.5), percentile(after, 0.5)
    if abs(new - old) < _NOTABLE * abs(old) or chance(before, after) >= _CHANCE:
        return "same"
    return "lower" if new < old else "higher"
