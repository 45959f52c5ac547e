"""Finds out what a column of SQLite has, and what needs it, mostly from the stored SQL."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import sqlalchemy as sa

from peerupgrade.integrations.catalog import Dependent
from peerupgrade.integrations.sql.columns.change import Column, Index
from peerupgrade.integrations.sql.columns.statements import Catalog, has_word, quoted
from peerupgrade.integrations.sql.sqlstates import first_line

_COMMENT_OR_TEXT = r"--[^\n]*|/\*.*?\*/|'[^']*'"
_TOKEN = re.compile(rf"""{_COMMENT_OR_TEXT}|"[^"]*"|`[^`]*`|\[[^]]*]|[(),]""", re.DOTALL)
_CLAUSE = re.compile(
    r"\b(PRIMARY KEY|UNIQUE|CHECK|REFERENCES|COLLATE|AS|ON CONFLICT)\b", re.IGNORECASE
)
_INCOMING = """
    SELECT name FROM sqlite_master, pragma_foreign_key_list(name)
    WHERE type = 'table' AND "table" = :table COLLATE NOCASE AND "to" = :column COLLATE NOCASE"""


class SQLiteCatalog(Catalog):
    """The catalog of SQLite 3.35 and newer."""

    def columns(self) -> Sequence[Any]:
        """Return the columns of the table."""
        return self.run(f"PRAGMA table_xinfo({self.table})").all()

    def definition(self) -> str:
        """Return the CREATE TABLE statement."""
        query = "SELECT sql FROM sqlite_master WHERE type = 'table' AND name = :name COLLATE NOCASE"
        return str(self.connection.scalar(sa.text(query), {"name": self.change.table}))

    def names(self) -> list[str]:
        return [column.name for column in self.columns() if not column.hidden]

    def describe(self) -> Column:
        change = self.change
        if change.schema:
            raise change.refusal("it is in an attached database")
        columns, sql = self.columns(), self.definition()
        old = next((column for column in columns if column.name == change.old), None)
        if old is None:
            raise change.refusal("there is no such column", "check the names")
        for number, part in enumerate(definition_parts(sql)):
            clause = _CLAUSE.search(code := _code(sql[part]))
            is_constraint = number >= len(columns)
            about = re.split(r"(?i)\bREFERENCES\b", code[0 if is_constraint else _start(clause) :])
            # The new column would lack a constraint or a collation that the old one has.
            if clause and (number == old.cid or _has_word(about[0], change.old)):
                raise change.refusal(f"its table declares `{' '.join(sql[part].split())}`")
        indexes = tuple(self.plain_indexes())
        # Only plain indexes are copied. Any other index, view or trigger would stay behind.
        if user := next(self._users(indexes), None):
            raise change.refusal_for_users([str(user)])
        default = old.dflt_value
        # The trigger recognises an omitted column by its default, so that must be reproducible.
        # mutant: random default
        if default and change.new and not self.run(f"SELECT ({default}) IS ({default})").scalar():
            raise change.refusal("its default is random")
        has_rowid = not re.search(r"(?i)\bWITHOUT\s+ROWID\b", _code(sql))
        key = ("_rowid_",) if has_rowid else tuple(column.name for column in columns if column.pk)
        return Column(old.type, bool(old.notnull), default, indexes, key)

    def plain_indexes(self) -> Iterator[Index]:
        """Yield the indexes with the old column that have no expression, order or condition."""
        for index in self.run(f"PRAGMA index_list({self.table})").all():
            parts = [
                one for one in self.run(f"PRAGMA index_xinfo({quoted(index.name)})") if one.key
            ]
            names = tuple(part.name for part in parts)
            is_plain = all(part.name and not part.desc and part.coll == "BINARY" for part in parts)
            if is_plain and not index.partial and self.change.old in names:
                yield Index(index.name, names, bool(index.unique))

    def _users(self, carried: Iterable[Index]) -> Iterator[Dependent]:
        change, names = self.change, {index.name for index in carried}
        others = "SELECT type, name, sql FROM sqlite_master WHERE type <> 'table' AND sql NOT NULL"
        for kind, name, code in map(tuple, self.run(others).all()):
            is_known = name in names or name.startswith("zz_peerupgrade_")
            if not is_known and _has_word(code, change.table) and _has_word(code, change.old):
                yield Dependent(kind, name)

    def _incoming_keys(self) -> list[Dependent]:
        names = {"table": self.change.table, "column": self.change.old}
        tables = self.connection.scalars(sa.text(_INCOMING), names)
        return [Dependent("a foreign key of", table) for table in tables]

    def check_shared_use(self, _ignored: Iterable[str]) -> None:
        change = self.change
        # The foreign key would lose its parent column with the drop.
        if keys := self._incoming_keys():
            raise change.refusal(f"it is used by {keys[0]}")
        for index in change.before.indexes:
            if index.is_unique and change.before.default is not None:
                raise change.refusal(
                    f"its default would collide in the unique index {index.name}, which SQLite"
                    f" checks before a trigger can act",
                    "drop the default once the running release has it in its model",
                )
        # The new column gets its default while both exist, so each insert applies both defaults.
        if change.default is not None and not self._do_defaults_agree():  # mutant: two defaults
            raise change.refusal(
                f"the default {change.default} is not what `up` makes of {change.before.default},"
                f" so it would overwrite that value in an insert of the previous release",
                "give the matching default, and change it after the drop",
            )

    def _do_defaults_agree(self) -> bool:
        """Compare the defaults in a row, because only a column converts them to its type."""
        change, scratch = self.change, f"temp.{self.trigger}"
        columns = [
            f"{self.old} {change.before.type} DEFAULT ({change.before.default})",
            f"{self.new} {change.type} DEFAULT ({change.default})",
            *(quoted(one.name) for one in self.columns() if one.name != change.old),
        ]
        with self.rolled_back():
            self.run(f"CREATE TABLE {scratch} ({', '.join(columns)})")
            self.run(f"INSERT INTO {scratch} DEFAULT VALUES")
            return bool(
                self.run(
                    f"SELECT {self.new} IS +({change.up}) FROM {scratch} AS {self.table}"
                ).scalar()
            )

    def dependents(self) -> list[Dependent]:
        change = self.change
        carried = [
            index
            for index in self.plain_indexes()
            if (index in change.before.indexes if change.new else len(index.columns) == 1)
        ]
        return [*self._users(carried), *self._incoming_keys()]

    def restrictions(self, _omitted: Iterable[str]) -> list[Dependent]:
        """Return nothing, because `describe` refuses every check, and all but plain indexes."""
        return []

    def rules(self, column: str) -> tuple[bool, bool] | None:
        found = (one for one in self.columns() if one.name == column)
        return next(((bool(one.notnull), one.dflt_value is not None) for one in found), None)

    def try_writes(self, *omitted: str) -> Mapping[str, str]:
        """Compile each kind of write. SQLite compiles the table's triggers with it."""
        names = [quoted(name) for name in self.names() if name not in omitted]
        writes = {
            "UPDATE": f"{self.table} SET {', '.join(f'{name} = {name}' for name in names)}",
            "DELETE": f"FROM {self.table}",
            "INSERT": f"INTO {self.table} DEFAULT VALUES",
        }
        # The driver caches statements by their text, and EXPLAIN does not notice a new schema.
        version, results = self.run("PRAGMA schema_version").scalar(), dict.fromkeys(writes, "")
        for kind, rest in writes.items():
            try:
                self.run(f"EXPLAIN {kind} {rest} -- {version}").all()
            except sa.exc.OperationalError as error:
                results[kind] = first_line(error)
        return results


def definition_parts(sql: str) -> list[slice]:
    """Return where the columns, and then the constraints, stand in a CREATE TABLE."""
    parts, depth, start = [], 0, 0
    for token in _TOKEN.finditer(sql):
        if depth == 1 and token[0] in (",", ")"):
            parts.append(slice(start, token.start()))
        depth += (token[0] == "(") - (token[0] == ")")
        if depth == 1 and token[0] in (",", "("):
            start = token.end()
    return parts


def _code(sql: str) -> str:
    return " ".join(re.sub(_COMMENT_OR_TEXT, " ", sql, flags=re.DOTALL).split())


def _start(match: re.Match[str] | None) -> int:
    return match.start() if match else 0


def _has_word(sql: str, word: str) -> bool:
    return has_word(_code(sql), word)
