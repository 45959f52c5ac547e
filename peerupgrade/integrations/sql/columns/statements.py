"""What the steps of a column's change need from a kind of database."""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from hashlib import sha256
from typing import Any, TypeVar

import sqlalchemy as sa

from peerupgrade.integrations.catalog import Dependent
from peerupgrade.integrations.sql.columns.change import Column, ColumnChange, Index

_T = TypeVar("_T")


class Target:
    """The table of a change on one connection, with its names in quotes."""

    def __init__(self, connection: sa.Connection, change: ColumnChange) -> None:
        self.connection, self.change = connection, change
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


class Catalog(Target, ABC):
    """Inspects the table of a change, and alters nothing."""

    @contextmanager
    def rolled_back(self) -> Iterator[None]:
        """Undo some statements of a transaction, whether or not they fail."""
        self.run("SAVEPOINT rehearsal")
        try:
            yield
        finally:
            if not self.connection.invalidated:
                self.run("ROLLBACK TO rehearsal")
                self.run("RELEASE rehearsal")

    @abstractmethod
    def names(self) -> list[str]:
        """Return the names of the columns that can be written."""

    @abstractmethod
    def describe(self) -> Column:
        """Return the old column, or raise `ConfigError` for something that would be lost."""

    @abstractmethod
    def check_shared_use(self, ignored: Iterable[str], /) -> None:
        """Raise `ConfigError` if two releases could not write the old and the new column."""

    @abstractmethod
    def dependents(self) -> list[Dependent]:
        """Return what needs the old column now."""

    @abstractmethod
    def restrictions(self, omitted: Collection[str], /) -> list[Dependent]:
        """Return the checks and indexes that may reject rows without some removed columns."""

    @abstractmethod
    def rules(self, column: str) -> tuple[bool, bool] | None:
        """Return whether a column is NOT NULL, and whether it has a default; None if it is gone."""

    @abstractmethod
    def try_writes(self, *omitted: str) -> Mapping[str, str]:
        """Try each kind of write without some columns, and return its error, or "" if it works.

        A kind of write is left out if the attempt was inconclusive, as after a timeout.
        """


class Statements(Target, ABC):
    """Carries out one change on one kind of database.

    `commits` says that the connection is in autocommit mode, so that the work can be split into
    short transactions. Otherwise all of it is part of the caller's transaction.
    """

    def __init__(self, connection: sa.Connection, change: ColumnChange, *, commits: bool) -> None:
        super().__init__(connection, change)
        self.commits = commits

    @property
    @abstractmethod
    def catalog(self) -> Catalog:
        """The catalog of the table."""

    @abstractmethod
    def is_null(self, value: str) -> str:
        """Return the condition that a value is missing."""

    @abstractmethod
    def as_stored(self, value: str, type_: str) -> str:
        """Return an expression for a value as a column of some type would keep it."""

    @abstractmethod
    def is_same(self, column: str, stored: str) -> str:
        """Return the condition that a column has exactly some value. It is never NULL."""

    @abstractmethod
    def briefly(self, work: Callable[[], _T]) -> _T:
        """Do some work as a whole, and give way to the application if it needs a lock."""

    @abstractmethod
    def lock(self) -> None:
        """Keep other connections from writing to the table until the transaction ends."""

    @abstractmethod
    def read(self, query: Callable[[], _T]) -> _T:
        """Run a query that computes `up` or `down`. The transaction survives its failure."""

    @abstractmethod
    def expand(self) -> None:
        """Add the new column and the triggers."""

    @abstractmethod
    def release(self) -> None:
        """Prepare a column for its removal, so that the new release can write without it."""

    @abstractmethod
    def fill(self, update: Callable[[], int], *, is_limited: bool) -> int:
        """Run the statement that fills one batch, without any trigger, and return its result.

        Raises:
            TimeoutError: The batch `is_limited`, and was aborted because it took too long.
        """

    def restore_triggers(self) -> None:
        """Create the triggers again if a later operation has copied the table without them."""

    @abstractmethod
    def build(self, indexes: Iterable[Index]) -> None:
        """Build indexes, also after an interrupted attempt."""

    @abstractmethod
    def finish(self) -> None:
        """Give the filled column its constraints and indexes; none of them if that fails."""

    @abstractmethod
    def seal(self, is_kept: str) -> bool:
        """Refuse writes to the old column that violate a condition. Return False if unable to."""

    @abstractmethod
    def contract(self) -> None:
        """Drop the triggers and the old column."""

    @abstractmethod
    def undo(self) -> None:
        """Take back `expand` or `release`."""


def has_word(code: str, word: str) -> bool:
    """Return True if some SQL contains a name, in upper or lower case."""
    return re.search(rf"(?<!\w){re.escape(word)}(?!\w)", code, re.IGNORECASE) is not None


def quoted(name: str) -> str:
    """Quote a name for PostgreSQL and SQLite."""
    return '"' + name.replace('"', '""') + '"'


def listed(names: Iterable[str]) -> str:
    """Quote names, and separate them by commas."""
    return ", ".join(map(quoted, names))


def escaped(sql: str) -> str:
    """Keep `sqlalchemy.text` from taking a colon for a parameter."""
    return sql.replace(":", "\\:")
