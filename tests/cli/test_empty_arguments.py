"""An unset shell variable does not choose what a command destroys."""

import shlex

import pytest

from peerupgrade.errors import ConfigError, UnavailableError


@pytest.mark.parametrize(
    "line",
    [
        "data delete notes ''",
        "data delete notes --key=",
        "data delete notes monday --cluster ''",
        "data skip notes ''",
        "data skip-migration 2.0 fill --server ''",
        "exclude n2 --reason gone --store ''",
        "exclude n2 --reason gone --node '' --server ''",
        "downgrade start 1.0 --cluster=",
        "rollback --yes ''",
    ],
)
def test_an_empty_argument_is_refused(run, line):
    code, _, err = run(*shlex.split(line))
    assert (code, "is empty" in err) == (ConfigError.exit_code, True)


@pytest.mark.parametrize(
    "line",
    [
        "status --cluster ''",
        "data retry notes ''",
        "data delete notes",
        "data delete notes ' '",
        "rollback --yes --reason ''",
        "exclude n2 --reason gone --server '' --node n1",
        "exclude n2 --reason gone --node '' --cluster=shop",
    ],
)
def test_an_argument_that_selects_nothing_to_destroy_may_be_empty(run, monkeypatch, line):
    monkeypatch.setenv("PEERUPGRADE_CLUSTER", "")
    code, _, err = run(*shlex.split(line))
    assert (code, "no node" in err) == (UnavailableError.exit_code, True)
