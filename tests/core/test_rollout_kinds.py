"""Rules ask for the kind and the phase of a rollout, not for its stored flags."""

import ast
from pathlib import Path

import peerupgrade.core

CORE = Path(peerupgrade.core.__file__).parent
FLAGS = {"aborted", "rollback", "downgrade", "prepare_only", "on_probation", "lowers_later"}
ROLLOUTS = {"rollout", "last", "end"}  # the names under which the core holds one


def reads_of_flags(source):
    return [
        ast.unparse(node)
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Attribute)
        and node.attr in FLAGS
        and ast.unparse(node.value).rpartition(".")[2] in ROLLOUTS
    ]


def test_no_rule_reads_a_flag():
    found = {path.name: reads_of_flags(path.read_text()) for path in CORE.rglob("*.py")}
    assert {name: reads for name, reads in found.items() if reads} == {}


def test_such_a_read_is_found():
    assert reads_of_flags("record.rollout.aborted or record.downgrade") == [
        "record.rollout.aborted"
    ]
