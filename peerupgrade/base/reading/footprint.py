"""Reads from an Alembic revision's source what it removes, adds and alters.

The revision is not run, not even without a database, because it may have other effects. The reader
follows constants, loops over constants, `batch_alter_table`, the module's own functions and common
SQL. It misses names that are computed in other ways, and then says that its result is incomplete.
It serves both Alembic's plugin and `peerupgrade gates`, so it must not import Alembic.
"""

from __future__ import annotations

import ast
import re
from collections import ChainMap
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import chain
from typing import Any, NamedTuple

from peerupgrade.base.reading import sql_texts
from peerupgrade.base.reading.sql_texts import UNKNOWN

_NAME = r"(?:IF\s+(?:NOT\s+)?EXISTS\s+)?(?:ONLY\s+)?([\w.]+)"
_KIND = (
    r"(?:TABLE|(?:MATERIALIZED\s+)?VIEW|INDEX(?:\s+CONCURRENTLY)?|TRIGGER|FUNCTION|TYPE|SEQUENCE)"
)
_DROP = re.compile(rf"\bDROP\s+({_KIND})\s+{_NAME}((?:\s*,\s*[\w.]+)*)", re.IGNORECASE)
_CREATE = re.compile(
    rf"\bCREATE\s+(?:OR\s+REPLACE\s+|UNIQUE\s+)?({_KIND})\s+{_NAME}", re.IGNORECASE
)
_ALTER = re.compile(rf"\bALTER\s+TABLE\s+{_NAME}([^;]*)", re.IGNORECASE)
_ACTION = re.compile(
    rf"(?:^|,)\s*(ADD|DROP|ALTER|RENAME)\s+(?:(COLUMN|CONSTRAINT|TO)\s+)?{_NAME}(?:\s+TO\s+(\w+))?",
    re.IGNORECASE,
)
_BREAKING = re.compile(
    r"\bDROP\s+(TABLE|COLUMN|VIEW)\b|\bRENAME\b|\bSET\s+NOT\s+NULL\b"
    r"|\bALTER\s+(COLUMN\s+)?\S+\s+(SET\s+DATA\s+)?TYPE\b"
    r"|(\bALTER\s+TABLE\s+\S+|,)\s+DROP\s+(?!CONSTRAINT\b)\S"
    r"|\bADD\s+(?!CONSTRAINT\b|CHECK\b)(?![^;]*\b(DEFAULT|GENERATED|\w*SERIAL)\b)[^;]*\bNOT\s+NULL\b",
    re.IGNORECASE,
)
_NAMED = re.compile(r"(create|drop)_(index|foreign_key|primary_key|\w*constraint)")


class Name(NamedTuple):
    """A column; or, without `column`, a whole table or another object, such as an index."""

    table: str
    column: str = ""

    @classmethod
    def of(cls, table: object, column: object = "", schema: object = None) -> Name:
        """Return a name in lower case, and without the default schema."""
        whole = f"{schema}.{table}" if schema else str(table)
        return cls(re.sub(r"^(public|main)\.", "", whole.lower()), str(column).lower())

    def is_in(self, names: set[Name]) -> bool:
        """Return True if `names` has this name or its whole table."""
        return self in names or Name(self.table) in names

    def __str__(self) -> str:
        return f"{self.table}.{self.column}" if self.column else self.table


@dataclass(slots=True)
class Footprint:
    """What a revision does to a schema.

    Attributes:
        renamed: What is removed only in that it gets another name.
        renamed_to: The new names of those, each with the name that it had before the revision.
        dropped: The tables and columns whose values it drops, by the names that they had before it.
            Something else may have such a name afterwards.
        released: The columns that it passes to `remove_column`.
        words: The words in the strings of the revision, in lower case.
        declared_words: Those in its classes and assignments outside of functions, such as models.
        sql_words: Those in the statements that it executes itself.
        statements: The SQL that it executes, and any other string within its reach that reads or
            writes rows; in lower case, and without texts, quotes and comments.
        calls: The names of the functions and methods that it calls.
        attributes: The attributes and keys that it reads, in lower case, as in `row.euros`.
        assigned: The attributes and columns to which its Python code gives a value that may differ
            between rows, in lower case.
        computed: Those of them whose value is no constant.
        types: The source code of the type of each column that it adds or renames, if it gives one.
        variables: The names of the variables that it reads.
        breaking: The line and the name of each call after which the previous release would fail.
        has_branches: Whether an `if` or a `try` may keep some of its calls from running.
        drops_unknown: Whether it drops a table or a column whose name is not known.
        is_complete: False if it changes something whose name is not known.
    """

    removed: set[Name] = field(default_factory=set)
    added: set[Name] = field(default_factory=set)
    altered: set[Name] = field(default_factory=set)
    renamed: set[Name] = field(default_factory=set)
    renamed_to: dict[Name, Name] = field(default_factory=dict)
    dropped: set[Name] = field(default_factory=set)
    released: set[Name] = field(default_factory=set)
    words: set[str] = field(default_factory=set)
    declared_words: set[str] = field(default_factory=set)
    sql_words: set[str] = field(default_factory=set)
    statements: set[str] = field(default_factory=set)
    calls: set[str] = field(default_factory=set)
    attributes: set[str] = field(default_factory=set)
    assigned: set[str] = field(default_factory=set)
    computed: set[str] = field(default_factory=set)
    types: dict[Name, str] = field(default_factory=dict)
    variables: set[str] = field(default_factory=set)
    breaking: set[tuple[int, str]] = field(default_factory=set)
    has_trigger: bool = False
    commits: bool = False
    uses_helpers: bool = False
    has_branches: bool = False
    drops_unknown: bool = False
    is_complete: bool = True

    @property
    def lost(self) -> set[Name]:
        """What is gone afterwards."""
        return self.removed - self.added

    def mentions(self, name: Name) -> bool:
        """Return True if the revision's strings contain the table and the column of `name`."""
        return {name.table.rpartition(".")[2], name.column} - {""} <= self.words

    def clash_with(self, earlier: Footprint) -> Name | None:
        """Return something for whose sake this revision cannot overtake an earlier one."""
        changed = earlier.removed | earlier.added
        clashes = [name for name in self.removed | self.added | self.altered if name.is_in(changed)]
        return min([*clashes, *filter(earlier.mentions, self.removed)], default=None)


def read_footprint(tree: ast.Module, variables: dict[str, Any]) -> Footprint:
    """Return what a revision's `upgrade` does. `variables` are its globals, if it was imported."""
    return _Reader(tree, variables).footprint


def sql_footprint(texts: Iterable[str]) -> Footprint:
    """Return what a series of SQL texts does."""
    reader = _Reader(ast.Module([], []), {})
    for text in texts:
        reader.read_sql(text)
        reader.footprint.statements |= sql_texts.statements(text)
    return reader.footprint


class _Batch(NamedTuple):
    table: object
    schema: object


class _Reader:
    def __init__(self, tree: ast.Module, variables: dict[str, Any]) -> None:
        self.footprint = found = Footprint()
        self._values: dict[str, Any] = {}
        self._former_names: dict[Name, Name] = {}
        self._texts: dict[str, object] = {}  # probable values, too uncertain to take a name from
        for statement in tree.body:
            if isinstance(statement, ast.ClassDef | ast.Assign | ast.AnnAssign):
                found.declared_words |= _words(" ".join(self._strings(statement)))
            match statement:
                case ast.Assign([target], value) | ast.AnnAssign(target, value=ast.expr() as value):
                    self._bind(target, self._value(value))
                case _:
                    pass
        self._values |= {
            name: value
            for name, value in variables.items()
            if isinstance(value, str | list | tuple | dict | set | None)
        }
        self._entered = {"upgrade"}
        self._functions = {one.name: one for one in tree.body if isinstance(one, ast.FunctionDef)}
        self._is_ours = any(
            isinstance(node, ast.Import | ast.ImportFrom) and "peerupgrade" in ast.unparse(node)
            for node in ast.walk(tree)
        )
        if upgrade := self._functions.pop("upgrade", None):
            self._visit(upgrade)
            self._search_the_rest(tree)
        if "globals" in found.variables:  # Alembic's template `multidb` calls its functions so
            self._read_breaking(name for name in self._functions if name.startswith("upgrade_"))
        found.released = {name for name in found.released if UNKNOWN not in str(name)}
        found.drops_unknown = any(UNKNOWN in str(name) for name in found.dropped)
        for names in (found.removed, found.dropped, found.added, found.altered):
            unknown = {name for name in names if UNKNOWN in str(name)}
            found.is_complete &= not unknown
            names.difference_update(unknown)

    def _search_the_rest(self, tree: ast.Module) -> None:
        """Note the SQL in the classes, constants and functions that the reader has not entered."""
        for statement in sql_texts.reachable(tree, "upgrade"):
            if getattr(statement, "name", "") not in self._entered:
                self._search(statement)

    def _search(self, node: ast.AST) -> None:
        if not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):  # a docstring
            self._note_text(node)
            for child in ast.iter_child_nodes(node):
                self._search(child)

    @property
    def _probable(self) -> ChainMap[str, object]:
        return ChainMap(self._texts, self._values)

    def _note_text(self, node: ast.AST) -> None:
        self.footprint.statements |= sql_texts.statements_in(node, self._probable)

    def _read_breaking(self, functions: Iterable[str]) -> None:
        """Read only the breaking calls of functions that each concern another database."""
        found, self.footprint = self.footprint, Footprint(breaking=self.footprint.breaking)
        for name in list(functions):
            self._enter(name)
        self.footprint = found

    def _value(self, node: ast.AST) -> Any:
        match node:
            case ast.Constant(value):
                return value
            case ast.Name(name):
                known = self._values.get(name, UNKNOWN)
                return known if isinstance(known, str | list | tuple | None) else UNKNOWN
            case ast.List(items) | ast.Tuple(items):
                return [self._value(item) for item in items]
            case ast.JoinedStr(parts):
                return "".join(str(self._value(part)) for part in parts)
            case ast.FormattedValue(inner):
                return self._value(inner)
            case ast.Call(args=[first, *_]) if _called(node) in ("text", "DDL", "Column", "f"):
                return self._value(first)
        return UNKNOWN

    def _bind(self, target: ast.AST | None, value: object) -> None:
        if isinstance(target, ast.Name):
            self._values[target.id] = value
            self._texts.pop(target.id, None)
        elif isinstance(target, ast.Tuple):
            values = iter(value if isinstance(value, list | tuple) else ())
            for item in target.elts:
                self._bind(item, next(values, UNKNOWN))

    def _assign(self, statement: ast.Assign | ast.AugAssign, target: ast.AST) -> None:
        source = statement.value if isinstance(statement, ast.Assign) else statement
        text = sql_texts.text_of(source, self._probable)
        if isinstance(statement, ast.Assign):
            self._bind(target, self._value(source))
        if isinstance(target, ast.Name) and text.replace(UNKNOWN, ""):
            self._texts[target.id] = text

    def _visit(self, node: ast.AST) -> None:
        self._note_text(node)
        self.footprint.has_branches |= isinstance(node, ast.If | ast.Try)
        self.footprint.assigned.update(name.lower() for name in _assigned_by(node))
        self.footprint.computed.update(name.lower() for name in _computed_by(node))
        match node:
            case ast.Expr(ast.Constant()):  # a docstring
                return
            case ast.For(target, items, body, otherwise):
                self._visit(items)
                self._loop(target, self._value(items), [*body, *otherwise])
                return
            case ast.Assign([target]) | ast.AugAssign(target):
                self._assign(node, target)
            case ast.withitem(ast.Call() as call, name) if _called(call) == "batch_alter_table":
                given = self._arguments(call, "table_name", "schema")
                self._bind(name, _Batch(given.get("table_name"), given.get("schema")))
            case ast.Name(name, ast.Load()):
                self.footprint.variables.add(name)
                if isinstance(known := self._values.get(name), str | list | tuple | dict | set):
                    self.footprint.words |= _words(str(known))
            case ast.Constant(str(text)):
                self.footprint.words |= _words(text)
            case ast.Call():
                self._call(node)
            case _:
                pass
        self._visit_children(node)

    def _visit_children(self, node: ast.AST) -> None:
        for child in ast.iter_child_nodes(node):
            is_passed_on = child is not getattr(node, "func", None)
            if isinstance(child, ast.Name) and child.id in self._functions and is_passed_on:
                self._enter(child.id)
            if is_passed_on and (attribute := _read_attribute(child)):
                self.footprint.attributes.add(attribute.lower())
            self._visit(child)

    def _loop(self, target: ast.AST, values: object, body: list[ast.stmt]) -> None:
        for value in values if isinstance(values, list | tuple) and values else [UNKNOWN]:
            self._bind(target, value)
            for statement in body:
                self._visit(statement)

    def _arguments(self, call: ast.Call, *names: str) -> dict[str, Any]:
        given = {str(keyword.arg): self._value(keyword.value) for keyword in call.keywords}
        values = [self._value(argument) for argument in call.args]
        owner = self._value(call.func.value) if isinstance(call.func, ast.Attribute) else None
        if isinstance(owner, _Batch) and "table_name" in names:
            values, given["schema"] = [owner.table, *values], owner.schema
        return dict(zip(names, values, strict=False)) | given

    def _enter(self, name: str, call: ast.Call | None = None) -> None:
        function = self._functions.pop(name)  # so that a recursion ends
        self._entered.add(name)
        outer, names = self._values, [one.arg for one in function.args.args]
        given = {} if call is None else self._arguments(call, *names)
        self._values = outer | dict.fromkeys(names, UNKNOWN) | given
        texts, self._texts = self._texts, {}
        self._visit(function)
        self._values, self._texts, self._functions[name] = outer, texts, function

    def _breaks(self, call: ast.Call) -> bool:
        match _called(call):
            case "alter_column":
                given = self._arguments(call)
                return (
                    bool({"new_column_name", "type_"} & given.keys())
                    or given.get("nullable") is False
                )
            case "add_column":  # programs that do not know a required column cannot insert rows
                columns = (
                    self._arguments(one) for one in ast.walk(call) if isinstance(one, ast.Call)
                )
                return any(
                    one.get("nullable") is False and "server_default" not in one for one in columns
                )
            case "execute" | "exec_driver_sql":
                return any(_BREAKING.search(str(self._value(part))) for part in ast.walk(call))
            case called:
                return called in ("drop_column", "drop_table", "rename_table")

    def _call(self, call: ast.Call) -> None:
        found, called = self.footprint, _called(call)
        is_own = isinstance(call.func, ast.Name) and called in self._functions
        self._note_data(call)
        if not is_own and self._breaks(call):
            found.breaking.add((call.lineno, called))
        if is_own:
            self._enter(called, call)
        elif called in ("execute", "exec_driver_sql"):
            self.read_sql(str(self._arguments(call, "sqltext").get("sqltext", UNKNOWN)))
        elif named := _NAMED.fullmatch(called):
            given = self._arguments(call, "name")
            name = given.get("name") or given.get("index_name") or given.get("constraint_name")
            (found.added if named[1] == "create" else found.removed).add(Name.of(name or UNKNOWN))
        else:
            found.commits |= called == "autocommit_block"
            found.uses_helpers |= self._is_ours and called in ("replace_column", "remove_column")
            self._operation(called, call)

    def _note_data(self, call: ast.Call) -> None:
        """Note what shows whether the revision copies values, and which columns it gives up."""
        found, called = self.footprint, _called(call)
        found.calls.add(called)
        if called in ("execute", "exec_driver_sql", "text"):
            found.statements |= sql_texts.statements(" ".join(self._strings(call)))
        if called in ("values", "select", "where"):  # as in `values(cents=text("euros * 100"))`
            for argument in (*call.args, *call.keywords):
                inner = (one for one in ast.walk(argument) if isinstance(one, ast.Call))
                found.attributes |= _words(" ".join(chain(*map(self._strings, inner))))
        if called == "remove_column" and self._is_ours:
            given = self._arguments(call, "table", "column")
            found.released.add(
                Name.of(given.get("table"), given.get("column"), given.get("schema"))
            )

    def _strings(self, node: ast.AST) -> Iterator[str]:
        """Yield the known pieces of a text, also if `+` or `format` puts them together."""
        if isinstance(node, ast.Constant | ast.Name | ast.JoinedStr):
            if isinstance(value := self._value(node), str) and value != UNKNOWN:
                yield value
        else:
            for child in ast.iter_child_nodes(node):
                yield from self._strings(child)

    def _operation(self, called: str, call: ast.Call) -> None:
        given = self._arguments(call, "table_name", "column_name")
        found, schema = self.footprint, given.get("schema")
        first = given.get("table_name") or given.get("old_table_name", UNKNOWN)
        second = given.get("column_name") or given.get("column") or given.get("new_table_name")
        table, column = Name.of(first, "", schema), Name.of(first, second or UNKNOWN, schema)
        match called:
            case "create_table":
                found.added.add(table)
            case "drop_table":
                self._drop(table)
            case "rename_table":
                self._rename(table, Name.of(second, "", schema))
            case "add_column":
                found.added.add(column)
                found.types[column] = _type_in(call)
            case "drop_column":
                self._drop(column)
            case "alter_column" if given.get("new_column_name"):
                self._rename(column, new := Name.of(first, given["new_column_name"], schema))
                types = (ast.unparse(one.value) for one in call.keywords if one.arg == "type_")
                found.types[new] = next(types, "")
            case "alter_column" if "comment" not in given or given.keys() & {
                "type_",
                "nullable",
                "server_default",
            }:
                found.altered.add(column)
            case _:
                pass

    def _drop(self, name: Name) -> None:
        self.footprint.removed.add(name)
        self.footprint.dropped.add(self._former_names.pop(name, name))

    def _rename(self, old: Name, new: Name) -> None:
        self._former_names[new] = self._former_names.pop(old, old)
        self.footprint.removed.add(old)
        self.footprint.renamed.add(old)
        self.footprint.renamed_to[new] = self._former_names[new]
        self.footprint.added.add(new)

    def read_sql(self, sql: str) -> None:
        found = self.footprint
        found.is_complete &= sql != UNKNOWN
        sql = sql_texts.without_texts(sql)
        found.sql_words |= _words(sql)
        for kind, name in _CREATE.findall(sql):
            found.has_trigger |= kind.upper() == "TRIGGER"
            if name.upper() != "ON":  # an index need not have a name
                found.added.add(Name.of(name))
        for statement in sql.split(";"):  # in their order, because one may drop what was renamed
            self._change_names(statement)

    def _change_names(self, statement: str) -> None:
        found = self.footprint
        for kind, first, others in _DROP.findall(statement):
            remove = self._drop if kind.upper() == "TABLE" else found.removed.add
            for name in re.findall(r"[\w.]+", f"{first} {others}"):
                remove(Name.of(name))
        for verb, name, new in _actions(statement):
            if verb == "RENAME":
                self._rename(name, new)
            elif verb == "DROP" and name.column:
                self._drop(name)
            else:
                {"ADD": found.added, "DROP": found.removed, "ALTER": found.altered}[verb].add(name)


def _actions(sql: str) -> Iterator[tuple[str, Name, Name]]:
    """Yield the verb, the object and its new name for each part of an ALTER TABLE."""
    for table, actions in _ALTER.findall(sql):
        for verb, kind, name, new in _ACTION.findall(actions):
            if kind.upper() == "TO":
                yield verb.upper(), Name.of(table), Name.of(name)
            elif kind.upper() == "CONSTRAINT":
                yield verb.upper(), Name.of(name), Name.of(new)
            elif name.upper() not in ("CHECK", "UNIQUE", "PRIMARY", "FOREIGN"):
                yield verb.upper(), Name.of(table, name), Name.of(table, new)


def _type_in(add_column: ast.Call) -> str:
    match add_column.args:
        case [*_, ast.Call(args=[_, type_, *_])]:
            return ast.unparse(type_)
        case _:
            return ""


def _computed_by(node: ast.AST) -> Iterator[str]:
    """Yield the names in `row.cents = x`, `values(cents=x)` and `{"cents": x}`, for no constant."""
    match node:
        case ast.Assign([ast.Attribute(_, name)], value) if not isinstance(value, ast.Constant):
            yield name
        case _:
            yield from (name for name, one in _pairs(node) if not isinstance(one, ast.Constant))


def _assigned_by(node: ast.AST) -> Iterator[str]:
    """Yield the computed names, and those that get a constant in rows that a condition chooses."""
    yield from _computed_by(node)
    match node:
        case ast.If(body=body, orelse=otherwise):
            for one in (*body, *otherwise):
                if isinstance(one, ast.Assign) and isinstance(one.targets[0], ast.Attribute):
                    yield one.targets[0].attr
        case ast.Dict() | ast.Call():
            calls = [one for one in ast.walk(node) if isinstance(one, ast.Call)]
            if any(_called(one) in ("where", "filter", "filter_by") for one in calls):
                yield from (name for inner in ast.walk(node) for name, _ in _pairs(inner))
        case _:
            pass


def _pairs(node: ast.AST) -> Iterator[tuple[str, ast.expr]]:
    if isinstance(node, ast.Call) and _called(node) in ("values", "update"):
        yield from ((one.arg, one.value) for one in node.keywords if one.arg)
    elif isinstance(node, ast.Dict):
        for key, value in zip(node.keys, node.values, strict=True):
            yield str(getattr(key, "attr", None) or getattr(key, "value", "")), value


def _read_attribute(node: ast.AST) -> str:
    match node:
        case ast.Attribute(ast.Name("sa" | "sqlalchemy") | ast.Attribute(_, "dialect")):
            return ""  # neither `sa.Text` nor `bind.dialect.name` is a column
        case ast.Attribute(_, name, ast.Load()) | ast.Subscript(_, ast.Constant(str(name))):
            return name
        case _:
            return ""


def _called(call: ast.Call) -> str:
    return str(getattr(call.func, "attr", "") or getattr(call.func, "id", ""))


def _words(text: str) -> set[str]:
    return set(re.findall(r"\w+", text.lower()))
