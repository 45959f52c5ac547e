"""Progress of the demo: a live table on a terminal, otherwise lines on stderr."""

from __future__ import annotations

import time
from contextlib import AbstractContextManager, nullcontext

from rich.box import SIMPLE_HEAD
from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from peerupgrade.demo.agents import NEW, DemoCluster, DemoNode
from peerupgrade.demo.load import NotesLoad
from peerupgrade.demo.service import member_names

_HEADINGS = ("NODE", "INSTALLED", "OPERATING", "MASTER", "STATE", "SERVICE", "REQUESTS")
_BLOCKERS_SHOWN = 3


class DemoScreen:
    """Prints the demo's progress messages and, if `live`, a table of the nodes below them."""

    def __init__(self, cluster: DemoCluster, client: NotesLoad, *, live: bool) -> None:
        self._cluster = cluster
        self._client = client
        self._started_s = time.monotonic()
        self._console = Console(stderr=not live, highlight=False, markup=False)
        self.shown: AbstractContextManager[object] = nullcontext()
        if live:
            self.shown = Live(get_renderable=self._nodes, console=self._console)

    def say(self, text: str) -> None:
        """Print a progress message, with the seconds since the demo started."""
        passed_s = time.monotonic() - self._started_s
        self._console.print(Text(f"{passed_s:5.1f} s  {text}"), soft_wrap=True)

    def _nodes(self) -> RenderableType:
        table = Table(*_HEADINGS, box=SIMPLE_HEAD, show_edge=False)
        for node in self._cluster.nodes:
            table.add_row(*_row(node, self._cluster.master))
        client, blockers = self._client, self._cluster.blockers
        lines = [f"\nrequests: {client.answers.total():,} served, {client.failed.total()} failed"]
        lines += [f"waiting: {blocker}" for blocker in blockers[:_BLOCKERS_SHOWN]]
        return Group("", table, *map(Text, lines))


def _row(node: DemoNode, master: str) -> list[Text]:
    member = node.member
    return [
        Text(node.name),
        _version(member.installed),
        _version(member.operating),
        Text("master" if master in member_names(node.name) else ""),
        Text("killed" if node.is_killed else member.state or "-"),
        Text("serving" if node.is_available else "drained"),
        Text(f"{node.requests:,}"),
    ]


def _version(version: str | None) -> Text:
    return Text(version or "-", style="green" if version == NEW else "")
