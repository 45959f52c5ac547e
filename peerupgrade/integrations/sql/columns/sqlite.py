"""Changes a column on SQLite.

SQLite's triggers cannot change a row before it is checked, so neither column can be NOT NULL while
both exist. The triggers enforce it instead. And SQLite cannot alter a column. Copying the table
would lose its triggers and set off foreign keys, so the stored definition is edited, as the manual
of ALTER TABLE describes for NOT NULL and defaults.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, TypeVar

import sqlalchemy as sa

from peerupgrade.integrations.sql.columns.change import Column, Index, Statements, listed, quoted

_T = TypeVar("_T")

_COMMENT_OR_TEXT = r"--[^\n]*|/\*.*?\*/|'[^']*'"
_TOKEN = re.compile(rf"""{_COMMENT_OR_TEXT}|"[^"]*"|`[^`]*`|\[[^]]*]|[(),]""", re.DOTALL)
_CLAUSE = re.compile(
    r"\b(PRIMARY KEY|UNIQUE|CHECK|REFERENCES|COLLATE|AS|ON CONFLICT)\b", re.IGNORECASE
)
_TRIGGERS = ("insert", "old", "new")


class SQLite(Statements):
    """The statements for SQLite 3.35 and newer."""

    def _columns(self) -> Sequence[Any]:
        return self.run(f"PRAGMA table_xinfo({self.table})").all()

    def _definition(self) -> str:
        query = "SELECT sql FROM sqlite_master WHERE type = 'table' AND name = :name COLLATE NOCASE"
        return str(self.connection.scalar(sa.text(query), {"name": self.change.table}))

    def describe(self) -> Column:
        """Return the old column, or raise `ConfigError` for something that would be lost."""
        change = self.change
        if change.schema:
            raise change.refusal("it is in an attached database")
        columns, sql = self._columns(), self._definition()
        old = next((column for column in columns if column.name == change.old), None)
        if old is None:
            raise change.refusal("there is no such column", "check the names")
        for number, part in enumerate(_parts(sql)):
            clause = _CLAUSE.search(code := _code(sql[part]))
            is_constraint = number >= len(columns)
            about = re.split(r"(?i)\bREFERENCES\b", code[0 if is_constraint else _start(clause) :])
            if clause and (number == old.cid or _has_word(about[0], change.old)):
                raise change.refusal(f"its table declares `{' '.join(sql[part].split())}`")
        indexes = tuple(self._plain_indexes())
        carried = {index.name for index in indexes}
        others = "SELECT type, name, sql FROM sqlite_master WHERE type <> 'table' AND sql NOT NULL"
        for kind, name, code in map(tuple, self.run(others).all()):
            is_known = name in carried or name.startswith("zz_peerupgrade_")
            if not is_known and _has_word(code, change.table) and _has_word(code, change.old):
                raise change.refusal(f"it is used by {kind} {name}")
        default = old.dflt_value
        if default and change.new and not self.run(f"SELECT ({default}) IS ({default})").scalar():
            raise change.refusal("its default is random")
        has_rowid = not re.search(r"(?i)\bWITHOUT\s+ROWID\b", _code(sql))
        key = ("_rowid_",) if has_rowid else tuple(column.name for column in columns if column.pk)
        return Column(old.type, bool(old.notnull), default, indexes, key)

    def _plain_indexes(self) -> Iterator[Index]:
        for index in self.run(f"PRAGMA index_list({self.table})").all():
            parts = [
                one for one in self.run(f"PRAGMA index_xinfo({quoted(index.name)})") if one.key
            ]
            names = tuple(part.name for part in parts)
            is_plain = all(part.name and not part.desc and part.coll == "BINARY" for part in parts)
            if is_plain and not index.partial and self.change.old in names:
                yield Index(index.name, names, bool(index.unique))

    def briefly(self, work: Callable[[], _T]) -> _T:
        """Do some work as a whole."""
        self.run("SAVEPOINT peerupgrade")
        try:
            # A transaction that has read first cannot wait for the lock to write.
            self.run(f"DELETE FROM {self.table} WHERE 0")
            return work()
        except BaseException:
            self.run("ROLLBACK TO peerupgrade")
            raise
        finally:
            self.run("RELEASE peerupgrade")

    def _redefine(self, name: str, *, is_required: bool, default: str | None) -> None:
        column = next(column for column in self._columns() if column.name == name)
        if (bool(column.notnull), column.dflt_value) == (is_required, default):
            return
        clauses = " NOT NULL" * is_required + (f" DEFAULT ({default})" if default else "")
        definition = f" {quoted(name)} {column.type}{clauses}"
        sql = self._definition()
        part = _parts(sql)[column.cid]
        sql = sql[: part.start] + definition + sql[part.stop :]
        # A mistake would make the database unreadable, so SQLite first checks the new clauses.
        self.run(f"EXPLAIN CREATE TABLE {self.trigger} ({definition})").all()
        version = self.run("PRAGMA schema_version").scalar_one()
        self.run("PRAGMA writable_schema = ON")
        try:
            edit = "UPDATE sqlite_master SET sql = :new WHERE sql = :old"
            self.connection.execute(sa.text(edit), {"new": sql, "old": self._definition()})
            self.run(f"PRAGMA schema_version = {version + 1}")
        finally:
            self.run("PRAGMA writable_schema = RESET")

    def expand(self) -> None:
        """Add the new column and the triggers."""
        self._redefine(self.change.old, is_required=False, default=self.change.before.default)
        self.run(f"ALTER TABLE {self.table} ADD COLUMN {self.new} {self.change.type}")
        self.restore_triggers()

    def restore_triggers(self) -> None:
        """Create the triggers, unless they exist. `batch_alter_table` loses them."""
        change, before, table = self.change, self.change.before, self.table
        old, new, up, down = self.old, self.new, f"({change.up})", f"({change.down})"
        row = " AND ".join(f"{quoted(name)} = NEW.{quoted(name)}" for name in before.key)
        # Each trigger sets off the other one, which must find nothing to do.
        set_new = f"UPDATE {table} SET {new} = {up} WHERE {row}"
        set_old = f"UPDATE {table} SET {old} = {down} WHERE {row} AND {new} IS NOT {up}"
        by_old_release = f"({new} IS NULL OR {old} IS NOT ({before.default or 'NULL'}))"
        message = f"NOT NULL constraint failed: {change.table}.{change.new}".replace("'", "''")
        check = f"SELECT RAISE(ABORT, '{message}') FROM {table} WHERE {row} AND {new} IS NULL;"
        bodies = (
            f"INSERT ON {table} BEGIN {set_new} AND {by_old_release}; {set_old};",
            f"UPDATE OF {old} ON {table} WHEN NEW.{old} IS NOT OLD.{old}"
            f" BEGIN {set_new} AND {old} IS NOT {down};",
            f"UPDATE OF {new} ON {table} WHEN NEW.{new} IS NOT OLD.{new} BEGIN {set_old};",
        )
        for name, body in zip(_TRIGGERS, bodies, strict=True):
            end = f"{check} END" if before.is_required else "END"
            self.run(f"CREATE TRIGGER IF NOT EXISTS {self.trigger}_{name} AFTER {body} {end}")

    def finish(self) -> None:
        """Give the filled column its default and its indexes."""
        change = self.change
        # RETURNING does not see what a trigger writes, and an ORM learns a default in that way.
        self.briefly(lambda: self._redefine(change.new, is_required=False, default=change.default))
        for index in change.new_indexes:
            kind = "UNIQUE INDEX" if index.is_unique else "INDEX"
            columns = listed(index.columns)
            self.run(
                f"CREATE {kind} IF NOT EXISTS {quoted(index.name)} ON {self.table} ({columns})"
            )

    def set_old_default(self, default: str | None) -> None:
        """Change the default of the old column."""
        self._redefine(self.change.old, is_required=self.change.before.is_required, default=default)

    def contract(self) -> None:
        """Drop the triggers and the old column."""
        change = self.change
        self._drop(self.old, change.before.indexes)
        if change.new:
            self._redefine(
                change.new, is_required=change.before.is_required, default=change.default
            )

    def undo(self) -> None:
        """Drop the triggers and the new column."""
        self._drop(self.new, self.change.new_indexes)
        self.set_old_default(self.change.before.default)

    def _drop(self, column: str, indexes: Iterable[Index]) -> None:
        for name in _TRIGGERS:
            self.run(f"DROP TRIGGER IF EXISTS {self.trigger}_{name}")
        for index in indexes:
            self.run(f"DROP INDEX IF EXISTS {quoted(index.name)}")
        self.run(f"ALTER TABLE {self.table} DROP COLUMN {column}")


def _parts(sql: str) -> list[slice]:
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
    return re.search(rf"\b{re.escape(word)}\b", _code(sql), re.IGNORECASE) is not None
