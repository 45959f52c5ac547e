"""Draws a rollout: a row for each node, with its steps over time."""

from __future__ import annotations

from collections.abc import Iterator
from math import ceil

from peerupgrade.api.raise_picture import draw_text, round_interval
from peerupgrade.api.structs.upgrade import Timeline, TimelinePart
from peerupgrade.core.model.step_names import shown_step

_MARGIN, _RIGHT, _BOTTOM, _LEGEND_TOP, _LINE = 12, 40, 34, 70, 22
_ROWS_HEIGHT_MAX, _ROW_MIN, _ROW_MAX, _NAMED_MIN = 1400, 3, 24, 11
_NAME_CHARS_MAX, _CHAR_WIDTH = 16, 7
_AXIS_MARK_WIDTH = 90
COLOURS = {
    "drain": "#7fb2e5",
    "install": "#1f6feb",
    "restart": "#7a5bbd",
    "verify": "#0f8a8a",
    "undrain": "#9bd3a8",
    "failed": "#c62828",
    "": "#9aa5b1",
}
_LEGEND = (*COLOURS, "paused")
_STYLE = """
text { font: 14px sans-serif; fill: #222 }
text.name { font-size: 12px }
.title { font-size: 17px; font-weight: bold }
.grid { stroke: #8884 }
.paused { fill: #8883 }
@media (prefers-color-scheme: dark) { text { fill: #ddd } }
"""
_UNITS = ((3600, "h"), (60, "min"), (1, "s"))


def rollout_picture(cluster: str, timeline: Timeline, width: int) -> str:
    """Draw the upgrade steps of each node over time, as SVG for light and dark backgrounds."""
    lasted_s, count = max(timeline.duration_s or 0.0, 1.0), max(1, len(timeline.nodes))
    row = max(_ROW_MIN, min(_ROW_MAX, _ROWS_HEIGHT_MAX / count))
    names = [_short(node.name) if row >= _NAMED_MIN else "" for node in timeline.nodes]
    left = _MARGIN + 8 + _CHAR_WIDTH * max(map(len, names), default=0)
    legend, top = _legend(width)
    bottom = top + row * count
    scale = (width - left - _RIGHT) / lasted_s
    began = (timeline.started_at or "")[:16].replace("T", " ")
    nodes = "1 node" if len(timeline.nodes) == 1 else f"{len(timeline.nodes)} nodes"
    details = f"{nodes}, {timeline.outcome or 'in progress'}, {began}Z"

    def bar(part: TimelinePart, y: float, height: float, look: str) -> str:
        x, length = left + part.from_s * scale, max(0.5, (part.to_s - part.from_s) * scale)
        return f'<rect x="{x:.1f}" y="{y:.1f}" width="{length:.1f}" height="{height:.1f}" {look}/>'

    def rows() -> Iterator[str]:
        for at, node in enumerate(timeline.nodes):
            y = top + at * row
            if names[at]:
                yield draw_text(left - 8, y + row / 2 + 4, names[at], "name", "end")
            for part in node.parts:
                yield bar(part, y + row * 0.1, row * 0.8, f'fill="{COLOURS[part_kind(part)]}"')

    def axis() -> Iterator[str]:
        unit_s, unit = next((entry for entry in _UNITS if lasted_s >= 3 * entry[0]), _UNITS[-1])
        marks = max(3, (width - left) // _AXIS_MARK_WIDTH)
        step = max(1, ceil(round_interval(lasted_s / unit_s / marks)))
        for number in range(0, int(lasted_s / unit_s) + 1, step):
            x = left + number * unit_s * scale
            yield f'<path class="grid" d="M{x:.1f},{top} V{bottom:.1f}"/>'
            yield draw_text(x, bottom + 20, f"{number} {unit}" if number else "0", anchor="middle")

    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {bottom + _BOTTOM:.0f}"'
            ' role="img">',
            f"<style>{_STYLE}</style>",
            draw_text(_MARGIN, 26, f"{cluster}: {timeline.title}", "title"),
            draw_text(_MARGIN, 48, details, "name"),
            *legend,
            *(bar(pause, top, bottom - top, 'class="paused"') for pause in timeline.pauses),
            *axis(),
            *rows(),
            "</svg>",
            "",
        ]
    )


def part_kind(part: TimelinePart) -> str:
    """Return the name that selects the colour of a bar in the chart of the nodes' upgrade steps.

    That is the bar's upgrade step, "failed" if the step has failed or its result is unknown, or ""
    if the step has no colour of its own.
    """
    step, _, state = part.what.partition(" ")
    if state in ("failed", "unknown"):
        return "failed"
    step = shown_step(step)
    return step if step in COLOURS else ""


def _short(name: str) -> str:
    return name if len(name) <= _NAME_CHARS_MAX else f"{name[: _NAME_CHARS_MAX - 1]}…"


def _legend(width: int) -> tuple[list[str], int]:
    """Return the SVG elements of the legend, wrapped to `width`, and the y coordinate below it."""
    x, y, elements = _MARGIN, _LEGEND_TOP, list[str]()
    for name in _LEGEND:
        length = 40 + 8 * len(name or "other")
        if x + length > width:
            x, y = _MARGIN, y + _LINE
        look = f'fill="{COLOURS[name]}"' if name in COLOURS else 'class="paused"'
        elements.append(f'<rect x="{x}" y="{y - 12}" width="14" height="14" {look}/>')
        elements.append(draw_text(x + 20, y, name or "other"))
        x += length
    return elements, y + _LINE
