"""`ui` prints the token only where somebody has asked for it."""

import sys
import webbrowser
from pathlib import Path

import pytest

from peerupgrade.api.discovery import find
from peerupgrade.cli import main
from peerupgrade.errors import ExitCode


@pytest.mark.usefixtures("node")
@pytest.mark.parametrize(
    ("options", "has_browser", "is_terminal", "is_printed", "code"),
    [
        (["--print"], True, False, True, ExitCode.OK),
        ([], False, True, True, ExitCode.OK),
        ([], False, False, False, ExitCode.FAILURE),
        ([], True, True, False, ExitCode.OK),
    ],
)
def test_where_the_token_goes(
    monkeypatch, capsys, options, has_browser, is_terminal, is_printed, code
):
    opened = []
    monkeypatch.setattr(webbrowser, "open", lambda url: opened.append(url) or has_browser)
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    monkeypatch.setenv("PEERUPGRADE_TOKEN", 'secret+"&')
    address = f"{find()[0].url}/ui#token=secret%2B%22%26"
    assert main(["ui", *options]) == code
    out, messages = capsys.readouterr()
    assert out == (f"{address}\n" if is_printed else "")
    assert "secret" not in messages + "".join(opened)
    assert ("ssh -N -L" in messages) == is_printed
    assert ("add --print" in messages) == (code == ExitCode.FAILURE)
    assert len(opened) == (0 if options else 1)
    for file in opened:
        assert address in Path(file.removeprefix("file://")).read_text()
