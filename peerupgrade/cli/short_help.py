"""Prints the `--help` of a command with many options: the common ones, and the others' names."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from textwrap import fill
from typing import Any

from cyclopts import App
from cyclopts.help import DefaultFormatter, HelpPanel
from rich.console import Console, ConsoleOptions

from peerupgrade.cli.commands import HELP_ALL, Command


@dataclass(slots=True)
class _Panels:
    """A help formatter that keeps the panels of a command instead of printing them."""

    panels: list[HelpPanel] = field(default_factory=list)

    def __call__(self, _console: Console, _options: ConsoleOptions, panel: HelpPanel, /) -> None:
        self.panels.append(panel)

    def render_usage(self, console: Console, options: ConsoleOptions, usage: Any) -> None:
        DefaultFormatter().render_usage(console, options, usage)

    def render_description(self, _console: Console, _options: ConsoleOptions, _text: Any) -> None:
        """Leave out the whole description, of which only the beginning is shown."""


def print_short_help(make_app: Callable[..., App], command: Command) -> None:
    """Print the beginning of a command's description, its examples and its common options."""
    kept = _Panels()
    app = make_app(help_formatter=kept)
    app.help_print(command.words.split())
    console, beginning = app.console, command.details.partition("\n\n")[0]
    console.print(replace(command, details=beginning).help, markup=False, highlight=False)
    console.print()
    entries = [entry for panel in kept.panels for entry in panel.entries]
    common = set(command.common.split())
    shown = [entry for entry in entries if entry.positional_label or common & set(entry.names)]
    panel = HelpPanel(format="parameter", title="Common options", entries=shown)
    DefaultFormatter()(console, console.options, panel)
    others = " ".join(entry.names[0] for entry in entries if entry not in shown)
    rest = f"`peerupgrade {command.words} {HELP_ALL}` says more, and also explains {others}"
    print(fill(rest, console.width, break_on_hyphens=False, break_long_words=False))
