"""Shows pages of the guide in a terminal, with a pager."""

from __future__ import annotations

import os
import pydoc
import re
from typing import ClassVar

from rich.console import Console, ConsoleOptions, RenderResult
from rich.markdown import Markdown, MarkdownElement, TableElement
from rich.pager import Pager
from rich.table import Table

_COLUMNS_MAX = 100
_LINK = re.compile(r"\[(?P<text>[^\]]+)\]\((?P<topic>[\w-]+)\.md(#[\w-]+)?\)")
_ASCII = str.maketrans("•▌", "*|")


class _CompleteTable(TableElement):
    """A table that breaks long names instead of cutting them off."""

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        for part in super().__rich_console__(console, options):
            for column in part.columns if isinstance(part, Table) else ():
                column.overflow = "fold"
            yield part


class _Page(Markdown):
    elements: ClassVar[dict[str, type[MarkdownElement]]] = {
        **Markdown.elements,
        "table_open": _CompleteTable,
    }


class _Pager(Pager):
    """Shows text in the user's pager, reduced to ASCII if the terminal lacks Unicode."""

    def __init__(self, encoding: str) -> None:
        self._encoding = encoding

    def show(self, content: str) -> None:
        if not self._encoding.startswith("utf"):
            content = content.translate(_ASCII).encode("ascii", "replace").decode()
        pydoc.pager(content)


def show(text: str) -> None:
    """Show Markdown of the guide in the pager."""
    # R: colours, whatever the user's options are. FX: no pager for a short page.
    os.environ["LESS"] = f"-R {os.environ.get('LESS', '-FX')}"
    console = Console()
    console.width = min(console.width, _COLUMNS_MAX)
    with console.pager(_Pager(console.encoding), styles=not console.no_color):
        console.print(_Page(_LINK.sub(_with_topic, text)))


def _with_topic(link: re.Match[str]) -> str:
    """Append the target page's name to a Markdown link, because a pager cannot follow links."""
    if link["text"].lower() == link["topic"]:
        return link[0]
    return f"{link[0]} (guide {link['topic']})"
