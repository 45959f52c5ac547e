"""Finds the code that fills a new column from other columns, and words its refusal.

Theory of operation: such a fill sees the rows of one moment. The previous release does not know the
new column, so each row that it writes afterwards has a missing or outdated value there. Nothing
fails, and the values are gone for good once a later release drops the old column.

A constant or a random value is no such fill, because it is not derived from what a program writes.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from peerupgrade.base.reading.footprint import Footprint, Name
from peerupgrade.base.reading.sql_texts import UNKNOWN
from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql.columns.waivers import waiver
from peerupgrade.integrations.sql.tables import Tables

_UPDATE = re.compile(r"(.*?)\bupdate(?: or \w+| only)? (?:\w+\.)?(\w+)\b.*? set (.*)")
_PARTS = re.compile(r"[(),]|\b(?:where|(?<!distinct )from|returning)\b")
_PARAMETER = re.compile(rf"(?<!:):\w|%[s(]|\?|\$\d|{UNKNOWN}")
# Casts, functions and the names of parameters are no columns.
_NO_COLUMN = re.compile(r"::? ?\w+|%\(\w+\)s|\w+\(|\w+\.")
_INVERSE = {"*": "/", "/": "*", "+": "-", "-": "+"}


class Fill(NamedTuple):
    """A new column, the columns on which it depends, and the SQL expression if it has one.

    `is_computed` is False if the sources only choose the rows that get a value.
    """

    column: Name
    sources: frozenset[Name]
    expression: str = ""
    is_computed: bool = True

    @property
    def original(self) -> Name | None:
        """The column that the new one could replace: the only one from which it is computed."""
        old, *others = self.sources
        return old if self.is_computed and not others and old.table == self.column.table else None


def fill_of(revision: Footprint, new: Name, old: Tables) -> Fill | None:
    """Return how a revision fills a column from those in `old`; None if it does not."""
    table = new.table.rpartition(".")[2]
    named = revision.words | revision.declared_words
    sources, expression = set[Name](), ""
    is_from_python = new.column in revision.assigned and table in named
    is_computed = new.column in revision.computed
    for statement in sorted(revision.statements):
        for value, rest in _assignments(statement, table, new.column):
            # The key in a condition only picks a row. The values then come from an earlier query.
            picking = _columns_in(rest, old, statement)
            inputs = _columns_in(value, old, statement)
            found = inputs | (picking - old.keys)
            is_computed |= bool(inputs or (not found and _PARAMETER.search(value)))
            is_from_python |= not found and bool(picking or _PARAMETER.search(value))
            if found:
                sources, expression = sources | found, value
    if is_from_python:
        read = _columns_in(" ".join(revision.attributes), old, " ".join(named))
        for query in revision.statements:
            if query.startswith(("select ", "with ")):
                everything = " ".join(old.columns.get(new.table, ()))
                text = re.sub(r"(?<=select )\*|(?<=\.)\*", f" {everything} ", query)
                read |= _columns_in(text, old, query)
        # The code does not show the table of an attribute, so the column's own table comes first.
        own = {name.column for name in read - old.keys if name.table == new.table}
        values = read - old.keys
        sources |= {one for one in values if one.table == new.table or one.column not in own}
    return Fill(new, frozenset(sources), expression, is_computed) if sources else None


def _assignments(statement: str, table: str, column: str) -> Iterator[tuple[str, str]]:
    """Yield each value that an UPDATE gives to a column, with the clauses that choose the rows."""
    found = _UPDATE.fullmatch(statement)
    if not found or found[2] not in (table, UNKNOWN):
        return
    text, depth, start, items = found[3], 0, 0, []
    for part in _PARTS.finditer(f"{text} where"):
        depth += (part[0] == "(") - (part[0] == ")")
        if depth <= 0 and part[0] != ")":
            items.append(text[start : part.start()])
            start = part.end()
            if part[0] != ",":
                break
    for target, _, value in (item.partition("=") for item in items):
        # To try a write, `replace_column` sets each column to itself, which fills nothing.
        if column in re.findall(r"\w+", target) and value.strip() != column:
            yield value.strip(), f"{found[1]} {text[start:]}"


def _columns_in(text: str, old: Tables, context: str) -> set[Name]:
    """Return the columns that `text` names, of the tables that `context` names."""
    words = set(re.findall(r"\w+", _NO_COLUMN.sub(" ", text)))
    tables = set(re.findall(r"\w+", context))
    return {
        Name(table, column)
        for table, columns in old.columns.items()
        if table.rpartition(".")[2] in tables
        for column in columns & words
    }


def refusal(
    revision: str, release: str, fills: Sequence[Fill], type_: str, reason: str
) -> ConfigError:
    """Return the error for the fills of a revision, with the safe forms of the first one.

    `type_` is the source code of that column's type, and `reason` says who still writes.
    """
    fill = fills[0]
    new = fill.column
    name = release or new.column
    label = f'release, phase = "{name}"'
    listing = "" if release else f' Append "{name}" to `changes` for that.'
    forms = (
        "let this release write the old and the new columns, and move the fill, with any NOT NULL"
        f' that needs it, to a revision of its own with `{label}, "contract"`, which runs once the'
        f" previous release is gone. If this release writes values to {new.column} that the fill"
        f" would not compute, keep them with `WHERE {new.column} IS NULL`."
    )
    if old := fill.original:
        forms = (
            f"to let {new.column} replace {old.column}, neither add nor fill it, but call"
            f' {replacement(fill, old, type_)} in a revision with `{label}, "expand"`. To keep'
            f" both, {forms}"
        )
    return ConfigError(
        f"revision {revision} fills the new column {new} from"
        f" {' and '.join(map(str, sorted(fill.sources)[:3]))}, so it would miss whatever the"
        f" previous release writes afterwards, and {reason}",
        hint=f"{forms}{listing} If no such write matters, write"
        f" {waiver('lossy', *(one.column for one in fills))} at the top of revision {revision}."
        " If no release is running, run `alembic -x now=true upgrade head`",
    )


def replacement(fill: Fill, old: Name, type_: str) -> str:
    """Return the call of `replace_column`. Only simple arithmetic is turned into `down`."""
    schema, _, table = old.table.rpartition(".")
    arguments = [f'"{one}"' for one in (table, old.column, fill.column.column)]
    arguments += [type_] * bool(type_)
    arithmetic = rf"(?:\w+\.)?{re.escape(old.column)}(?: ?([-+*/]) ?([\d.]+))?"
    simple = re.fullmatch(arithmetic, fill.expression)
    if simple is None:
        arguments += [f'up="<SQL that reads {old.column}>"', 'down="<its reverse>"']
    elif simple[1]:
        arguments.append(f'up="{old.column} {simple[1]} {simple[2]}"')
        arguments.append(f'down="{fill.column.column} {_INVERSE[simple[1]]} {simple[2]}"')
    arguments += [f'schema="{schema}"'] * bool(schema)
    return f"`replace_column({', '.join(arguments)})`"
