"""Puts the result of a load test into words and into a picture."""

from __future__ import annotations

import statistics
from collections.abc import Iterator
from html import escape

from peerupgrade.loadtest.crowd import ALONE_MAX
from peerupgrade.loadtest.raises import STAGES, RaiseStage
from peerupgrade.loadtest.run import LoadTestResult
from peerupgrade.loadtest.summary import ANONYMOUS, incomplete, outage

_BUSY = 0.7  # the share of a processor from which the store counts as the bottleneck
_ROUND_TRIPS = 4  # a raise needs four if it is confirmed, or if its decision is not sent ahead
_WIDTH, _LEFT, _BAR, _ROW = 880, 330, 470, 28
_NODES_COLOUR, _STORE_COLOUR, _TEXT_COLOUR = "#1f6f8b", "#d9730d", "#222"
_AFTER_COLOUR = "#a6a6a6"
_LEGEND = {
    _STORE_COLOUR: "work of the store and the master",
    _NODES_COLOUR: "work of every node",
    _AFTER_COLOUR: "after all nodes have switched",
}


def findings(result: LoadTestResult) -> Iterator[str]:
    """Yield the answer of a load test, and then the sentences that explain it."""
    took_ms, limit_ms = statistics.median(result.raise_ms), statistics.median(result.limit_ms)
    answer = (
        f"{result.nodes:,} nodes have switched to a new version {_duration(took_ms)} after the last"
        f" one was upgraded (slowest of {len(result.raise_ms)}: {_duration(max(result.raise_ms))})."
    )
    yield f"{answer} {incomplete(result.cause)}" if result.cause else answer
    if result.confirmed_ms:
        confirmed_ms = statistics.median(result.confirmed_ms)
        yield f"All had confirmed their switch to the store after {_duration(confirmed_ms)}."
    yield (
        f"A minimal program without any checks needs {_duration(limit_ms)} for the same switch, on"
        " the same store and machine."
    )
    yield f"{_conditions(result)} For gossip, restarts and faults, add --scenario all."
    if result.nodes_max:
        yield (
            f"The store has connections and memory for about {_rounded(result.nodes_max)} nodes;"
            f" each needs up to {result.connections_per_node} connections."
        )
    for at, outage_ms in enumerate(result.store_outage_ms):
        if outage_ms:
            yield f"Note that {outage(f'1.{at + 1}', outage_ms, result.raise_ms[at])}"
    yield ANONYMOUS if result.is_store_anonymous else _advice(result)


def _conditions(result: LoadTestResult) -> str:
    """Say whether the nodes saved their state on disk or in memory, which affects the times."""
    if not result.state_in_memory:
        return "The nodes saved their state on this machine's disk, which they all share."
    return (
        "The nodes saved their state in memory (/dev/shm), so add the time of one disk write for"
        f" real nodes. Up to {ALONE_MAX} nodes are measured on a disk."
    )


def _advice(result: LoadTestResult) -> str:
    took_ms = statistics.median(result.raise_ms)
    if result.store_busy_share > _BUSY:
        return "The store is at the limit of its CPU. Use a faster one, or do not share it."
    if result.stages_ms["disk"] > took_ms / 3:
        return "The disk is slow. Put the state directories of the nodes on a faster one."
    if result.round_trip_ms * _ROUND_TRIPS > took_ms / 2:
        return "Round trips to the store take most of the time. Move it closer to the nodes."
    return (
        "The nodes' own work takes most of the time. Here they share the CPUs of one machine, so"
        " they are faster on machines of their own."
    )


def stage_rows(result: LoadTestResult) -> Iterator[tuple[str, str]]:
    """Yield a table row with the median time of each stage of the switch to a new version."""
    for stage in _measured(result):
        text = f"after the switch: {stage.text}" if stage.after_switch else stage.text
        yield text, _duration(result.stages_ms[stage.name])


def _measured(result: LoadTestResult) -> list[RaiseStage]:
    """Return the stages, without those that had ended before the previous one did."""
    return [stage for stage in STAGES if result.stages_ms[stage.name]]


def picture(result: LoadTestResult) -> str:
    """Draw the median time of each stage of the switch to a new version, as an SVG bar chart."""
    whole_ms = sum(result.stages_ms.values()) or 1.0
    legend_y = 60 + _ROW * len(_measured(result))
    height = legend_y + _ROW
    elements = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {_WIDTH} {height}"'
        ' font-family="sans-serif" font-size="14">',
        f'<rect width="{_WIDTH}" height="{height}" fill="white"/>',
        _text(12, 28, f"A new version reaches {result.nodes:,} nodes: median time of each stage"),
    ]
    before_ms = 0.0
    for row, stage in enumerate(_measured(result)):
        took_ms, y = result.stages_ms[stage.name], 48 + _ROW * row
        x, width = _LEFT + _BAR * before_ms / whole_ms, max(1.0, _BAR * took_ms / whole_ms)
        colour = _colour(stage)
        elements += [
            _text(12, y + 15, stage.text),
            f'<rect x="{x:.1f}" y="{y}" width="{width:.1f}" height="{_ROW - 8}" fill="{colour}"/>',
            _text(x + width + 6, y + 15, _duration(took_ms)),
        ]
        before_ms += took_ms
    for number, (colour, meaning) in enumerate(_LEGEND.items()):
        left = 12 + number * _WIDTH // len(_LEGEND)
        elements += [
            f'<rect x="{left}" y="{legend_y}" width="14" height="14" fill="{colour}"/>',
            _text(left + 20, legend_y + 12, meaning),
        ]
    return "\n".join([*elements, "</svg>", ""])


def _colour(stage: RaiseStage) -> str:
    if stage.after_switch:
        return _AFTER_COLOUR
    return _NODES_COLOUR if stage.by_nodes else _STORE_COLOUR


def _text(x: float, y: float, words: str) -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" fill="{_TEXT_COLOUR}">{escape(words)}</text>'


def _duration(ms: float) -> str:
    if ms < 0.1:
        return "under 0.1 ms"
    return f"{ms / 1000:.1f} s" if ms >= 1000 else f"{ms:.0f} ms" if ms >= 10 else f"{ms:.1f} ms"


def _rounded(count: int) -> str:
    """Format a count rounded to two significant digits, because it is only an extrapolation."""
    digits = len(str(count))
    return f"{round(count, 2 - digits) if digits > 2 else count:,}"
