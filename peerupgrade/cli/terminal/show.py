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
from typing import TYPE_CHECKING, TypeVar

import msgspec

from peerupgrade.api.structs.base import Freshness
from peerupgrade.cli.terminal.remedies import keep_commands_whole, pasteable
from peerupgrade.cli.terminal.values import moment, plain
from peerupgrade.errors import ConfigError

if TYPE_CHECKING:
    from rich.text import Text

_Row = TypeVar("_Row")

_ROWS_MAX = 60


def print_value(value: object) -> None:
    """Print a value as JSON for programs."""
    print(json.dumps(msgspec.to_builtins(value), indent=2))


def print_message(text: str) -> None:
    """Print a message for the user to stderr, so that it does not mix with the data on stdout."""
    print(f"peerupgrade: {pasteable(plain(text))}", file=sys.stderr)


def has_terminal() -> bool:
    """True if an operator could answer a question."""
    return sys.stdin is not None and sys.stdin.isatty()


def is_confirmed(question: str, *, may_ask: bool = True) -> bool:
    """Ask a question on the terminal, and return whether the answer is yes.

    Without a terminal or `may_ask`, as when the command prints JSON, this raises `ConfigError`.
    """
    # Imported here, because it loads asyncio, which several commands do not need.
    from peerupgrade.cli.terminal.interruption import immediate_interruption

    if not (may_ask and has_terminal()):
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
    from rich.text import Text

    from peerupgrade.cli.terminal.columns import UNBROKEN, in_columns

    rows = [(name.replace(" ", UNBROKEN), pasteable(value, UNBROKEN)) for name, value in pairs]
    lines = (line for row in in_columns(rows, _table_width()) for line in row)
    _print_lines(Text.assemble((name, "bold"), value.rstrip()) for name, value in lines)


def print_table(headings: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
    """Print rows under headings. On a terminal, long cells are wrapped between their words."""
    from rich.text import Text

    from peerupgrade.cli.terminal.columns import UNBROKEN, in_columns

    cells = [[keep_commands_whole(plain(cell), UNBROKEN) for cell in row] for row in rows]
    _print_lines(
        Text("".join(line).rstrip(), style="" if number else "bold")
        for number, row in enumerate(in_columns([headings, *cells], _table_width()))
        for line in row
    )


def _table_width() -> int | None:
    """Return the width of the terminal; None for a pipe, where a program expects one line a row."""
    from rich.console import Console

    return Console().width if sys.stdout.isatty() else None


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

    from peerupgrade.cli.terminal.columns import UNBROKEN

    _print_lines([Text(head, style="bold")])
    indent = " " * 4
    wrapper = TextWrapper(
        Console().width, indent, indent, break_long_words=False, break_on_hyphens=False
    )
    for line in "\n".join(lines).splitlines():
        print(wrapper.fill(pasteable(line, UNBROKEN)).replace(UNBROKEN, " "))


def print_staleness(response: Freshness) -> None:
    """Warn if a node has answered from old data, because it could not reach the store."""
    if response.live is False:
        print_message(f"as of {moment(response.as_of)}, not live: {response.note}")


def _print_lines(lines: Iterable[Text]) -> None:
    from rich.console import Console

    console = Console(highlight=False, markup=False, soft_wrap=True)
    with console.capture() as captured:
        for line in lines:
            console.print(line)
    for text in captured.get().splitlines():
        print(text.rstrip())
