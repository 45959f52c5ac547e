"""The search of the guide finds sections, and shows every text as text."""

import pytest

from peerupgrade.guide import html
from peerupgrade.guide.html import search_page
from peerupgrade.guide.search import Match, Section, search


def found(query):
    return [f"{match.section.topic}#{match.section.anchor}" for match in search(query)]


@pytest.mark.parametrize(
    ("query", "best"),
    [
        ("Bake TIME", "containers#the-bake-time"),
        ("token", "settings#token"),
        ("upgrade retry", "commands#upgrade-retry"),
        ("is_active()", "library#nodeis_active"),
        ('"the port is in use"', "troubleshooting#when-a-node-starts"),
        ("appendfsync", "store#durability"),  # only in a code block
    ],
)
def test_the_best_section_comes_first(query, best):
    assert found(query)[0] == best


@pytest.mark.parametrize(
    ("question", "answer"),
    [
        ("How do I roll back?", "rollouts#when-the-release-is-bad"),
        ("which ports do I open in the firewall", "store#gossip"),
        ("change redis password", "store#change-the-password"),
        ("where are the logs", "commands#upgrade-logs"),
        ("how to add a new server", "deploy#add-a-host"),
        ("run a cron job only once", "containers#release-commands-cron-jobs-and-shells"),
        ("how fast do nodes switch", "benchmarks#convergence"),
    ],
)
def test_a_question_finds_its_answer_without_sharing_every_word(question, answer):
    assert answer in found(question)[:5]


def test_only_whole_words_are_marked_and_fillers_are_not():
    marked = {word.lower() for match in search("a port") for word in match.passage[1::2]}
    assert marked == {"port", "ports"}


@pytest.mark.parametrize(
    "query",
    ["xyzzy", "?", "_", '"', "xyzzy* -{xyzzy}: (", "\0", "é" * 9000],
    ids=lambda query: ascii(query[:9]),
)
def test_a_query_without_a_known_word_finds_nothing(query):
    assert "No section contains" in search_page(query)


@pytest.mark.parametrize("query", ["NOT", "lease AND", 'NEAR ( lease "', "how"])
def test_no_query_is_taken_for_the_syntax_of_the_index(query):
    assert "sections match" in search_page(query)


def test_a_long_list_of_results_says_that_it_is_cut():
    shown = search_page("node")
    assert "These are the best 30" in shown
    assert shown.count("</p></li>") == 30


def test_neither_the_query_nor_a_result_becomes_markup(monkeypatch):
    match = Match(Section("store", "a", "<b>", ""), ["<b> and ", "<i>"])
    monkeypatch.setattr(html, "search", lambda _: [match])
    shown = search_page('x"> <i> [ {menu}')
    assert "<b>" not in shown
    assert "<i>" not in shown
    assert 'value="x&quot;&gt; &lt;i&gt; [ {menu}"' in shown
    assert "&lt;b&gt; and <mark>&lt;i&gt;</mark>" in shown
