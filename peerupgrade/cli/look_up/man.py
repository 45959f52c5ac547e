"""The manual page, made from the declared commands and options: `man`."""

from __future__ import annotations

import io
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator
from importlib.metadata import version
from typing import Any

from cyclopts import App
from cyclopts.help import HelpEntry, HelpPanel
from rich.console import Console

from peerupgrade.cli import EXIT_CODES, _app
from peerupgrade.cli.commands import GROUPS, Command
from peerupgrade.cli.declare import command
from peerupgrade.errors import ExitCode

_SHARED = ("Node to ask", "Output")  # options of nearly every command, described once


@command("man")
def man() -> int:
    """Show the manual page, or print it for `man` if there is no terminal.

    Examples:
        peerupgrade man
        peerupgrade man > ~/.local/share/man/man1/peerupgrade.1
    """
    text = page()
    viewer = shutil.which("man")
    if viewer is None or not sys.stdout.isatty():
        print(text)
        return ExitCode.OK
    with tempfile.NamedTemporaryFile("w", suffix=".1", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        return subprocess.run([viewer, file.name], check=False).returncode


def page() -> str:
    """Return the manual page of peerupgrade, in the format of man(7)."""
    app = _app()
    lines = [
        f'.TH PEERUPGRADE 1 "" "peerupgrade {version("peerupgrade")}" "User Commands"',
        ".SH NAME",
        "peerupgrade \\- upgrade a cluster node by node, at one acting version",
        ".SH SYNOPSIS",
        ".B peerupgrade",
        "COMMAND [OPTIONS]",
    ]
    shared: dict[str, HelpPanel] = {}
    for title, commands in GROUPS.items():
        lines.append(f".SH {title.upper()} COMMANDS")
        for listed in commands:
            by_title = _panels(app, listed)
            shared = {name: by_title[name] for name in _SHARED if name in by_title} | shared
            own = [panel for name, panel in by_title.items() if name not in _SHARED]
            lines += _command(listed, own)
    lines.append(".SH OPTIONS OF COMMANDS THAT ASK A NODE")
    for panel in shared.values():
        lines += _options(panel.entries)
    lines.append(".SH EXIT STATUS")
    for code, text in EXIT_CODES.items():
        lines += [".TP", f".B {code.value}", _escape(text)]
    lines += [".SH SEE ALSO", "The command", ".B peerupgrade guide", "shows the guide."]
    return "\n".join(lines)


def _panels(app: App, command: Command) -> dict[str, HelpPanel]:
    """Return the panels of a command's help by their titles, instead of printing them."""
    panels: list[HelpPanel] = []
    app.help_formatter = lambda console, options, panel: panels.append(panel)
    app.help_print(command.words.split(), console=Console(file=io.StringIO()))
    return {_plain(panel.title): panel for panel in panels}


def _command(command: Command, panels: Iterable[HelpPanel]) -> Iterator[str]:
    yield f'.SS "peerupgrade {command.words}"'
    yield _escape(command.summary)
    for paragraph in filter(None, command.details.strip().split("\n\n")):
        yield ".PP"
        yield _escape(" ".join(paragraph.split()))
    for panel in panels:
        yield from _options(panel.entries)
    yield from (".PP", "For example:", ".PP", ".nf", ".RS")
    yield from map(_escape, command.examples.strip().splitlines())
    yield from (".RE", ".fi")


def _options(entries: Iterable[HelpEntry]) -> Iterator[str]:
    for entry in entries:
        text = _plain(entry.description)
        if entry.choices:
            text += f" Choices: {', '.join(entry.choices)}."
        if entry.default:
            text += f" Default: {entry.default}."
        yield ".TP"
        yield f".B {_escape(' '.join(entry.display_labels_with_metavar))}"
        yield _escape(text)


def _plain(text: Any) -> str:
    """Render a piece of help text from cyclopts as one plain line."""
    console = Console(file=io.StringIO(), width=10_000, highlight=False, markup=False)
    with console.capture() as captured:
        console.print(text or "")
    return " ".join(captured.get().split())


def _escape(text: str) -> str:
    """Escape the characters that have a special meaning in the source of a manual page."""
    text = text.replace("\\", "\\e").replace("-", "\\-")
    return re.sub(r"^([.'])", r"\\&\1", text, flags=re.MULTILINE)
