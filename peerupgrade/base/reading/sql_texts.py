"""Finds the SQL in Python source, wherever that keeps it and however it puts it together.

A statement often reaches the database through variables and functions that cannot be followed
without running them. So every string counts if it has the form of a statement. That form keeps
ordinary sentences out, such as a log message that says "into".
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Mapping, Sequence

UNKNOWN = "_unknown_"  # stands for a value that only running the code would tell
_TABLE = r"[\w.\[\]]+"
_STATEMENT = re.compile(
    rf"\b(insert( or \w+| ignore)?|replace|merge) into {_TABLE}( as)?( \w+)??"
    r" ?(\(|(select|values|default|set|with|table|using|overriding)\b)"
    rf"|\bupdate( or \w+| only)? {_TABLE}(,? \w+| as \w+|( \w+){{0,3}} join .*)? set ([\w.]+ ?=|\()"
    r"|\bselect .* from \w"
    r"|\bcreate( \w+)* (table .*\bas \(?(select|table|with)|trigger .*\bon) "
)
_FIELD = re.compile(r"\{(\w*)[^{}]*\}|%(?:\((\w+)\))?s")


def without_texts(sql: str) -> str:
    """Return SQL without its texts, quotes and comments."""
    return re.sub(r"'[^']*'|--[^\n]*|/\*.*?\*/|[\"`]", "", sql, flags=re.DOTALL)


def statements(sql: str) -> set[str]:
    """Split SQL into statements in lower case, without texts, quotes and comments."""
    return {" ".join(statement.split()) for statement in without_texts(sql).lower().split(";")}


def statements_in(node: ast.AST, values: Mapping[str, object]) -> set[str]:
    """Return the statements that an expression stands for; `values` are the known variables."""
    known = values.get(node.id) if isinstance(node, ast.Name) else None
    texts = {text_of(node, values), *_texts_in(known)} - {UNKNOWN}
    return {one for text in texts for one in statements(text) if _STATEMENT.search(one)}


def _texts_in(value: object) -> Iterator[str]:
    if isinstance(value, list | tuple | set | dict):
        items = value.values() if isinstance(value, dict) else value
        yield from (item for item in items if isinstance(item, str))


def text_of(node: ast.AST, values: Mapping[str, object]) -> str:
    """Return the text that an expression puts together, with `UNKNOWN` for each unknown part."""
    match node:
        case ast.Constant(str(text)):
            return text
        case ast.Name(name):
            known = values.get(name)
            return known if isinstance(known, str) else UNKNOWN
        case ast.JoinedStr(parts):
            return "".join(text_of(part, values) for part in parts)
        case ast.FormattedValue(inner):
            return text_of(inner, values)
        case ast.BinOp(left, ast.Add(), right) | ast.AugAssign(left, ast.Add(), right):
            return text_of(left, values) + text_of(right, values)
        case ast.BinOp(template, ast.Mod(), given):
            return _filled(
                template, given.elts if isinstance(given, ast.Tuple) else [given], values
            )
        case ast.Call():
            return _result_of(node, values)
        case _:
            return UNKNOWN


def _result_of(call: ast.Call, values: Mapping[str, object]) -> str:
    """Return the text that a call makes. Most calls, such as `dedent`, are taken to pass it on."""
    match call:
        case ast.Call(ast.Attribute(template, "format"), arguments, keywords):
            return _filled(template, [*arguments, *keywords], values)
        case ast.Call(ast.Attribute(separator, "join"), [ast.List(parts) | ast.Tuple(parts)]):
            return text_of(separator, values).join(text_of(part, values) for part in parts)
        case ast.Call(ast.Attribute(separator, "join"), [ast.Name(name)]):
            return text_of(separator, values).join(_texts_in(values.get(name))) or UNKNOWN
        case ast.Call(ast.Attribute(owner)) if (text := text_of(owner, values)) != UNKNOWN:
            return text
        case ast.Call(args=[first, *_]):
            return text_of(first, values)
        case _:
            return UNKNOWN


def _filled(template: ast.AST, arguments: Sequence[ast.AST], values: Mapping[str, object]) -> str:
    """Return a template for `format` or `%` with the arguments in its fields."""
    given = {str(index): one for index, one in enumerate(arguments)}
    given |= {str(one.arg): one.value for one in arguments if isinstance(one, ast.keyword)}
    in_order = iter(arguments)

    def fill(field: re.Match[str]) -> str:
        name = field[1] or field[2]
        argument = given.get(name) if name else next(in_order, None)
        return UNKNOWN if argument is None else text_of(argument, values)

    return _FIELD.sub(fill, text_of(template, values))


def reachable(tree: ast.Module, name: str) -> list[ast.stmt]:
    """Return the top-level statements that define `name`, or anything that those refer to."""
    unreached = {statement: _defined_by(statement) for statement in tree.body}
    names, reached = {name}, list[ast.stmt]()
    while found := [statement for statement, defined in unreached.items() if defined & names]:
        for statement in found:
            del unreached[statement]
            names.update(node.id for node in ast.walk(statement) if isinstance(node, ast.Name))
        reached += found
    return reached


def _defined_by(node: ast.AST) -> set[str]:
    match node:
        case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
            return {name}
        case ast.Name(name, ast.Store()):
            return {name}
        case _:
            return {name for child in ast.iter_child_nodes(node) for name in _defined_by(child)}
