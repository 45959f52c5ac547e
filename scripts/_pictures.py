"""Draws the pictures of the guide as SVG: _pictures.py DIRECTORY."""

import sys
from pathlib import Path
from random import Random

from benchmarks.assembly import Assembly
from peerupgrade.core.messages.broadcasts import RecordChanged
from peerupgrade.core.model.schemes import parse_version

OLD, NEW, TEXT = parse_version("1.0"), parse_version("2.0"), "#222"
COLOURS = {OLD: "#e0a63c", NEW: "#1a5fd0"}
WIDTH, LEFT, RIGHT = 800, 100, 20


class Picture:
    """Bars and texts over time.

    Args:
        end_s: time at the right edge.
        height: in pixels.
    """

    def __init__(self, end_s, height):
        self._end_s = end_s
        self._parts = [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}"'
            ' font-family="sans-serif" font-size="14">',
            f'<rect width="{WIDTH}" height="{height}" fill="white"/>',
        ]

    def x(self, at_s):
        return round(LEFT + (WIDTH - LEFT - RIGHT) * at_s / self._end_s, 1)

    def versions(self, changed_s, y, height):
        """Draw a bar that changes from the old to the new version."""
        for version, begin_s, end_s in ((OLD, 0, changed_s), (NEW, changed_s, self._end_s)):
            width = round(self.x(end_s) - self.x(begin_s), 1)
            self._parts.append(
                f'<rect x="{self.x(begin_s)}" y="{y}" width="{width}" height="{height}"'
                f' fill="{COLOURS[version]}"/>'
            )

    def legend(self, y):
        for place, (version, colour) in enumerate(COLOURS.items()):
            x = LEFT + 70 * place
            self._parts.append(f'<rect x="{x}" y="{y}" width="14" height="14" fill="{colour}"/>')
            self.text(x + 20, y + 12, version)

    def text(self, x, y, words, extra=""):
        self._parts.append(f'<text x="{x}" y="{y}" fill="{TEXT}" {extra}>{words}</text>')

    def line(self, at_s, top, bottom):
        x = self.x(at_s)
        self._parts.append(
            f'<line x1="{x}" x2="{x}" y1="{top}" y2="{bottom}" stroke="{TEXT}"'
            ' stroke-dasharray="4 3"/>'
        )

    def __str__(self):
        return "\n".join([*self._parts, "</svg>\n"])


def upgrade():
    """Five nodes are upgraded one after the other."""
    row, top, gap_s, end_s = 34, 74, 2.0, 14.0
    cluster = Assembly(Random(1))
    cluster.gather(5)
    began_s, installed_s = cluster.agenda.now_s, {}
    for number, name in enumerate(cluster.nodes, 1):
        cluster.run_until(lambda due_s=began_s + gap_s * number: cluster.agenda.now_s >= due_s)
        cluster.upgrade([name], NEW)
        installed_s[name] = cluster.agenda.now_s - began_s
    cluster.run_until(lambda: cluster.all_operate(NEW))
    operated_s = {name: seen[NEW] - began_s for name, seen in cluster.operated_s.items()}
    bottom = top + row * len(cluster.nodes)
    picture = Picture(end_s, bottom + 50)
    picture.legend(14)
    words = "Thin bar: installed version. Thick bar: version that the node behaves as."
    picture.text(LEFT + 170, 26, words)
    picture.text(LEFT, 56, "Nodes are upgraded one after the other &#8594;")
    for number, name in enumerate(cluster.nodes):
        y = top + row * number
        picture.text(20, y + 17, f"node {number + 1}")
        picture.versions(installed_s[name], y, 5)
        picture.versions(operated_s[name], y + 8, 14)
    switched_s = max(operated_s.values())
    picture.line(switched_s, top - 8, bottom + 4)
    words = "the last node has 2.0: all switch within milliseconds"
    picture.text(picture.x(switched_s), bottom + 24, words, 'text-anchor="middle"')
    return picture


def raising():
    """The steps of one raise: the cluster record above, the nodes below."""
    row, top, before_s = 26, 74, 0.002
    cluster = Assembly(Random(4))
    cluster.gather(3)
    changed_s = {}

    def note(message):
        if isinstance(message, RecordChanged):
            record = message.record
            facts = {
                "floor": record.floor == NEW,
                "acting": record.acting == NEW,
                "settled": record.acting == NEW and record.is_settled,
                "data": record.data == NEW,
            }
            for name, holds in facts.items():
                if holds:
                    changed_s.setdefault(name, cluster.agenda.now_s - began_s)

    first, *others = cluster.nodes
    cluster.upgrade(others, NEW)
    cluster.run_until(lambda due_s=cluster.agenda.now_s + 1: cluster.agenda.now_s >= due_s)
    began_s = cluster.agenda.now_s - before_s
    cluster.on_message = note
    cluster.upgrade([first], NEW)
    cluster.run_until(lambda: cluster.has_settled(NEW))
    operated_s = {name: seen[NEW] - began_s for name, seen in cluster.operated_s.items()}
    rows = {
        "floor": changed_s["floor"],
        "acting": changed_s["acting"],
        "data": changed_s["data"],
        **{f"node {number}": at_s for number, at_s in enumerate(operated_s.values(), 1)},
    }
    bottom = top + row * len(rows) + 8
    picture = Picture(changed_s["data"] * 1.08, bottom + 30)
    picture.legend(14)
    picture.text(LEFT + 170, 26, "Above: the cluster record. Below: what each node operates at.")
    for number, (name, at_s) in enumerate(rows.items()):
        y = top + row * number + (8 if name.startswith("node") else 0)
        picture.text(20, y + 14, name)
        picture.versions(at_s, y, 16)
    steps_s = (changed_s["floor"], changed_s["acting"], changed_s["settled"], changed_s["data"])
    for at_s, words in zip(steps_s, ("1 floor", "3 raise", "5 settled", "6 complete"), strict=True):
        picture.line(at_s, top - 8, bottom)
        picture.text(picture.x(at_s), top - 14, words, 'text-anchor="middle"')
    words = f"The whole picture covers {changed_s['data'] * 1000:.0f} milliseconds."
    picture.text(LEFT, bottom + 20, words)
    return picture


for name, draw in (("upgrade", upgrade), ("raise", raising)):
    Path(sys.argv[1], f"{name}.svg").write_text(str(draw()))
