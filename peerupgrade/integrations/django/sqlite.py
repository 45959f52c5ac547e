"""Looks after the indexes, triggers and views that were made by hand in SQLite.

SQLite records no dependencies, so the SQL of these objects is searched for names.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from peerupgrade.integrations.catalog import Dependent
from peerupgrade.integrations.django.schema import Place

_NAMED_BY_DJANGO = re.compile(r"_[0-9a-f]{8}(_uniq|_idx)?$")
_CONSTRAINT = re.compile(r'CONSTRAINT "([^"]+)" (.*?)(?=, CONSTRAINT |$)')
_NOTICES_NULL = re.compile(r"\b(is|isnull|notnull|ifnull|coalesce|case|iif)\b", re.IGNORECASE)


def restrictions(connection: Any, place: Place, default: str | None) -> Iterator[Dependent]:
    """Yield the constraints and indexes that may reject rows with this default in a column."""
    for kind, name, table, sql in _objects(connection):
        rules = [("constraint", *found) for found in _CONSTRAINT.findall(sql)]
        if sql.startswith("CREATE UNIQUE"):
            # A partial index with this condition leaves the rows with NULL out.
            rules = [(kind, name, re.sub(r"(?i) IS NOT NULL$", "", sql.partition("(")[2]))]
        for rule_kind, rule_name, rule in rules if table == place.table else ():
            if _mentions(rule, place.column) and (default or _NOTICES_NULL.search(rule)):
                yield Dependent(rule_kind, rule_name)


def views(connection: Any, place: Place) -> Iterator[str]:
    """Yield the views that name a table or a column. Unlike in PostgreSQL, `*` names none."""
    for kind, name, _, sql in _objects(connection):
        read = re.sub(r"(?i)\bAS\s+(?!SELECT\b)\S+", "", sql)
        if kind == "view" and all(_mentions(read, part) for part in place if part):
            yield f"view {name}"


@contextmanager
def keeping_hand_made(editor: Any, dropped: set[Place]) -> Iterator[None]:
    """Carry these objects through Django's rebuild of a table, except for those of a dropped place.

    Django alone would not rebuild the table at this moment, and perhaps not at all.
    """
    connection, kept = editor.connection, []
    if connection.vendor != "sqlite":
        yield
        return
    for kind, name, table, sql in _objects(connection):
        if kind in ("index", "trigger") and not _NAMED_BY_DJANGO.search(name):
            body = sql.partition("(")[2] if kind == "index" else sql
            if not any(one.table == table and _mentions(body, one.column) for one in dropped):
                kept.append((name, table, sql))
            elif kind == "index":
                editor.execute(f"DROP INDEX {editor.quote_name(name)}", None)
    # Otherwise, SQLite rejects each view for the moment in which its table is missing.
    connection.connection.execute("PRAGMA legacy_alter_table = ON")
    try:
        yield
    finally:
        connection.connection.execute("PRAGMA legacy_alter_table = OFF")
    present = {name for _, name, *_ in _objects(connection)}
    for name, table, sql in kept:
        if table in present and name not in present:
            editor.execute(sql, None)


def _mentions(sql: str, name: str) -> bool:
    return bool(re.search(rf"\b{re.escape(name)}\b", sql, re.IGNORECASE))


def _objects(connection: Any) -> list[tuple[str, str, str, str]]:
    with connection.cursor() as cursor:
        cursor.execute("SELECT type, name, tbl_name, sql FROM sqlite_master WHERE sql NOT NULL")
        return list(cursor.fetchall())
