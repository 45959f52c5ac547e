"""`--help` of every command, as it is shown where docstrings are stripped and 80 columns wide."""

import json
import os
import re
import subprocess
import sys

import pytest

from peerupgrade.cli import _app
from peerupgrade.cli.commands import GROUPS, NOUNS
from peerupgrade.errors import ExitCode

COMMANDS = {command.words: command for group in GROUPS.values() for command in group}
SHOW_ALL = """
import contextlib, io, json, sys
from peerupgrade.cli import main

def shown(words):
    with contextlib.redirect_stdout(io.StringIO()) as out:
        main([*words.split(), "--help-all"])  # -OO strips asserts
    return out.getvalue()

json.dump({words: shown(words) for words in json.load(sys.stdin)}, sys.stdout)
"""


@pytest.fixture(scope="module")
def helps():
    """Words of a command -> what `--help-all` prints."""
    done = subprocess.run(
        [sys.executable, "-OO", "-c", SHOW_ALL],
        input=json.dumps(["", *NOUNS, *COMMANDS]),
        env={**os.environ, "COLUMNS": "80"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def subcommands(app):
    return [name for name in app if not name.startswith("-")]


def test_every_command_is_in_the_table():
    app = _app()
    found = [f"{name} {inner}".strip() for name in app for inner in subcommands(app[name]) or [""]]
    assert sorted(word for word in found if not word.startswith("-")) == sorted(COMMANDS)


@pytest.mark.parametrize("words", COMMANDS)
def test_the_help_of_a_command_has_a_description_an_example_and_every_option(helps, words):
    command, shown = COMMANDS[words], helps[words]
    text = " ".join(shown.split())
    assert command.summary in text
    assert " ".join(command.details.split()) in text
    assert f"peerupgrade {words}" in command.examples
    for line in command.examples.strip().splitlines():
        assert f"\n    {line}\n" in shown
    app = _app()
    for word in words.split():
        app = app[word]
    for argument in app.assemble_argument_collection():
        if argument.parse and argument.show:
            assert argument.parameter.help, argument.name
            for name in argument.names:
                assert name.strip("-").upper() in shown or f"{name} " in shown


@pytest.mark.parametrize("words", ["", *NOUNS, *COMMANDS])
def test_no_line_of_help_is_wider_than_80_columns(helps, words):
    assert max(map(len, helps[words].splitlines())) <= 80


@pytest.mark.parametrize("words", COMMANDS)
def test_the_options_of_a_command_are_in_groups(helps, words):
    panels = [line.split("─")[1].strip() for line in helps[words].splitlines() if "╭" in line]
    assert "Parameters" not in panels


@pytest.mark.parametrize("noun", NOUNS)
def test_a_noun_lists_its_commands(helps, noun):
    assert NOUNS[noun] in helps[noun]
    for name in subcommands(_app()[noun]):
        assert f"│ {name} " in helps[noun]


@pytest.mark.parametrize("words", COMMANDS)
def test_the_usual_help_is_short_and_still_names_every_option(helps, run, monkeypatch, words):
    monkeypatch.setenv("COLUMNS", "80")
    code, shown, _ = run(*words.split(), "--help")
    assert code == ExitCode.OK
    assert len(shown.splitlines()) <= 70
    assert max(map(len, shown.splitlines())) <= 80
    options = re.compile(r"^│ (?:\*  |   )?(--[\w-]+)", re.MULTILINE)
    assert set(options.findall(helps[words])) <= set(re.findall(r"--[\w-]+", shown))
    if common := COMMANDS[words].common:
        assert set(options.findall(shown)) == set(common.split())
        assert f"peerupgrade {words} --help-all" in shown


@pytest.mark.parametrize(
    ("typed", "pointer"),
    [
        ("help", "--help, or guide"),
        ("version", "--version"),
        ("rollout status", "upgrade status"),
        ("undo", "rollback"),
        ("upgrade start 2.0 --dry-run", "peerupgrade upgrade plan"),
        ("rollback --dry-run", "Without --yes"),
    ],
)
def test_a_guess_from_another_tool_gets_a_pointer(run, typed, pointer):
    code, _, err = run(*typed.split())
    assert code == ExitCode.USAGE
    assert pointer in err


def test_the_examples_of_a_node_use_the_default_for_a_stop(helps):
    examples = re.findall(r"^ *peerupgrade node --.*", "\n".join(helps.values()), re.MULTILINE)
    assert examples
    assert [line for line in examples if "--on-stop" in line] == []


def test_the_options_of_a_first_node_come_first(helps):
    first = re.findall(r"^│ (--[\w-]+)", helps["node"].split("╭")[1], re.MULTILINE)
    assert set(first) == {"--name", "--cluster", "--installed", "--store", "--run"}
