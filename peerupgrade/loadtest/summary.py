"""Puts the results of scenarios into a table and sentences, for the terminal and the HTML page."""

from __future__ import annotations

import statistics
from collections.abc import Iterator, Sequence
from dataclasses import astuple
from math import ceil, floor, inf, log10

from peerupgrade.base.wording.sentences import counted
from peerupgrade.loadtest.results import (
    Conditions,
    ScenarioResult,
    ScenarioResults,
    StoreLoad,
)
from peerupgrade.loadtest.scenarios import SCENARIOS, LostBroadcast

TITLE = "Milliseconds from the upgrade of the last node, for every node in every raise"
HEADINGS = ("scenario", "until", "median", "p90", "p99", "max", "samples")
ANONYMOUS = (
    "The store hides its identity, because scripts cannot use INFO. So each raise waits on purpose"
    " for six seconds, or for a longer lease_s, in which the nodes would notice a failover."
)
_CONCLUSIVE = ("slower", "faster")
_UNCOMPARED = ("began", "round trip to the store")


def headline(conditions: Conditions) -> str:
    """Say what was tested."""
    store, settings = conditions.store or "a temporary store", conditions.settings
    leases = f"lock_ttl_s {settings['lock_ttl_s']}, lease_s {settings['lease_s']}"
    return f"{conditions.nodes:,} nodes with gossip on {store} ({leases})"


def rows(results: ScenarioResults) -> Iterator[tuple[str, ...]]:
    """Yield the table's rows. An asterisk marks a percentile for which samples are too few."""
    for scenario in results.scenarios:
        for moment, times in scenario.times.items():
            p90, p99 = (
                number_text(ms) + "*" * (times.samples < needed)
                for ms, needed in ((times.p90_ms, 10), (times.p99_ms, 100))
            )
            median, most = number_text(times.median_ms), number_text(times.max_ms)
            yield (
                scenario.name,
                moment,
                median,
                p90,
                p99,
                most,
                f"{times.samples:,}",
            )


def footnotes(results: ScenarioResults) -> Iterator[str]:
    """Explain the asterisk, if the table has one."""
    if any(cell.endswith("*") for row in rows(results) for cell in row):
        yield "* With so few samples, this is the maximum. Use more --versions."


def number_text(number: float) -> str:
    """Format a number with a decimal only if it is small."""
    return f"{number:,.0f}" if abs(number) >= 10 else f"{number:.1f}"


def time_text(ms: float) -> str:
    """Format a round time for an axis."""
    return f"{ms / 1000:g} s" if ms >= 1000 else f"{ms:g} ms"


class Axis:
    """A logarithmic axis of time over whole decades, because faults change times a hundredfold."""

    def __init__(self, samples_ms: Sequence[float]) -> None:
        self._low = floor(log10(max(1.0, min(samples_ms))))
        self.decades = max(1, ceil(log10(max(1.0, *samples_ms))) - self._low)

    def place(self, ms: float) -> float:
        """Return the position of a time on the axis, from 0 to 1."""
        return (log10(max(1.0, ms)) - self._low) / self.decades

    @property
    def labels(self) -> list[str]:
        """The times at the ends of all decades."""
        return [time_text(ms) for ms in self.ticks_ms([1])]

    def ticks_ms(self, digits: Sequence[int]) -> list[float]:
        """Return the times that begin with one of these digits, and the end of the axis."""
        powers = [10.0 ** (self._low + step) for step in range(self.decades + 1)]
        return [*(power * digit for power in powers[:-1] for digit in digits), powers[-1]]

    def heights(self, samples_ms: Sequence[float], bins: int) -> list[float]:
        """Return a histogram whose highest bin is 1."""
        counts = [0] * bins
        for ms in samples_ms:
            counts[min(bins - 1, int(self.place(ms) * bins))] += 1
        return [count / max(1, *counts) for count in counts]


def histogram(results: ScenarioResults, blocks: str = " ▁▂▃▄▅▆▇█") -> Iterator[str]:
    """Yield one line for each scenario that shows when its nodes have switched, and the axis."""
    samples = {one.name: one.samples_ms("switched") for one in results.scenarios}
    if not any(samples.values()):
        return
    axis = Axis([ms for of_scenario in samples.values() for ms in of_scenario])
    step, indent = 48 // axis.decades, max(map(len, samples)) + 2
    yield "When the nodes switched, on a logarithmic scale"
    for name, of_scenario in samples.items():
        heights = axis.heights(of_scenario, step * axis.decades)
        bars = "".join(blocks[ceil(height * (len(blocks) - 1))] for height in heights)
        yield f"{name:{indent}}{bars}".rstrip()
    yield " " * indent + "".join(f"|{label}".ljust(step) for label in axis.labels).rstrip()


def verdicts(results: ScenarioResults) -> Iterator[str]:
    """Yield the answer for each scenario: whether all nodes have switched, and how fast."""
    if not results.is_complete:
        yield incomplete(results.cause)
    yield from map(verdict, results.scenarios)


def verdict(scenario: ScenarioResult) -> str:
    """Return the answer for one scenario, which begins with its failures if it has any."""
    failures = " ".join([f"{scenario.name} FAILED:", *scenario.violations, *scenario.exceeded])
    if scenario.violations:
        return failures
    times = scenario.times["switched"]
    seen = (
        f"switched in {counted(len(scenario.raises), 'raise')}, and none early. The median node"
        f" needed {number_text(times.median_ms)} ms from the last upgrade, and the slowest"
        f" {number_text(times.max_ms)} ms."
    )
    if fault := SCENARIOS[scenario.name].struck:
        struck = sum(len(one.struck) for one in scenario.raises)
        seen += f" A node was {fault} {counted(struck, 'time')}."
    if scenario.exceeded:
        return f"{failures} Every node {seen}"
    return f"{scenario.name}: every node {seen}"


def incomplete(cause: str) -> str:
    """Say that a run has ended early, and why."""
    return f"INCOMPLETE: the test ended early ({cause}). This is only what it had measured by then."


def outage(version: str, outage_ms: float, switched_ms: float) -> str:
    """Describe a raise that has met a restart or a failover of the store."""
    return (
        f"the upgrade to {version} met an outage of the store, such as a restart or a failover. The"
        f" store was unreachable or unverified for {number_text(outage_ms)} ms, and the slowest"
        f" node switched {number_text(switched_ms)} ms after the last upgrade."
    )


def remarks(results: ScenarioResults) -> Iterator[str]:
    """Yield what a reader must know to interpret the times of single scenarios."""
    for scenario in results.scenarios:
        yield from (f"{scenario.name}: {text}" for text in _remarks(scenario, results.conditions))


def _remarks(scenario: ScenarioResult, conditions: Conditions) -> Iterator[str]:
    for one in scenario.raises:
        if one.store_outage_ms:
            slowest_ms = max(one.times_ms["switched"].values(), default=inf)
            yield outage(one.version, one.store_outage_ms, slowest_ms)
    elected = [one.elected_ms for one in scenario.raises if one.elected_ms]
    returned = [one.returned_ms for one in scenario.raises if one.returned_ms]
    if elected and returned:
        has_lease = float(conditions.settings["lease_s"])
        yield (
            f"the next master was elected after {number_text(statistics.median(elected))} ms, and"
            f" the killed node was back after {number_text(statistics.median(returned))} ms"
            " (medians). The second time is only the test's own restart of a process. A raise"
            " waits for the election, and until the dead node is back"
            + (" or its lease has ended." if has_lease else "; without lease_s, that has no limit.")
        )
    if scenario.name == LostBroadcast.name and conditions.adds_gossip:
        yield (
            "this result does not hold for your nodes on several machines. With your settings,"
            " they do not gossip with each other, so one that has lost the store does not switch."
            " See gossip_between_machines."
        )


def store_load(results: ScenarioResults) -> Iterator[str]:
    """Yield the load on the store at rest, and in a raise of the first scenario."""
    if results.store_at_rest is None:
        yield "The load on the store is unknown, because it did not answer INFO."
        return
    yield f"The store at rest: {_load_text(results.store_at_rest)}."
    first = results.scenarios[0]
    if loads := [astuple(one.store) for one in first.raises if one.store is not None]:
        usual = StoreLoad(*map(statistics.median_low, zip(*loads, strict=True)))
        took = f"{number_text(usual.duration_s * 1000)} ms"
        yield f"For the {took} of a raise ({first.name}): {_load_text(usual)}."


def _load_text(load: StoreLoad) -> str:
    return (
        f"{load.commands_per_s:,.0f} commands and {number_text(load.bytes_per_s / 1000)} kB per"
        f" second, {load.connections:,} connections, {number_text(load.cpu_share * 100)} % of a"
        " processor"
    )


def caveats(results: ScenarioResults) -> Iterator[str]:
    """Yield the limits of the measurement, beginning with those of single scenarios."""
    conditions = results.conditions
    yield from remarks(results)
    yield (
        '"Heard" can come after "switched": the store announces a raise, and gossip holds back its'
        " news of the last upgrade meanwhile. Only the master of master-last and master-killed"
        " restarts; all other nodes are told their new version while they run."
    )
    if conditions.other_settings:
        yield f"The test differs from your settings in {', '.join(conditions.other_settings)}."
    if conditions.is_store_anonymous:
        yield ANONYMOUS
    for warning in results.warnings:
        yield f"A warning about the {warning}."
    if bound := [one.name for one in results.scenarios if one.is_machine_bound]:
        yield (
            f"The test's own processors were the bottleneck in {', '.join(bound)}: for most of a"
            " raise, nodes computed or waited for each other. Nodes with"
            " machines of their own are faster, and load the store in a shorter burst. To get"
            " closer to that, use more --hosts."
        )
    if conditions.state_in_memory:
        yield "The nodes saved their state in memory, so add one write to your disk."
    if conditions.hosts:
        yield (
            f"The clocks of the hosts were compared before each raise. A time can still be off by"
            f" up to {conditions.clock_error_ms:.2f} ms."
        )


def comparison(results: ScenarioResults, baseline: ScenarioResults) -> Iterator[str]:
    """Yield the medians of both runs, and what their difference means."""
    then, now = (dict(condition_rows(run.conditions)) for run in (baseline, results))
    for name in now | then:
        old, new = then.get(name, "none"), now.get(name, "none")
        if name not in _UNCOMPARED and old != new:
            yield f"The baseline differs in {name}: {old} instead of {new}."
    for scenario in results.scenarios:
        yield f"{scenario.name} against the baseline: {_differences(scenario)}."
    if any(d.verdict not in _CONCLUSIVE for one in results.scenarios for d in one.differences):
        yield (
            "These are the medians of the raises. Where the test cannot tell a difference from"
            " noise, give both runs more --versions, or an idle machine. A difference below a"
            " quarter, or below 5 ms, never counts."
        )


def _differences(scenario: ScenarioResult) -> str:
    told = "; ".join(
        f"{one.moment} after {number_text(one.now_ms)} ms instead of {number_text(one.baseline_ms)}"
        f" ({one.verdict if one.verdict in _CONCLUSIVE else 'cannot tell'})"
        for one in scenario.differences
    )
    return f"the slowest node {told}" if told else "there is nothing to compare with"


def condition_rows(conditions: Conditions) -> Iterator[tuple[str, str]]:
    """Yield the name and the value of each condition."""
    yield "began", conditions.began
    yield "peerupgrade", conditions.release
    yield "nodes", f"{conditions.nodes:,}, all with gossip"
    yield "hosts", ", ".join(conditions.hosts) or "the machine of the command"
    yield "processes per host", str(conditions.processes)
    yield "state of the nodes", "in memory" if conditions.state_in_memory else "on a disk"
    yield "store", conditions.store or "a new server on the same machine"
    yield "round trip to the store", f"{conditions.round_trip_ms:.2f} ms"
    yield from conditions.settings.items()
