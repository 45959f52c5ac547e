"""The description of a column's change, and what its statements have in common on all databases."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from hashlib import sha256
from typing import Any, TypeVar

import msgspec
import sqlalchemy as sa

from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql.footprint import Name
from peerupgrade.integrations.sql.ledger import Ledger, Note

_T = TypeVar("_T")


class Index(msgspec.Struct, frozen=True):
    """A plain index that contains the old column."""

    name: str
    columns: tuple[str, ...]
    is_unique: bool
    is_constraint: bool = False


class Column(msgspec.Struct, frozen=True):
    """A column as it was before its change. Its type and its default are SQL."""

    type: str = ""
    is_required: bool = False
    default: str | None = None
    indexes: tuple[Index, ...] = ()
    key: tuple[str, ...] = ()  # the columns that identify a row of its table
    schema: str | None = None  # where the table was found; later steps have another search path


class ColumnChange(msgspec.Struct, frozen=True):
    """One call of `replace_column` or, without `new`, of `remove_column`. It is stored as JSON."""

    table: str
    schema: str | None
    old: str
    new: str = ""
    type: str = ""
    up: str = ""
    down: str = ""
    default: str | None = None
    before: Column = Column()
    is_filled: bool = False

    @property
    def old_name(self) -> Name:
        """The old column."""
        return Name.of(self.table, self.old, self.schema)

    @property
    def new_name(self) -> Name:
        """The new column."""
        return Name.of(self.table, self.new, self.schema)

    @property
    def new_indexes(self) -> list[Index]:
        """The copies of the old column's indexes, named as SQLAlchemy would name them."""

        def copy(index: Index) -> Index:
            start, found, end = f"_{index.name}_".rpartition(f"_{self.old}_")
            name = f"{start}_{self.new}_{end}"[1:-1] if found else f"{index.name}_{self.new}"
            columns = tuple(self.new if one == self.old else one for one in index.columns)
            return Index(name, columns, index.is_unique, index.is_constraint)

        return [copy(index) for index in self.before.indexes] if self.new else []

    def refusal(self, reason: str, hint: str = "") -> ConfigError:
        """Return the error for a change that cannot be made."""
        return ConfigError(
            f"{self.table}.{self.old} cannot be {'replaced' if self.new else 'removed'}: {reason}",
            hint=hint or "remove that first, or write the expansion and the contraction by hand",
        )


def changes_of(ledger: Ledger, revision: str, kind: Note = Note.COLUMN) -> list[ColumnChange]:
    """Return the changes of a revision; by default those whose old columns are still there."""
    notes = sorted(ledger.named(kind, revision).items())
    return [msgspec.json.decode(value, type=ColumnChange) for _, value in notes]


class Statements(ABC):
    """Carries out one change on one kind of database.

    `commits` says that the connection is in autocommit mode, so that the work can be split into
    short transactions. Otherwise all of it is part of the caller's transaction.
    """

    def __init__(self, connection: sa.Connection, change: ColumnChange, *, commits: bool) -> None:
        self.connection, self.change, self.commits = connection, change, commits
        self.table = self.qualified(change.table)
        self.old, self.new = quoted(change.old), quoted(change.new)
        digest = sha256(f"{change.table}.{change.old}".encode()).hexdigest()[:12]
        # PostgreSQL fires triggers by name. Ours must see what the application's have written.
        self.trigger = f"zz_peerupgrade_{digest}"

    def qualified(self, name: str) -> str:
        """Quote the name of an object in the table's schema."""
        schema = self.change.before.schema or self.change.schema
        return ".".join(map(quoted, filter(None, (schema, name))))

    def run(self, sql: str) -> sa.CursorResult[Any]:
        """Run a statement in which no character marks a parameter."""
        return self.connection.execute(sa.text(escaped(sql)))

    @abstractmethod
    def describe(self) -> Column:
        """Return the old column, or raise `ConfigError` for something that would be lost."""

    @abstractmethod
    def briefly(self, work: Callable[[], _T]) -> _T:
        """Do some work as a whole, and give way to the application if it needs a lock."""

    @abstractmethod
    def expand(self) -> None:
        """Add the new column and the triggers."""

    def fill(self, update: Callable[[], int]) -> int:
        """Run the statement that fills one batch, and return its number of rows."""
        return self.briefly(update)

    def as_stored(self, value: str, _type: str) -> str:
        """Return an expression for a value as a column of some type would keep it."""
        return f"({value})"

    def restore_triggers(self) -> None:  # noqa: B027 - most databases need nothing
        """Create the triggers again if a later operation has copied the table without them."""

    @abstractmethod
    def finish(self) -> None:
        """Give the filled column its constraints and indexes."""

    @abstractmethod
    def set_old_default(self, default: str | None) -> None:
        """Change the default of the old column."""

    @abstractmethod
    def contract(self) -> None:
        """Drop the triggers and the old column."""

    @abstractmethod
    def undo(self) -> None:
        """Drop the triggers and the new column."""


def quoted(name: str) -> str:
    """Quote a name for PostgreSQL and SQLite."""
    return '"' + name.replace('"', '""') + '"'


def listed(names: Iterable[str]) -> str:
    """Quote names, and separate them by commas."""
    return ", ".join(map(quoted, names))


def escaped(sql: str) -> str:
    """Keep `sqlalchemy.text` from taking a colon for a parameter."""
    return sql.replace(":", "\\:")
