"""Reads the schema of an SQLite file with the standard library, so that no extra is needed."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from peerupgrade.testing.upgradetest.database.schema import (
    HISTORY_ROWS_MAX,
    Column,
    ForeignKey,
    Schema,
    Table,
    UniqueKey,
    UnreadableError,
    listed_values,
    mentions,
    shows_migrations,
)

# A virtual table may need an extension. Its data is in ordinary tables, which are read.
_TABLES = """
    SELECT name, type, sql FROM sqlite_master
    WHERE type IN ('table', 'view') AND name NOT GLOB 'sqlite_*' AND sql NOT LIKE 'CREATE VIRTUAL%'
"""
_KEYS = """
    SELECT 'UNIQUE (' || group_concat(coalesce(part.name, list.name), ', ') || ')'
    FROM pragma_index_list(:table) AS list, pragma_index_info(list.name) AS part
    WHERE list."unique" GROUP BY list.name
    UNION SELECT 'FOREIGN KEY (' || group_concat("from", ', ') || ') REFERENCES ' || "table"
    FROM pragma_foreign_key_list(:table) GROUP BY id
"""
_UNIQUE_INDEXES = """
    SELECT name, sql FROM pragma_index_list(?) LEFT JOIN sqlite_master USING (name) WHERE "unique"
"""
_DELETE_RULES = """
    SELECT group_concat("from", char(31)), "table", on_delete
    FROM pragma_foreign_key_list(?) GROUP BY id
"""
_TOKEN = re.compile(r"""--.*|/\*(?s:.*?)\*/|('[^']*'|"[^"]*"|`[^`]*`|\[[^]]*]|\w+|[<>=!|]+|\S)""")
_COLUMNS = 'SELECT name, type, "notnull", dflt_value, pk, hidden FROM pragma_table_xinfo(?)'
_TRIGGERS = "SELECT sql FROM sqlite_master WHERE type = 'trigger' AND tbl_name = ?"


def read_sqlite(file: Path) -> Schema:
    """Read a database, or raise `UnreadableError`."""
    schema = Schema()
    try:
        # A read-only connection would leave the files of a write-ahead log behind.
        with closing(sqlite3.connect(f"{file.as_uri()}?mode=rw", uri=True, timeout=10)) as database:
            database.execute("PRAGMA query_only = true")
            schema.history[""] = set(map(str, database.execute("PRAGMA user_version")))
            for name, kind, sql in database.execute(_TABLES).fetchall():
                try:
                    table = schema.tables[name] = _table(database, name, sql)
                except sqlite3.OperationalError:
                    if kind == "table":  # a view that no longer works counts as dropped
                        raise
                if kind == "table":
                    # An index may need a collation that only the application has.
                    source = 'FROM "{}" NOT INDEXED'.format(name.replace('"', '""'))
                    (table.rows,) = database.execute(f"SELECT count(1) {source}").fetchone()
                    if shows_migrations(name):
                        rows = database.execute(f"SELECT * {source} LIMIT {HISTORY_ROWS_MAX}")
                        schema.history[name] = set(map(str, rows))
    except sqlite3.Error as error:
        raise UnreadableError(str(error)) from None
    return schema


def _table(database: sqlite3.Connection, table: str, sql: str) -> Table:
    checks, columns = list(_checks(sql)), {}
    triggers = " ".join(text for (text,) in database.execute(_TRIGGERS, [table]))
    rows = database.execute(_COLUMNS, [table]).fetchall()
    has_single_key = all(place_in_key <= 1 for *_, place_in_key, _ in rows)
    for name, declared, is_required, default, place_in_key, is_generated in rows:
        is_row_id = has_single_key and place_in_key and declared.upper() == "INTEGER"
        has_default = bool(is_row_id or is_generated or (default or "NULL").upper() != "NULL")
        columns[name.lower()] = Column(
            declared.upper(),
            is_required=bool(is_required and not is_row_id),
            has_default=has_default,
            # SQLite checks NOT NULL before a trigger can write to the row.
            has_trigger=(has_default or not is_required) and mentions(triggers, name),
            values=listed_values(name, checks),
        )
    keys = {text for (text,) in database.execute(_KEYS, {"table": table})}
    unique = set(_unique_indexes(database, table))
    if primary := sorted(name.lower() for name, *_, place_in_key, _ in rows if place_in_key):
        unique.add(UniqueKey(tuple(primary)))  # an integer key has no index
    rules = {
        ForeignKey(tuple(names.lower().split("\x1f")), parent.lower()): rule
        for names, parent, rule in database.execute(_DELETE_RULES, [table])
    }
    return Table(columns, keys | {f"CHECK ({check})" for check in checks}, None, unique, rules)


def _unique_indexes(database: sqlite3.Connection, table: str) -> Iterator[UniqueKey]:
    for index, sql in database.execute(_UNIQUE_INDEXES, [table]).fetchall():
        expressions, condition = _parse_index(sql) if sql else ([], "")
        columns = database.execute("SELECT seqno, name FROM pragma_index_info(?)", [index])
        parts = (expressions[place] if name is None else name.lower() for place, name in columns)
        yield UniqueKey(tuple(sorted(parts)), condition)


def _parse_index(sql: str) -> tuple[list[str], str]:
    """Return the parts and the condition of an index, in a spelling that survives a rebuild."""

    def spelled(words: list[str]) -> str:
        text = " ".join(one if one[0] == "'" else one.strip('"`[]').lower() for one in words)
        return re.sub(r" (?=[(),])|(?<=\() | (asc|desc)$", "", text)

    tokens = list(filter(None, _TOKEN.findall(sql)))
    rest, depth, parts = iter(tokens[tokens.index("(") + 1 :]), 1, [list[str]()]
    for word in rest:
        depth += {"(": 1, ")": -1}.get(word, 0)
        if not depth:
            break
        if word == "," and depth == 1:
            parts.append([])
        else:
            parts[-1].append(word)
    condition = [word for word in rest if word not in "();"][1:]
    return list(map(spelled, parts)), spelled(condition)


def _checks(sql: str) -> Iterator[str]:
    """Yield the conditions of a table's checks, which SQLite keeps only in its definition."""
    for found in re.finditer(r"\bCHECK\s*\(", sql, re.IGNORECASE):
        rest, depth = sql[found.end() :], 1
        for token in re.finditer(r"'[^']*'|[()]", rest):
            depth += {"(": 1, ")": -1}.get(token[0], 0)
            if not depth:
                yield " ".join(rest[: token.start()].split())
                break
