"""Finds a statement of the package or the simulator by its tag, and changes it.

A tag is a comment that ends with `mutant: NAME` or `mutant: NAME, NAME`. It stands on the first
line of its statement, or directly above. So a statement can be reworded or moved to another file,
and keeps its mutants. A statement has a tag only if a promise of guarantees.md depends on it, and a
comment or a docstring near the tag says what would go wrong without the statement.
"""

import ast
import re
from dataclasses import dataclass
from functools import cache
from pathlib import Path

ROOT = Path(__file__).parents[2]
_TAG = re.compile(r"#.*\bmutant: (.+)")
_PARTS = ("values", "args", "keywords", "elts", "ifs", "test", "iter", "guard")


@dataclass(frozen=True)
class Mutant:
    """A change of the statement whose tag is `rule`.

    Attributes:
        what: goes wrong with it.
        becomes: the new condition or value of the statement; "": the statement is removed.
        part: names. Only the smallest operand, argument or filter that has them all is changed.
        whole: `becomes` replaces the whole statement.
    """

    rule: str
    what: str
    becomes: str = ""
    part: str = ""
    whole: bool = False

    @property
    def path(self):
        return tags()[self.rule][0]

    @property
    def module(self):
        return ".".join(self.path.relative_to(ROOT).with_suffix("").parts)


@cache
def tags():
    """Return the file and the line of each tagged statement."""
    found = {}
    for path in (*(ROOT / "peerupgrade").rglob("*.py"), *(ROOT / "tests/sim").rglob("*.py")):
        text = path.read_text()
        for number, line in enumerate(text.split("\n") if "mutant: " in text else (), 1):
            for rule in tag[1].split(", ") if (tag := _TAG.search(line)) else ():
                assert rule not in found, f"two statements have the tag {rule!r}"
                found[rule] = (path, number + line.lstrip().startswith("#"))
    return found


def mutated(mutant):
    """Return the syntax tree of the mutant's module."""
    path, line = tags()[mutant.rule]
    return with_change(ast.parse(path.read_text()), line, mutant)


def with_change(tree, line, mutant):
    """Change the statement that begins in a line."""
    found = [one for one in ast.walk(tree) if isinstance(one, ast.stmt) and one.lineno == line]
    assert found, f"the tag {mutant.rule!r} is not at the first line of a statement"
    old = found[0]
    if mutant.whole or not (mutant.becomes or mutant.part):
        new = ast.parse(mutant.becomes or "pass").body
    else:
        new = ast.parse(mutant.becomes, mode="eval").body if mutant.becomes else None
        old = _part(old, mutant) if mutant.part else _expression(old)
        if new and isinstance(old, ast.keyword):
            old = old.value

    class Change(ast.NodeTransformer):
        def visit(self, node):
            if node is old:
                return new
            self.generic_visit(node)
            is_alone = isinstance(node, ast.BoolOp) and len(node.values) == 1
            return node.values[0] if is_alone else node

    return Change().visit(tree)


def _expression(statement):
    return getattr(statement, "test", None) or getattr(statement, "iter", None) or statement.value


def _part(statement, mutant):
    wanted = set(mutant.part.split())
    found = [one for one in _parts(statement) if wanted <= _names(one)]
    smallest = [one for one in found if not any(inner in found for inner in _parts(one))]
    assert len(smallest) == 1, f"{mutant.rule}: {len(smallest)} parts have {mutant.part!r}"
    return smallest[0]


def _parts(node):
    for field, value in ast.iter_fields(node):
        for child in value if isinstance(value, list) else [value]:
            if isinstance(child, ast.AST) and not isinstance(child, ast.stmt):
                if field in _PARTS:
                    yield child
                yield from _parts(child)


def _names(node):
    return {getattr(one, field, "") for one in ast.walk(node) for field in ("id", "attr", "arg")}
