"""Every guard that a promise depends on has a test that fails without it."""

import ast
import re

import pytest

from tests.simulated.mutants import MUTANTS
from tests.simulated.mutation import known_tests, noticing_test, processes
from tests.simulated.tags import Mutant, mutated, tags, with_change

_COMMENT = re.compile(r"# (?!mutant: |noqa|type:)")


@pytest.fixture(scope="module")
def verdicts(request):
    """Rule -> the future name of the test that notices, for the mutants that were selected."""
    selected = [
        item.callspec.params["mutant"].rule
        for item in request.session.items
        if item.path == request.path and "verdicts" in item.fixturenames
    ]
    known, pool = known_tests(), processes()
    yield {rule: pool.submit(noticing_test, rule, known.get(rule, "")) for rule in selected}
    pool.shutdown(cancel_futures=True)


@pytest.mark.trial
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.rule)
def test_mutant_is_noticed(mutant, verdicts):
    assert verdicts[mutant.rule].result(), f"{mutant.rule}: {mutant.what}"


def test_every_mutant_is_valid_code():
    for mutant in MUTANTS:
        compile(mutated(mutant), mutant.path, "exec")


def test_every_tag_has_one_mutant():
    assert sorted(tags()) == sorted(mutant.rule for mutant in MUTANTS)


def test_every_tag_has_a_comment_or_a_docstring_nearby():
    """Whether that text gives the reason for the statement, only a reader can tell."""

    def has_text(path, line):
        lines = path.read_text().split("\n")[: line + 1]
        return any(map(_COMMENT.search, lines[-6:])) or '"""' in "".join(lines[-9:-1])

    assert [rule for rule, place in tags().items() if not has_text(*place)] == []


@pytest.mark.parametrize(
    ("change", "result"),
    [
        ({}, "pass"),
        ({"becomes": "False"}, "if False: stop(late)"),
        ({"part": "late"}, "if f(a, b=a.c): stop(late)"),
        ({"part": "b", "becomes": "0"}, "if late or f(a, b=0): stop(late)"),
        ({"becomes": "return", "whole": True}, "return"),
    ],
)
def test_a_mutant_changes_only_its_part(change, result):
    tree = ast.parse("if late or f(a, b=a.c): stop(late)")
    with pytest.raises(AssertionError, match="2 parts have 'a'"):
        with_change(tree, 1, Mutant("R1", "", part="a"))
    assert ast.dump(with_change(tree, 1, Mutant("R1", "", **change))) == ast.dump(ast.parse(result))
