"""Renders pages of the guide for browsers: one document each, which loads nothing else."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterable, Iterator
from functools import cache
from hashlib import sha256
from html import escape
from itertools import cycle, pairwise
from typing import TYPE_CHECKING

from peerupgrade.guide import contents, heading_id, page, page_title, resource
from peerupgrade.guide.search import QUERY_CHARACTERS_MAX, Match, search

if TYPE_CHECKING:
    from markdown_it.token import Token

_RESULTS_MAX = 30
_STYLE = resource("style.css").decode()
_STYLE_HASH = b64encode(sha256(_STYLE.encode()).digest()).decode()
CONTENT_SECURITY_POLICY = (
    f"default-src 'none'; style-src 'sha256-{_STYLE_HASH}'; img-src data:;"
    " base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
)
_DOCUMENT = """<!DOCTYPE html>
<html lang="en-GB">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>{title} - peerupgrade</title>
<style>{style}</style>
<header>
<a href="{directory}index">peerupgrade guide</a>
{controls}<a href="{directory}../ui">Live page</a>
</header>
<div class="columns">
<main>
{body}</main>
{menu}</div>
</html>
"""
_CONTROLS = """<form role="search" action="{directory}index">
<input type="search" name="search" value="{query}" maxlength="{limit}" required
 aria-label="Search the guide" placeholder="Search the guide">
<button>Search</button>
</form>
<a class="to-menu" href="#menu">Menu</a>
"""


@cache
def html_page(topic: str, directory: str = "") -> str:
    """Render a page of the guide with `make_document`, or raise `NotFoundError`."""
    from markdown_it import MarkdownIt

    markdown = MarkdownIt("commonmark", {"html": False, "highlight": _highlighted}).enable("table")
    tokens = markdown.parse(page(topic))
    _name_headings(tokens)
    _label_cells(tokens)
    for token in _inline(tokens):
        if token.type == "link_open":
            token.attrs["href"] = _address(str(token.attrs["href"]), directory)
        elif token.type == "image":
            token.attrs["src"] = _embedded(str(token.attrs["src"]))
    body = markdown.renderer.render(tokens, markdown.options, {})
    return make_document(page_title(topic), body, directory, menu=_menu(topic, tokens, directory))


def search_page(query: str) -> str:
    """Render the results of a search as an HTML document, with links relative to another page."""
    found = search(query)
    if not found:
        summary = "No section contains any of these words."
    elif len(found) == 1:
        summary = "One section matches."
    else:
        summary = f"{len(found)} sections match."
    if len(found) > _RESULTS_MAX:
        summary += f" These are the best {_RESULTS_MAX}."
    results = "".join(map(_result, found[:_RESULTS_MAX]))
    title = f"Search for “{query}”"
    body = f'<h1>{escape(title)}</h1>\n<p>{summary}</p>\n<ol class="results">\n{results}</ol>\n'
    return make_document(title, body, "", menu=_menu("", [], ""), query=query)


def _result(match: Match) -> str:
    section = match.section
    passage = "".join(
        f"<mark>{escape(part)}</mark>" if number % 2 else escape(part)
        for number, part in enumerate(match.passage)
    )
    title = page_title(section.topic)
    place = "" if title == section.heading else f" <small>{escape(title)}</small>"
    link = f'<a href="{section.topic}#{section.anchor}">{escape(section.heading)}</a>'
    return f"<li>{link}{place}<p>{passage}</p></li>\n"


def make_document(title: str, body: str, directory: str, *, menu: str = "", query: str = "") -> str:
    """Wrap HTML in a complete page with the guide's style.

    `directory` is the URL prefix of the guide's pages, relative to this page. A page with a `menu`
    also gets the search field, which shows `query`.
    """
    controls = _CONTROLS.format(
        directory=directory, query=escape(query), limit=QUERY_CHARACTERS_MAX
    )
    return _DOCUMENT.format(
        title=escape(title),
        style=_STYLE,
        directory=directory,
        body=body,
        menu=menu,
        controls=controls if menu else "",
    )


def _menu(topic: str, tokens: list[Token], directory: str) -> str:
    """Return the guide's HTML menu: all pages by group, and the current page's sections."""
    sections = "".join(
        f'<li><a href="#{opening.attrs["id"]}">{escape(content.content.replace("`", ""))}</a></li>'
        for opening, content in pairwise(tokens)
        if opening.type == "heading_open" and opening.tag == "h2"
    )

    def item(name: str) -> str:
        title = escape(page_title(name))
        if name != topic:
            return f'<li><a href="{directory}{name}">{title}</a></li>'
        return f'<li><a href="#" aria-current="page">{title}</a><ul>{sections}</ul></li>'

    groups = "".join(
        f"<p>{escape(group)}</p>\n<ul>{''.join(map(item, names))}</ul>\n"
        for group, names in contents().items()
    )
    return f'<nav id="menu" aria-label="Pages">\n{groups}</nav>\n'


def _highlighted(code: str, language: str, _options: str) -> str:
    """Return a code block as HTML, with the classes that the style sheet colours."""
    from pygments import highlight  # type: ignore[import-untyped]
    from pygments.formatters import HtmlFormatter  # type: ignore[import-untyped]
    from pygments.lexers import get_lexer_by_name  # type: ignore[import-untyped]

    return str(highlight(code, get_lexer_by_name(language or "text"), HtmlFormatter(nowrap=True)))


def _label_cells(tokens: list[Token]) -> None:
    """Label each table cell with the heading of its column, for display on narrow screens."""
    heads: list[str] = []
    for token, content in pairwise(tokens):
        if token.type == "thead_open":
            heads = []
        elif token.type == "th_open":
            heads.append(content.content.replace("`", ""))
        elif token.type == "tbody_open":
            columns = cycle(heads)
        elif token.type == "td_open" and (head := next(columns)):
            token.attrs["data-head"] = head


def _name_headings(tokens: list[Token]) -> None:
    for opening, content in pairwise(tokens):
        if opening.type == "heading_open":
            opening.attrs["id"] = heading_id(content.content)


def _inline(tokens: Iterable[Token]) -> Iterator[Token]:
    for token in tokens:
        yield from token.children or ()


def _address(link: str, directory: str) -> str:
    """Convert a link to a guide's Markdown file into its URL; return other links unchanged."""
    name, hash_, heading = link.partition("#")
    if "://" in link or not name.endswith(".md"):
        return link
    return f"{directory}{name.removesuffix('.md')}{hash_}{heading}"


def _embedded(picture: str) -> str:
    kind = "png" if picture.endswith(".png") else "svg+xml"
    return f"data:image/{kind};base64,{b64encode(resource(picture)).decode()}"
