"""The text of the guide and of the help, without code."""

import re

from markdown_it import MarkdownIt

from peerupgrade.cli.commands import GROUPS, NOUNS
from tests.guide.blocks import PAGES


def sentences(page):
    """Return the paragraphs, items and cells of a page, each as one line without code."""
    markdown = MarkdownIt("commonmark").enable("table")
    found = []
    for token in markdown.parse(PAGES[page].read_text()):
        if token.type == "inline":
            parts = (
                one.content if one.type == "text" else "" if one.type == "code_inline" else " "
                for one in token.children
                if not one.type.endswith(("_open", "_close"))
            )
            found.append(" ".join("".join(parts).split()))
    return found


def help_texts():
    """Return what `--help` says about each command."""
    for commands in GROUPS.values():
        for command in commands:
            yield from (command.summary, re.sub(r"`[^`]*`", "", command.details))
    yield from NOUNS.values()
