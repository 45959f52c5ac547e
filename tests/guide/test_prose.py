"""The guide and the help are spelled right."""

import re
import shutil
import subprocess
from functools import cache
from pathlib import Path

import pytest

from tests.guide.blocks import PAGES
from tests.guide.prose import help_texts, sentences

HERE = Path(__file__).parent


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
