"""A shell and our own parser read the same key from a printed command as the cluster has."""

import shlex
import subprocess
from types import SimpleNamespace

import pytest

from peerupgrade import cli
from peerupgrade.cli.terminal.remedies import keep_options, pasteable
from peerupgrade.cli.terminal.show import print_item
from peerupgrade.cli.terminal.values import plain
from peerupgrade.core.reasons.data_reasons import parked

KEYS = [
    *("O'Brien", 'a "b"', "two  spaces", "$HOME", "*", "a\\b", "né", "on", "there", "Inc.", "a:"),
    *("-1", "--help", "--cluster", "a --node b", "a -- b", "--", "peerupgrade why"),
    *("a\nb", "it's\t1", "\x1b[31m", "a\u2028b"),
]


def remedy(key, lost=()):
    view = SimpleNamespace(parked={key: SimpleNamespace(at_ms=0, format=1, error="", lost=lost)})
    return parked(SimpleNamespace(collection="notes", view=view))[0].remedy


@pytest.fixture(autouse=True)
def _options():
    keep_options({"--server": "http://127.0.0.1:1", "--cluster": "blue"})
    yield
    keep_options({})


@pytest.mark.parametrize("key", KEYS)
def test_the_command_for_a_parked_record_names_its_key(key, capsys):
    print_item("", [pasteable(plain(remedy(key)))])
    command = capsys.readouterr().out.partition("peerupgrade ")[2].partition(";")[0]
    assert command.isprintable()
    words = subprocess.check_output(["bash", "-c", f"printf '%s\\0' {command}"], text=True)
    given = cli._app().parse_args(words.split("\0")[:-1])[1].arguments
    assert (given["collection"], given["key"]) == ("notes", key)
    assert (given["target"].server, given["target"].cluster) == ("http://127.0.0.1:1", "blue")


@pytest.mark.parametrize("field", ["fax", "items[].note", "-x", "first name"])
def test_the_command_that_accepts_a_loss_names_its_field(field):
    command = pasteable(plain(remedy("k", (field,)))).split("peerupgrade ")[2].partition(";")[0]
    given = cli._app().parse_args(shlex.split(command))[1].arguments
    assert (given["collection"], [*given["lossy"]]) == ("notes", [field])
    assert given["target"].cluster == "blue"


@pytest.mark.parametrize("key", ["", "a\0b"])
def test_no_deletion_is_offered_for_a_key_that_cannot_be_an_argument(key):
    assert "in place of retry" not in remedy(key)


@pytest.mark.parametrize("rest", ["names", "on; or wait", "lists --now", "example.org.; or wait"])
def test_a_node_may_be_named_like_a_part_of_a_sentence(rest):
    command = f"peerupgrade upgrade skip {rest}"
    assert pasteable(command).startswith(f"{command.partition(';')[0]} --server")


def test_an_error_has_no_control_characters(capsys):
    cli.main(["guide", "sql", "a", "\x1b[31m"])
    assert "\\x1b[31m" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("command", "completed"),
    [
        ("why", "why --server 'http://[::1]:1' --cluster blue"),
        ("why --cluster red", "why --cluster red --server 'http://[::1]:1'"),
        ("why --node a", "why --node a --cluster blue"),
        ("why there", "why --cluster blue there"),
        ("why on a", "why --cluster blue on a"),
        ("guide sql", "guide sql"),
    ],
)
def test_a_command_gets_the_options_that_apply_to_it_quoted_for_a_shell(command, completed):
    keep_options({"--server": "http://[::1]:1", "--cluster": "blue"})
    assert pasteable(f"peerupgrade {command}") == f"peerupgrade {completed}"
