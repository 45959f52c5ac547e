"""The guide and the help are spelled right, and easy to read."""

import re
import shutil
import subprocess
import sys
from functools import cache
from pathlib import Path

import pytest

from tests.guide.blocks import PAGES, ROOT
from tests.guide.prose import help_texts, readability, sentences

HERE = Path(__file__).parent
TUTORIALS = ("README", "concepts", "first-cluster", "services", "embedding", "shared-data")
# Words that sound odd in English where this project is tempted to use them.
ODD = re.compile(r"\b(somebody|whoever|anew|any more|so long as it|tells? that)\b", re.IGNORECASE)


@cache
def texts():
    """Return every text by its place."""
    return {page: "\n\n".join(sentences(page)) for page in PAGES} | {
        "--help": "\n\n".join(help_texts())
    }


@pytest.mark.skipif(not shutil.which("hunspell"), reason="apt install hunspell hunspell-en-gb")
def test_every_word_is_in_the_dictionary():
    command = ["hunspell", "-l", "-d", "en_GB", "-p", HERE / "words.txt"]
    # Names of types and abbreviations are not words.
    text = re.sub(r"\b\w*([A-Z\d]\w*[A-Z]|[a-z][A-Z]|\d)\w*\b", "", "\n".join(texts().values()))
    found = subprocess.run(command, input=text, capture_output=True, text=True, check=True)
    unknown = set(found.stdout.split())
    assert [(word, place) for word in unknown for place in texts() if word in texts()[place]] == []


def test_the_style_checker_finds_nothing(tmp_path):
    for page in PAGES:
        (tmp_path / f"{page}.txt").write_text("\n\n".join(sentences(page, tables=False)))
    checker = Path(sys.executable).with_name("proselint")
    command = [checker, "check", *tmp_path.iterdir()]
    found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert found.returncode == 0, found.stdout


def test_no_odd_words():
    found = {place: ODD.findall(text) for place, text in texts().items()}
    assert {place: words for place, words in found.items() if words} == {}


@pytest.mark.parametrize("page", TUTORIALS)
def test_a_tutorial_is_easy_to_read(page):
    assert readability(sentences(page, tables=False)) >= 60


def test_readability_tells_easy_from_hard():
    assert readability(["The cat sat on the mat."]) > 100
    assert readability(["Organisational interoperability necessitates considerable effort."]) < 0
