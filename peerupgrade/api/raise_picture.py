"""Draws a rise of the acting version: how many members had reached each phase, over time."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from math import ceil
from textwrap import wrap
from xml.sax.saxutils import escape

from peerupgrade.core.explain.raise_timeline import RaiseTimeline
from peerupgrade.core.model.names import escape_control_characters

WIDTH = 900
_LEFT, _RIGHT, _BOTTOM, _CURVES_HEIGHT = 60, 30, 50, 270
_LINE, _TITLE_TOP, _TITLE_CHAR_WIDTH, _LEGEND_WIDTH, _MARGIN = 24, 28, 10, 200, 12
_AXIS_MARK_WIDTH, _AXIS_MARKS_MAX = 60, 6
_AXIS_INTERVALS = (1, 2, 5)
_STYLE = """
text { font: 14px sans-serif; fill: #222 }
path { fill: none; stroke: #888 }
.title { font-size: 17px; font-weight: bold }
.moment { stroke-dasharray: 4 4 }
path.acknowledged { stroke: #0072b2; stroke-width: 2.5 }
path.persisted { stroke: #009e73; stroke-width: 2.5 }
path.switched { stroke: #cc79a7; stroke-width: 2.5 }
path.confirmed { stroke: #d55e00; stroke-width: 2.5 }
text.acknowledged { fill: #0072b2 }
text.persisted { fill: #00724f }
text.switched { fill: #a0427a }
text.confirmed { fill: #b34700 }
@media (prefers-color-scheme: dark) {
  text { fill: #ddd }
  text.acknowledged { fill: #56b4e9 }
  text.persisted { fill: #2fd3a3 }
  text.switched { fill: #e79cc6 }
  text.confirmed { fill: #ff9e4a }
}
"""


@dataclass(frozen=True, slots=True)
class _Area:
    """The plotting area of the chart that shows how the members switched to a new version.

    Attributes:
        width: The width of the whole picture, in pixels.
        top: The y coordinate of the upper edge of the area.
        end_ms: The time at the right end of the time axis.
    """

    width: int  # of the picture
    top: int
    end_ms: float

    @property
    def bottom(self) -> int:
        """The y coordinate of the lower edge of the chart, which stands for zero members."""
        return self.top + _CURVES_HEIGHT

    @property
    def right(self) -> int:
        """The x coordinate of the right edge of the chart, where the time axis ends."""
        return self.width - _RIGHT

    def x(self, ms: float) -> float:
        """Return the x coordinate of a time in milliseconds."""
        return _LEFT + (self.right - _LEFT) * min(1.0, ms / self.end_ms)

    def y(self, share: float) -> float:
        """Return the y coordinate of a share of the members, from 0 to 1."""
        return self.bottom - _CURVES_HEIGHT * share


def raise_picture(timeline: RaiseTimeline, width: int = WIDTH) -> str:
    """Draw the nodes' switches as an SVG that is legible on light and dark backgrounds."""
    version = timeline.version
    title = (
        f"{timeline.nodes:,} nodes switch from {timeline.before} to {timeline.version}"
        f" in {timeline.settled_ms:,.0f} ms"
    )
    curves = (
        ("acknowledged", "have acknowledged it", timeline.acknowledged_ms),
        ("persisted", f"have {version} on disk", timeline.persisted_ms),
        ("switched", f"operate at {version}", timeline.switched_ms),
        ("confirmed", "have confirmed it", timeline.confirmed_ms),
    )
    columns = max(1, min(len(curves), (width - _LEFT) // _LEGEND_WIDTH))
    left = _LEFT if columns == len(curves) else _MARGIN
    titles = wrap(title, (width - left) // _TITLE_CHAR_WIDTH)
    legend_top = _TITLE_TOP + _LINE * len(titles)
    area = _Area(
        width,
        legend_top + _LINE * (1 + ceil(len(curves) / columns)),
        max(timeline.settled_ms, 1.0),
    )
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {area.bottom + _BOTTOM}"'
            ' role="img">',
            f"<title>{escape(title)}</title><style>{_STYLE}</style>",
            *(
                draw_text(left, _TITLE_TOP + at * _LINE, line, "title")
                for at, line in enumerate(titles)
            ),
            *_axes(area, timeline.nodes),
            *_moment(area, timeline.raised_ms, "the acting version rises"),
            *(
                draw_text(
                    left + at % columns * _LEGEND_WIDTH,
                    legend_top + at // columns * _LINE,
                    words,
                    kind,
                )
                for at, (kind, words, _) in enumerate(curves)
            ),
            *(line for kind, _, times_ms in curves for line in _curve(area, kind, times_ms)),
            "</svg>",
            "",
        ]
    )


def draw_text(x: float, y: float, words: str, kind: str = "", anchor: str = "start") -> str:
    """Return an SVG `<text>` element at a position; `kind` is its CSS class."""
    place = f'x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}"'
    return f'<text {place} class="{kind}">{escape(escape_control_characters(words))}</text>'


def _axes(area: _Area, nodes: int) -> Iterator[str]:
    yield (
        f'<path class="axis" d="M{_LEFT},{area.top} V{area.bottom} H{area.right}"/>'
        + draw_text(_LEFT - 8, area.top + 5, f"{nodes:,}", anchor="end")
        + draw_text(_LEFT - 8, area.bottom + 5, "0", anchor="end")
    )
    marks = min(_AXIS_MARKS_MAX, (area.right - _LEFT) // _AXIS_MARK_WIDTH)
    interval_ms = round_interval(area.end_ms / marks)
    for number in range(int(area.end_ms / interval_ms) + 1):
        at_ms = number * interval_ms
        yield draw_text(area.x(at_ms), area.bottom + 22, f"{at_ms:g}", anchor="middle")
    yield draw_text(area.right, area.bottom + 42, "milliseconds", anchor="end")


def round_interval(at_least: float) -> float:
    """Return the smallest round tick spacing (1, 2 or 5 times a power of ten) >= `at_least`."""
    power = 0.1
    while True:
        for interval in _AXIS_INTERVALS:
            if interval * power >= at_least:
                return interval * power
        power *= 10


def _moment(area: _Area, at_ms: float, words: str) -> Iterator[str]:
    x, length = area.x(at_ms), 7 * len(words)
    yield f'<path class="moment" d="M{x:.1f},{area.top - 8} V{area.bottom}"/>'
    if x < area.width / 2:
        yield draw_text(min(x + 6, area.width - length), area.top - 10, words)
    else:
        yield draw_text(max(x - 6, length), area.top - 10, words, anchor="end")


def _curve(area: _Area, kind: str, times_ms: Sequence[float]) -> Iterator[str]:
    """Yield an SVG step curve of how many members had passed one stage of a version switch.

    `times_ms` has the time at which each member passed it, in ascending order. `kind` is the
    curve's CSS class.
    """
    if not times_ms:
        return
    segments = [f"M{area.x(times_ms[0]):.1f},{area.bottom}"]
    for number, at_ms in enumerate(times_ms, 1):
        segments.append(f"H{area.x(at_ms):.1f} V{area.y(number / len(times_ms)):.1f}")
    yield f'<path class="{kind}" d="{" ".join(segments)} H{area.right}"/>'
