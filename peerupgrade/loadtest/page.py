"""Shows the results of scenarios as one HTML page, without scripts or outside resources.

The plots are SVG that stretches with the page, while their labels are ordinary text. So they stay
readable on a narrow screen, and follow a dark theme.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from html import escape
from importlib.resources import files

from peerupgrade.loadtest import summary
from peerupgrade.loadtest.results import MOMENTS, ScenarioResult, ScenarioResults
from peerupgrade.loadtest.scenarios import SCENARIOS
from peerupgrade.loadtest.summary import Axis

_TITLES = {
    "switched": "Nodes that have switched",
    "confirmed": "Nodes that have confirmed their switch",
    "heard": "Nodes that have heard of the last upgrade by gossip",
}
_BINS, _SIZE = 60, 1000
_SCALE = "Time from the upgrade of the last node, on a logarithmic scale"


def page(results: ScenarioResults, baseline: ScenarioResults | None, failed: Sequence[str]) -> str:
    """Return the page. `failed` has the names of the scenarios that have failed the test."""
    title = f"Convergence of {results.conditions.nodes:,} nodes"
    style = files(__package__).joinpath("page.css").read_text("utf-8")
    samples = [ms for one in results.scenarios for m in MOMENTS for ms in one.samples_ms(m)]
    axis = Axis(samples or [1.0])
    alarms = [f"FAILED: the load test has failed in {', '.join(failed)}."] if failed else []
    alarms += [] if results.is_complete else [summary.incomplete(results.cause)]
    verdicts = "".join(
        f'<li class="{"failed" if one.name in failed else "passed"}">'
        f"{escape(summary.verdict(one))}</li>"
        for one in results.scenarios
    )
    parts = [
        '<!doctype html><html lang="en"><meta charset="utf-8">',
        '<meta name="viewport" content="width=device-width, initial-scale=1">',
        f'<link rel="icon" href="data:,"><style>{style}</style>',
        f"<title>{'FAILED: ' if failed else ''}{title}</title>",
        f"<main><h1>{title}</h1>",
        *(f'<p class="alarm">{escape(text)}</p>' for text in alarms),
        f"<ul>{verdicts}</ul>",
        _each("p", summary.comparison(results, baseline) if baseline else ()),
        "<h2>Share of the nodes over time</h2>",
        *(_curves(results, moment, axis) for moment in _TITLES),
        f"<h2>Times</h2><p>{summary.TITLE}.</p>",
        _table("times", summary.HEADINGS, summary.rows(results)),
        _each("p", summary.footnotes(results)),
        "<h2>Distributions</h2>",
        *(_distributions(scenario, axis) for scenario in results.scenarios),
        "<h2>Load on the store</h2>",
        _each("p", summary.store_load(results)),
        "<h2>Caveats</h2>",
        _each("p", summary.caveats(results)),
        "<h2>Conditions</h2>",
        _table("conditions", (), summary.condition_rows(results.conditions)),
        "</main></html>\n",
    ]
    return "\n".join(parts)


def _each(tag: str, texts: Iterable[str]) -> str:
    return "".join(f"<{tag}>{escape(text)}</{tag}>" for text in texts)


def _table(kind: str, headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    body = "".join(f"<tr>{_each('td', row)}</tr>" for row in rows)
    return f'<div class="{kind}"><table><tr>{_each("th", headings)}</tr>{body}</table></div>'


def _curves(results: ScenarioResults, moment: str, axis: Axis) -> str:
    paths, legend = "", ""
    nodes = results.conditions.nodes - (moment == "heard")  # the last node does not hear itself
    for scenario in results.scenarios:
        # A node that was left behind has no sample, and keeps the curve from reaching the top.
        expected, ordered = nodes * len(scenario.raises), sorted(scenario.samples_ms(moment))
        steps = {
            round(axis.place(ms) * _SIZE): round(_SIZE * (1 - reached / expected))
            for reached, ms in enumerate(ordered, 1)
        }
        line = "".join(f"H{x}V{y}" for x, y in steps.items())
        paths += f'<path class="curve {scenario.name}" d="M0 {_SIZE}{line}H{_SIZE}"/>'
        key = f'<svg><path class="curve {scenario.name}" d="M0 5H28"/></svg>'
        legend += f"<span>{key}{scenario.name}</span>"
    shares = f'<div class="shares">{_each("span", ("100 %", "50 %", "0 %"))}</div>'
    plot = _svg(
        axis, f'<path class="grid" d="M0 0H{_SIZE}M0 500H{_SIZE}"/>{paths}', _TITLES[moment]
    )
    return (
        f'<h3>{_TITLES[moment]}</h3><p class="legend">{legend}</p>'
        f'<div class="plot curves">{shares}{plot}{_labels(axis)}</div>'
    )


def _distributions(scenario: ScenarioResult, axis: Axis) -> str:
    rows, width = "", _SIZE / _BINS
    for moment in scenario.times:
        bars = "".join(
            f"M{at * width:.0f} {_SIZE}v-{max(50, height * 850):.0f}h{width - 2:.0f}V{_SIZE}"
            for at, height in enumerate(axis.heights(scenario.samples_ms(moment), _BINS))
            if height
        )
        path = f'<path class="bars {scenario.name}" d="{bars}"/>'
        rows += f"<span>{moment}</span>{_svg(axis, path, f'When the nodes have {moment}')}"
    about = escape(SCENARIOS[scenario.name].about)
    return f'<h3>{scenario.name}</h3><p>{about}</p><div class="plot">{rows}{_labels(axis)}</div>'


def _svg(axis: Axis, content: str, name: str) -> str:
    def lines(digits: Sequence[int]) -> str:
        return "".join(f"M{axis.place(ms) * _SIZE:.0f} 0V{_SIZE}" for ms in axis.ticks_ms(digits))

    return (
        f'<svg role="img" aria-label="{name}" viewBox="0 0 {_SIZE} {_SIZE}"'
        f' preserveAspectRatio="none"><path class="grid fine" d="{lines(range(2, 10))}"/>'
        f'<path class="grid" d="{lines([1])}H0"/>{content}</svg>'
    )


def _labels(axis: Axis) -> str:
    """Return the labels of the time axis and its name. A narrow screen has room for fewer."""
    decades = axis.ticks_ms([1])
    between = "between" if axis.decades == 1 else "between crowded"
    labels = "".join(
        f'<span class="{"decade" if ms in decades else between}"'
        f' style="left: {axis.place(ms):.1%}">{summary.time_text(ms)}</span>'
        for ms in axis.ticks_ms([1, 2, 5] if axis.decades < 5 else [1, 3])
    )
    return f'<div class="axis">{labels}</div><p class="scale">{_SCALE}</p>'
