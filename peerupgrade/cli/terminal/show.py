"""Prints messages, tables and JSON for the commands.

Names, reasons and error texts come from other machines and must not control the terminal. They all
pass through `plain`, and are never interpreted as markup. Agents and commands that print JSON
do not need rich, so it is imported where it is used.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from textwrap import TextWrapper
from typing import TypeVar

import msgspec

from peerupgrade.api.structs.base import Freshness
from peerupgrade.cli.terminal.remedies import pasteable
from peerupgrade.cli.terminal.values import moment, plain
from peerupgrade.errors import ConfigError

_Row = TypeVar("_Row")

_LAST_COLUMN_MIN = 16
_ROWS_MAX = 60
_UNBROKEN = "\0"  # stands for a space at which a line must not wrap


def print_value(value: object) -> None:
    """Print a value as JSON for programs."""
    print(json.dumps(msgspec.to_builtins(value), indent=2))


def print_message(text: str) -> None:
    """Print a message for the user to stderr, so that it does not mix with the data on stdout."""
    print(f"peerupgrade: {pasteable(plain(text))}", file=sys.stderr)


def is_confirmed(question: str, *, may_ask: bool = True) -> bool:
    """Ask a question on the terminal, and return whether the answer is yes.

    Without a terminal or `may_ask`, as when the command prints JSON, this raises `ConfigError`.
    """
    # Imported here, because it loads asyncio, which several commands do not need.
    from peerupgrade.cli.terminal.interruption import immediate_interruption

    if not (may_ask and sys.stdin is not None and sys.stdin.isatty()):
        raise ConfigError("nobody can be asked for a confirmation", hint="add --yes")
    with immediate_interruption():
        print(f"{plain(question)} [y/N] ", end="", file=sys.stderr, flush=True)
        return sys.stdin.readline().strip().lower() in ("y", "yes")


class Outage:
    """Reports once that a node does not answer, however often it is asked again."""

    def __init__(self) -> None:
        self._is_reported = False

    def report(self, error: Exception) -> None:
        """Print why a node does not answer, unless this outage was already reported."""
        if not self._is_reported:
            print_message(f"{error}; trying again")
        self._is_reported = True

    def end(self) -> None:
        """Note that the node answers again, so that the next outage is reported."""
        self._is_reported = False


def print_pairs(pairs: Iterable[tuple[str, str]]) -> None:
    """Print names and values, one pair per line."""
    from rich.table import Table
    from rich.text import Text

    table = Table.grid(padding=(0, 2))
    for name, value in pairs:
        table.add_row(Text(name, style="bold"), Text(pasteable(value), overflow="fold"))
    _print(table)


def print_table(headings: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
    """Print rows under headings; long cells are wrapped."""
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    cells = [[plain(cell) for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip(headings, *cells, strict=True)]
    # The last column has the longest texts, so it wraps first.
    others = sum(widths[:-1]) + 2 * len(widths[:-1])
    only_last = others + _LAST_COLUMN_MIN <= Console().width
    table = Table(box=None, pad_edge=False, padding=(0, 1))
    for heading in headings[:-1]:
        table.add_column(heading, overflow="fold", no_wrap=only_last)
    table.add_column(headings[-1], overflow="fold")
    for row in cells:
        table.add_row(*(Text(cell, overflow="fold") for cell in row))
    _print(table)


def split_rows(
    rows: Sequence[_Row], is_notable: Callable[[_Row], bool]
) -> tuple[list[_Row], list[_Row]]:
    """Return the rows to show and those to hide. A long table shows only the notable ones."""
    if len(rows) <= _ROWS_MAX:
        return list(rows), []
    return [row for row in rows if is_notable(row)], [row for row in rows if not is_notable(row)]


def print_hidden(counts: Mapping[str, int]) -> None:
    """Print how many nodes of each state a shortened table has left out, if any."""
    if counts:
        kinds = ", ".join(f"{count} {plain(kind)}" for kind, count in counts.items())
        print(f"not shown: {kinds}; -o json lists every node")


def print_item(head: str, lines: Iterable[str]) -> None:
    """Print a heading and indented lines. Commands, paths and URLs stay whole, to be copied."""
    from rich.console import Console
    from rich.text import Text

    _print(Text(head, style="bold"))
    indent = " " * 4
    wrapper = TextWrapper(
        Console().width, indent, indent, break_long_words=False, break_on_hyphens=False
    )
    for line in "\n".join(lines).splitlines():
        print(wrapper.fill(pasteable(line, _UNBROKEN)).replace(_UNBROKEN, " "))


def print_staleness(response: Freshness) -> None:
    """Warn if a node has answered from old data, because it could not reach the store."""
    if response.live is False:
        print_message(f"as of {moment(response.as_of)}, not live: {response.note}")


def _print(renderable: object) -> None:
    from rich.console import Console

    console = Console(highlight=False, markup=False)
    with console.capture() as captured:
        console.print(renderable)
    # The library pads lines with spaces.
    for line in captured.get().splitlines():
        print(line.rstrip())
