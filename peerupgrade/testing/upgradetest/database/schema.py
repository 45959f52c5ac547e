"""What is known of a database at one moment."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field

HISTORY_ROWS_MAX = 10_000
_HISTORY = re.compile(
    r"(?<![a-z])(pg|ef)?migration|(alembic|schema|db|migrate)_?(version|history|revision|info)"
    r"|databasechangelog|sequelizemeta|\baerich$|\bpeerupgrade_",
    re.IGNORECASE,
)
_LITERAL = r"'((?:[^']|'')*)'"
# Casts, quotes and brackets, with which each database spells `kind IN ('a', 'b')` in its own way.
_SPELLING = re.compile(rf'(?:_utf8\w*)?{_LITERAL}|::(?:character varying|\w+)|[()\[\]"`,]')


class UnreadableError(Exception):
    """A database cannot be read. The message says why, and has no password."""


@dataclass(frozen=True)
class Column:
    """A column.

    Attributes:
        type: The declared type, such as `VARCHAR(20)`.
        has_default: The database supplies a value: a default, a sequence or an expression.
        has_trigger: A trigger on inserts names the column, and so is taken to fill it.
        values: All that an enum or a check allows; empty if there is no such list.
    """

    type: str
    is_required: bool
    has_default: bool
    has_trigger: bool = False
    values: frozenset[str] = frozenset()


@dataclass(frozen=True, order=True)
class UniqueKey:
    """A primary key, unique constraint or unique index.

    Attributes:
        parts: Its columns or expressions. They are sorted, since an upsert may use any order.
        condition: The WHERE clause of a partial index.
    """

    parts: tuple[str, ...]
    condition: str = ""
    is_deferrable: bool = False


@dataclass(frozen=True, order=True)
class ForeignKey:
    """Columns that refer to the table `parent`."""

    columns: tuple[str, ...]
    parent: str


@dataclass
class Table:
    """A table or a view. Two are equal if they have the same definition.

    Attributes:
        constraints: Each as SQL without its name, which may change when a table is rebuilt.
        rows: None for a view.
        delete_rules: The ON DELETE action of each foreign key, such as "NO ACTION".
    """

    columns: dict[str, Column]
    constraints: set[str]
    rows: int | None = field(compare=False)
    unique_keys: set[UniqueKey] = field(default_factory=set)
    delete_rules: dict[ForeignKey, str] = field(default_factory=dict)


@dataclass
class Schema:
    """The tables of a database, and the rows in which its migrations are recorded."""

    tables: dict[str, Table] = field(default_factory=dict)
    history: dict[str, set[str]] = field(default_factory=dict)


def is_history(table: str) -> bool:
    """Return True if a migration tool usually keeps its records in a table of this name."""
    return bool(_HISTORY.search(table))


def shows_migrations(table: str) -> bool:
    """Return True if only a migration changes the table's rows. Nodes write to some of ours."""
    by_nodes = ("peerupgrade_fence", "peerupgrade_progress", "peerupgrade_clusters")
    return is_history(table) and table not in by_nodes


def mentions(sql: str, name: str) -> bool:
    """Return True if the SQL has the name as a whole word."""
    return bool(re.search(rf"(?<!\w){re.escape(name)}(?!\w)", sql, re.IGNORECASE))


def listed_values(column: str, checks: Iterable[str]) -> frozenset[str]:
    """Return the texts to which a check limits a column. Many tools store an enum that way."""
    for check in checks:
        name, *words = _SPELLING.sub(" ", check).lower().split() or [""]
        if name == column.lower() and words in (["in"], ["="], ["=", "any", "array"]):
            return frozenset(re.findall(_LITERAL, check))
    return frozenset()
