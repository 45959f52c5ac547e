"""The result of a run, as a table and as plain values."""

from rich.console import Console
from rich.table import Table

COUNTED = (
    "turns of rollouts",
    "raises",
    "operations",
    "notes written",
    "notes read",
    "acting version read",
)
_ALL_POINTS_WITHIN_S = 1500.0


def summary(verdict, run):
    """Everything that is shown, as plain values."""
    return {
        **verdict.counts,
        "seconds": verdict.seconds,
        "faults": {name: verdict.faults[name] for name in run.kinds},
        "crash points": {name: verdict.points[name] for name in run.crash_points},
        "crash points never reached": [
            name for name in run.crash_points if not verdict.points[name]
        ],
        "cut off without a lease (see the guide: guarantees)": verdict.exemptions,
        "violations": verdict.violations,
        "values lost": verdict.values_lost,
    }


def gaps(verdict, run, seconds):
    """What such a run should have brought about and did not: then it says nothing about that.

    Some crash points come seldom, so a short run need not reach them.
    """
    counts = verdict.counts
    found = [name for name in run.counted if not counts[name]]
    if counts["upgrades completed"] < seconds / run.upgrade_within_s:
        found.append(f"only {counts['upgrades completed']} upgrades completed")
    if seconds >= run.all_kinds_within_s:
        found += [name for name in run.kinds if not verdict.faults[name]]
    if seconds >= _ALL_POINTS_WITHIN_S:
        found += [name for name in run.crash_points if not verdict.points[name]]
    return found


def show(verdict, run, console=None):
    """The table."""
    said = summary(verdict, run)
    table = Table(show_header=False)
    table.add_column()
    table.add_column(justify="right")
    for name in verdict.counts:
        table.add_row(name, f"{said[name]:,}")
    for name, seconds in verdict.seconds.items():
        table.add_row(name, f"{seconds:.2f} s")
    _add_section(table, "faults injected", said["faults"])
    _add_section(table, "crash points reached", said["crash points"])
    table.add_section()
    never = said["crash points never reached"]
    table.add_row("crash points never reached", str(len(never)))
    table.add_row("cut off without a lease (see the guide: guarantees)", str(verdict.exemptions))
    table.add_row("violations", str(len(verdict.violations)))
    table.add_row("values lost", str(verdict.values_lost))
    console = console or Console()
    console.print(table)
    for name in never:
        console.print(f"never reached: {name}")
    for violation in verdict.violations:
        console.print(f"violation: {violation}", markup=False, highlight=False)


def _add_section(table, title, numbers):
    table.add_section()
    table.add_row(title, f"{sum(numbers.values()):,}")
    for name, number in numbers.items():
        table.add_row(f"  {name}", f"{number:,}")
