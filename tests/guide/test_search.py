"""The search of the guide finds sections, and shows every text as text."""

import pytest

from peerupgrade.guide import html
from peerupgrade.guide.html import search_page
from peerupgrade.guide.search import Section, excerpt, search, search_words


def found(query):
    return [f"{section.topic}#{section.anchor}" for section in search(search_words(query))]


@pytest.mark.parametrize(
    ("query", "best"),
    [
        ("Bake TIME", "containers#the-bake-time"),
        ("token", "settings#token"),
        ("is_active()", "library#nodeis_active"),
        ('"the port is in use"', "troubleshooting#when-a-node-starts"),
        ("appendfsync", "store#durability"),  # only in a code block
    ],
)
def test_the_best_section_comes_first(query, best):
    assert found(query)[0] == best


@pytest.mark.parametrize("query", ["lease xyzzy", "?", "a.*b[", "concepts.md"])
def test_a_section_must_show_every_word_literally(query):
    assert "No section contains" in search_page(query)


def test_an_excerpt_has_whole_words_around_the_phrase():
    text = "time " + "before " * 50 + "Bake time" + " after" * 50
    parts = excerpt(text, ["bake", "time"])
    assert parts[1::2] == ["Bake", "time"]
    assert parts[0].startswith("… before ")
    assert parts[-1].endswith(" after …")


def test_a_long_list_of_results_says_that_it_is_cut():
    shown = search_page("node")
    assert "These are the first 30" in shown
    assert shown.count("</p></li>") == 30


def test_neither_the_query_nor_a_result_becomes_markup(monkeypatch):
    monkeypatch.setattr(html, "search", lambda _: [Section("store", "a", "<b>", "<b> and <i>")])
    shown = search_page('x"> <i> [ {menu}')
    assert "<b>" not in shown
    assert "<i>" not in shown
    assert 'value="x&quot;&gt; &lt;i&gt; [ {menu}"' in shown
    assert "&lt;b&gt; and <mark>&lt;i&gt;</mark>" in shown
