"""Every command in the transcripts prints the screen below it. `story.py` explains the files."""

from difflib import unified_diff
from pathlib import Path

import pytest

from tests.transcripts.story import play

_FILES = sorted(Path(__file__).parent.glob("*.txt"))
_SHORT = "nodes n1 n2 at 1.0\n$ status\n\n# No rollout is under way.\n$ upgrade resume\n"


@pytest.fixture(autouse=True)
def own_surroundings(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setenv("COLUMNS", "98")
    monkeypatch.chdir(tmp_path)


def check(path, *, rewrite):
    recorded = path.read_text(encoding="utf-8")
    played = play(recorded)
    if "internal error" in played:  # a crash must never become the expected screen
        pytest.fail(f"a command in {path.name} has crashed:\n{played}", pytrace=False)
    if played == recorded:
        return
    if rewrite:
        path.write_text(played, encoding="utf-8")
        return
    lines = unified_diff(recorded.splitlines(), played.splitlines(), path.name, "now", lineterm="")
    hint = "If the change is intended, run: scripts/test tests/transcripts --rewrite"
    pytest.fail("\n".join((*lines, hint)), pytrace=False)


@pytest.mark.parametrize("path", _FILES, ids=lambda path: path.stem)
def test_screens(path, request):
    check(path, rewrite=request.config.getoption("--rewrite"))


@pytest.mark.parametrize(
    ("right", "wrong"),
    [("1.0\n", "1.1\n"), ("= exit 3\n", ""), ("! peerupgrade", "  peerupgrade")],
    ids=["output", "exit code", "stream"],
)
def test_a_difference_fails_until_it_is_rewritten(tmp_path, right, wrong):
    path, played = tmp_path / "short.txt", play(_SHORT)
    story, _, screens = played.partition("$ status")
    changed = f"{story}$ status{screens.replace(right, wrong)}"
    path.write_text(changed)
    with pytest.raises(pytest.fail.Exception, match="--rewrite"):
        check(path, rewrite=False)
    assert path.read_text() == changed
    check(path, rewrite=True)
    assert path.read_text() == played


def test_a_crash_is_not_recorded(tmp_path, monkeypatch):
    monkeypatch.setattr("peerupgrade.api.client.Client.call", None)
    path = tmp_path / "short.txt"
    path.write_text(_SHORT)
    with pytest.raises(pytest.fail.Exception, match="has crashed"):
        check(path, rewrite=True)
    assert path.read_text() == _SHORT


def test_an_unknown_line_is_an_error():
    with pytest.raises(ValueError, match="'explode n1' is neither"):
        play("explode n1\n")
