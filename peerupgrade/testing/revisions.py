"""Finds operations in an Alembic revision that would break programs of the previous release.

A program of the previous release works on the expanded schema, so an expansion must not take away
or restrict anything. See `peerupgrade.integrations.alembic`.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator

_REMOVING = frozenset({"drop_column", "drop_table", "rename_table"})
_RESTRICTING = {"new_column_name": None, "type_": None, "nullable": False}  # by `alter_column`
_SQL = re.compile(
    r"\bDROP\s+(TABLE|COLUMN|VIEW)\b|\bRENAME\b|\bSET\s+NOT\s+NULL\b"
    r"|\bALTER\s+(COLUMN\s+)?\S+\s+(SET\s+DATA\s+)?TYPE\b",
    re.IGNORECASE,
)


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
