"""Finds the sections of the guide that best match some words.

The node searches, so the pages need no script and no copy of the whole guide. SQLite's full-text
search does the work: it ignores the endings of words, and ranks by BM25, in which a rare word
counts more than a common one. People type whole questions, so a section need not have every word.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from functools import cache
from itertools import pairwise

from peerupgrade.guide import contents, heading_id, page

QUERY_CHARACTERS_MAX = 200
# These are part of any question. Some are rare in the guide, and would decide the ranking.
_FILLERS = re.compile(
    r"a|an|the|i|my|we|our|you|it|is|are|do|does|can|should|if|in|of|to|how|what|where|which"
)
_HEADING_WEIGHT = 5.0
_PASSAGE_WORDS = 36
_MARK = "\x1f"


@dataclass(frozen=True)
class Section:
    """A heading of a page, and the plain text up to the next heading."""

    topic: str
    anchor: str
    heading: str
    text: str


@dataclass(frozen=True)
class Match:
    """A section that was found. Every second part of `passage` is one of the wanted words."""

    section: Section
    passage: list[str]


def search(query: str) -> list[Match]:
    """Return the sections that have any word of the query, the best first.

    A heading that is the query comes first, such as the name of a setting or a command.
    """
    import sqlite3  # only a search needs it, and Python can be built without it

    query = query[:QUERY_CHARACTERS_MAX]
    # A name such as lock_ttl_s becomes a phrase. No other character reaches SQLite's query syntax.
    terms = [" ".join(words) for term in query.split() if (words := _words(term))]
    terms = [term for term in terms if not _FILLERS.fullmatch(term)] or terms
    if not terms:
        return []
    wanted = _words(query)
    any_term = " OR ".join(f'"{term}"' for term in dict.fromkeys([*terms, " ".join(wanted)]))
    sections = _all_sections()
    with closing(sqlite3.connect(":memory:")) as index:
        index.execute("CREATE VIRTUAL TABLE guide USING fts5(heading, text, tokenize = porter)")
        index.executemany(
            "INSERT INTO guide (rowid, heading, text) VALUES (?, ?, ?)",
            ((number, one.heading, one.text) for number, one in enumerate(sections)),
        )
        rows = index.execute(
            "SELECT rowid, snippet(guide, 1, ?, ?, ' … ', ?) FROM guide WHERE guide MATCH ?"
            " ORDER BY bm25(guide, ?), rowid",
            (_MARK, _MARK, _PASSAGE_WORDS, any_term, _HEADING_WEIGHT),
        )
        found = [Match(sections[number], passage.split(_MARK)) for number, passage in rows]

    def rank(match: Match) -> tuple[bool, bool]:
        # BM25 favours short sections, and the reference of the HTTP interface has hundreds.
        return _words(
            match.section.heading
        ) != wanted, is_question and match.section.topic == "http"

    is_question = query.rstrip().endswith("?")
    return sorted(found, key=rank)


def _words(text: str) -> list[str]:
    return re.findall(r"[^\W_]+", text.lower())


@cache
def _all_sections() -> tuple[Section, ...]:
    topics = (topic for group in contents().values() for topic in group)
    return tuple(section for topic in topics for section in _sections(topic))


def _sections(topic: str) -> Iterator[Section]:
    from markdown_it import MarkdownIt

    tokens = MarkdownIt("commonmark", {"html": False}).enable("table").parse(page(topic))
    parts: list[tuple[str, list[str]]] = []
    for previous, token in pairwise(tokens):
        if previous.type == "heading_open":
            parts.append((token.content, []))
        else:
            pieces = token.children or [token]
            text = "".join(" " if one.type.endswith("break") else one.content for one in pieces)
            parts[-1][1].extend(text.split())
    for heading, words in parts:
        yield Section(topic, heading_id(heading), heading.replace("`", ""), " ".join(words))
