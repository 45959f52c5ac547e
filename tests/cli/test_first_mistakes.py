"""The mistakes of a first attempt are answered with what was probably meant."""

import shlex
import subprocess
import sys

import pytest

from peerupgrade.errors import ExitCode


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("node --name a --version 1.0", "as --installed 1.0"),
        ("node --version=1.0 --name a", "as --installed 1.0"),
        ("upgrade start --version 2.0", "upgrade start 2.0"),
        ("logs n1", "did you mean upgrade logs?"),
        ("abort", "did you mean upgrade abort?"),
        ("upgrade why", "did you mean why?"),
        ("reset", "did you mean start-over?"),
        ("node --redis redis://localhost", "Did you mean --store?"),
        ("node --redis-url=redis://localhost", "Did you mean --store?"),
        ("status --valkey redis://localhost", "Did you mean --store?"),
        ("load-test --redis redis://localhost", "Did you mean --store?"),
        ("upgrade start 2.0 --redis redis://localhost", "Did you mean --store?"),
        ("upgrade start --redis redis://localhost 2.0", "Did you mean --store?"),
    ],
)
def test_a_wrong_command_points_to_the_right_one(run, line, meant):
    code, out, err = run(*line.split())
    assert (code, out) == (ExitCode.USAGE, "")
    assert meant in err


def test_the_version_of_peerupgrade_is_still_printed_after_a_command(run):
    assert run("status", "--version")[:2] == run("--version")[:2]


def test_node_names_all_missing_settings_at_once(run):
    code, _, err = run("node", "--check", "--listen", "0.0.0.0:0", "--gossip", "0.0.0.0:0")
    assert code == ExitCode.USAGE
    assert "5 settings are missing" in err
    for setting in ("--name", "--installed", "PEERUPGRADE_TOKEN", "as keyring", "give advertise"):
        assert setting in err


def test_a_command_without_a_store_does_not_suggest_one(run):
    assert "--store" not in run("gates", "--redis", "redis://localhost")[2]


def test_a_bare_node_ends_with_a_line_to_copy(run):
    bare = [sys.executable, "-m", "peerupgrade", "node"]
    done = subprocess.run(bare, capture_output=True, text=True, check=False)
    line = done.stderr.splitlines()[-1]
    words = shlex.split(line)
    assert (done.returncode, words[:4]) == (ExitCode.USAGE, bare)
    assert "--on-stop" not in line
    assert run(*words[3:], "--check")[0] == ExitCode.OK


def test_redis_in_a_file_or_a_variable_points_to_the_store(run, tmp_path, monkeypatch):
    file = tmp_path / "node.toml"
    file.write_text('redis = "redis://localhost"')
    assert "did you mean 'store'?" in run("node", "--check", "--config", str(file))[2]
    monkeypatch.setenv("PEERUPGRADE_REDIS_URL", "redis://localhost")
    assert "did you mean PEERUPGRADE_STORE?" in run("node", "--check")[2]
