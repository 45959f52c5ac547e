"""Finds the sections of the guide that contain some words.

The node searches, so the pages need no script and no copy of the whole guide.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from itertools import pairwise

from peerupgrade.guide import contents, heading_id, page

_CHARACTERS_BEFORE, _CHARACTERS_AFTER = 60, 160


@dataclass(frozen=True)
class Section:
    """A heading of a page, and the plain text up to the next heading."""

    topic: str
    anchor: str
    heading: str
    text: str


def search_words(query: str) -> list[str]:
    """Split a query into words in lower case, without the punctuation around them."""
    return [bare for word in query.lower().split() if (bare := word.strip("\"'`,.:;?()"))]


def search(words: list[str]) -> list[Section]:
    """Return the sections that contain all the words, the best first.

    Words in the heading count most, and then the words as a phrase. Sections that are equally good
    keep the order of the menu, so that explanations precede the reference.
    """
    phrase = " ".join(words)

    def rank(section: Section) -> tuple[bool, bool, bool]:
        heading = section.heading.lower()
        in_heading = all(word in heading for word in words)
        return heading == phrase, in_heading, phrase in section.text.lower()

    def matches(section: Section) -> bool:
        text = f"{section.heading} {section.text}".lower()
        return all(word in text for word in words)

    return sorted(filter(matches, _all_sections()), key=rank, reverse=True) if words else []


def excerpt(text: str, words: list[str]) -> list[str]:
    """Return the passage around the best match, in parts. Every second part is one of the words."""
    longest_first = sorted(words, key=len, reverse=True)
    places = (text.lower().find(wanted) for wanted in (" ".join(words), *longest_first))
    place = next((place for place in places if place >= 0), 0)
    start = text.rfind(" ", 0, max(place - _CHARACTERS_BEFORE, 0)) + 1
    end = text.find(" ", place + _CHARACTERS_AFTER)
    passage = ("… " if start else "") + (text[start:] if end < 0 else f"{text[start:end]} …")
    return re.split(f"({'|'.join(map(re.escape, longest_first))})", passage, flags=re.IGNORECASE)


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
