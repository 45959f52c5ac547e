"""`peerupgrade guide` in a terminal: what the pager gets."""

import os
import pty
import re
import subprocess
import sys

from peerupgrade.guide import page


def paged(topic, directory, **variables):
    """Return the options of less, and the text that the pager gets, without colours."""
    pager = {"PAGER": 'echo "$LESS" >options; cat >text', "MANPAGER": "", "TERM": "xterm"}
    screen, terminal = pty.openpty()
    try:
        subprocess.run(
            [sys.executable, "-m", "peerupgrade", "guide", topic],
            env={**os.environ, **pager, "COLUMNS": "80", **variables},
            cwd=directory,
            stdin=terminal,
            stdout=terminal,
            check=True,
        )
    finally:
        os.close(screen)
        os.close(terminal)
    text = re.sub(r"\x1b\[[\d;]*m", "", (directory / "text").read_text("utf-8"))
    return (directory / "options").read_text().split(), text


def test_tables_lose_nothing_and_less_shows_colours_despite_own_options(tmp_path):
    options, text = paged("errors", tmp_path, LESS="-i", PYTHONUTF8="1")
    assert options[0].startswith("-R")  # from Python 3.13 on, pydoc chooses the further ones
    assert "…" not in text


def test_links_name_their_page_and_a_terminal_without_unicode_gets_ascii(tmp_path):
    plain = {"LC_ALL": "C", "PYTHONCOERCECLOCALE": "0", "PYTHONUTF8": "0"}
    _, text = paged("changelog", tmp_path, **plain)
    assert "[What stays](deploy.md#what-stays)" in page("changelog")
    assert "What stays (guide deploy)" in " ".join(text.split())
    assert " * This release adds" in text
    assert "\\u" not in text
