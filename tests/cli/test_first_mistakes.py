"""The mistakes of a first attempt are answered with what was probably meant."""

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
