"""The guide: Markdown pages that the command line shows and every node serves.

`scripts/reference` writes the tables that follow the marks `<!-- table: NAME -->`.
"""

from __future__ import annotations

import re
from difflib import get_close_matches
from functools import cache
from importlib.resources import files

from peerupgrade.errors import NotFoundError

_PAGES = files("peerupgrade") / "guide"
_MARKS = re.compile(r"^<!--.*-->\n\n?", re.MULTILINE)
# A group of the contents, or one of its pages.
_LISTED = re.compile(r"^## (?P<group>.*)|^- \[[^]]+\]\((?P<topic>[\w-]+)\.md\)", re.MULTILINE)


def contents() -> dict[str, list[str]]:
    """Return the names of the guide's pages by group, as its page `index` lists them."""
    groups: dict[str, list[str]] = {}
    for match in _LISTED.finditer(page("index")):
        if match["group"]:
            pages = groups[match["group"]] = []
        else:
            pages.append(match["topic"])
    return groups


def topics() -> tuple[str, ...]:
    """Return the names of all pages of the guide, sorted."""
    names = (file.name for file in _PAGES.iterdir())
    return tuple(sorted(name.removesuffix(".md") for name in names if name.endswith(".md")))


def page(topic: str) -> str:
    """Return a page of the guide as Markdown, or raise `NotFoundError`."""
    if topic not in topics():
        close = get_close_matches(topic, topics(), n=1)
        hint = f"did you mean {close[0]}?" if close else "list them: peerupgrade guide"
        raise NotFoundError(f"the guide has no page {topic!r}", hint=hint)
    return _MARKS.sub("", (_PAGES / f"{topic}.md").read_text("utf-8")).rstrip()


@cache
def page_title(topic: str) -> str:
    """Return the first heading of a page."""
    return page(topic).partition("\n")[0].removeprefix("# ")


def heading_id(text: str) -> str:
    """Return the link anchor of a Markdown heading, as code hosts such as GitHub make it."""
    kept = "".join(char for char in text.lower() if char.isalnum() or char in " -_")
    return kept.strip().replace(" ", "-")


def resource(name: str) -> bytes:
    """Return the contents of one of the guide's pictures, or of its style sheet."""
    return (_PAGES / name).read_bytes()
