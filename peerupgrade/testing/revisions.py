"""Finds operations in an Alembic revision that would break programs of the previous release.

A program of the previous release works on the expanded schema, so an expansion must not take away
or restrict anything. See `peerupgrade.integrations.alembic`.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

_REMOVING = frozenset({"drop_column", "drop_table", "rename_table"})
_RESTRICTING = {"new_column_name": None, "type_": None, "nullable": False}  # by `alter_column`
_SQL = re.compile(
    r"\bDROP\s+(TABLE|COLUMN|VIEW)\b|\bRENAME\b|\bSET\s+NOT\s+NULL\b"
    r"|\bALTER\s+(COLUMN\s+)?\S+\s+(SET\s+DATA\s+)?TYPE\b"
    r"|(\bALTER\s+TABLE\s+\S+|,)\s+DROP\s+(?!CONSTRAINT\b)\S"
    r"|\bADD\s+(?!CONSTRAINT\b|CHECK\b)(?![^;]*\b(DEFAULT|GENERATED|\w*SERIAL)\b)[^;]*\bNOT\s+NULL\b",
    re.IGNORECASE,
)


def assigned(tree: ast.Module) -> dict[str, object]:
    """Return the literals that a module assigns at its top level, by name."""
    pairs: list[tuple[ast.expr, ast.expr]] = []
    for statement in tree.body:
        match statement:
            case ast.Assign(targets=[ast.Tuple(targets)], value=ast.Tuple(values)):
                pairs += zip(targets, values, strict=False)
            case ast.Assign([target], value) | ast.AnnAssign(target, value=ast.expr() as value):
                pairs.append((target, value))
            case _:
                pass
    literals = {}
    for name, expression in pairs:
        with suppress(ValueError, TypeError):
            literals[ast.unparse(name)] = ast.literal_eval(expression)
    return literals


def unlabelled(modules: Mapping[Path, ast.Module]) -> set[Path]:
    """Return the revisions without a phase that were written after the first labelled one.

    Those are all that do not precede it, unless they belong to a history without any label.
    """
    found = {path: assigned(tree) for path, tree in modules.items()}
    revisions = {path: one for path, one in found.items() if "down_revision" in one}
    parents = {str(one.get("revision")): one["down_revision"] for one in revisions.values()}
    lines = {path: _ancestry(str(one.get("revision")), parents) for path, one in revisions.items()}
    labelled = {
        path for path, one in revisions.items() if one.get("phase") in ("expand", "contract")
    }
    forgotten = set()
    for path in revisions.keys() - labelled:
        related = [lines[other] for other in labelled if not lines[other].isdisjoint(lines[path])]
        is_older = all(lines[path] <= line for line in related)
        if not is_older and revisions[path].get("phase", "") is not None:
            forgotten.add(path)
    return forgotten


def _ancestry(revision: str, parents: Mapping[str, object]) -> set[str]:
    reached, waiting = set(), [revision]
    while waiting:
        if (name := waiting.pop()) not in reached:
            reached.add(name)
            earlier = parents.get(name) or ()
            waiting += earlier if isinstance(earlier, tuple | list) else [str(earlier)]
    return reached


def breaking_operations(tree: ast.Module) -> Iterator[tuple[int, str]]:
    """Yield the line and name of each operation that would break the previous release.

    `tree` is the module of an Alembic revision. Only its function `upgrade` is searched.
    """
    for function in tree.body:
        if isinstance(function, ast.FunctionDef) and function.name == "upgrade":
            for call in ast.walk(function):
                match call:
                    case ast.Call(func=ast.Attribute(attr=name)) if _breaks(name, call):
                        yield call.lineno, name
                    case _:
                        pass


def _breaks(name: str, call: ast.Call) -> bool:
    options = {option.arg: option.value for option in call.keywords}
    match name:
        case "alter_column":
            return any(
                option in options and (value is None or _is(options[option], value))
                for option, value in _RESTRICTING.items()
            )
        case "add_column":  # programs that do not know a required column cannot insert rows
            return any(_is_required(argument) for argument in call.args)
        case "execute":
            return any(
                isinstance(child, ast.Constant) and _SQL.search(str(child.value)) is not None
                for child in ast.walk(call)
            )
        case _:
            return name in _REMOVING


def _is_required(column: ast.expr) -> bool:
    if not isinstance(column, ast.Call):
        return False
    options = {option.arg: option.value for option in column.keywords}
    return _is(options.get("nullable"), False) and "server_default" not in options


def _is(expression: ast.expr | None, value: object) -> bool:
    return isinstance(expression, ast.Constant) and expression.value is value
