"""What peerupgrade records in the application's database.

The record is written in the same transaction as the work, and is backed up and restored with the
data. So it stays true when the store is replaced, and the store does not.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import TYPE_CHECKING, Any, Protocol

import sqlalchemy as sa
from sqlalchemy.schema import CreateTable

from peerupgrade.integrations import catalog
from peerupgrade.integrations.sql.alerts import alert
from peerupgrade.integrations.sql.queries import asking

if TYPE_CHECKING:  # the plugin must also load with SQLAlchemy 1.4
    from sqlalchemy import Connection


DUE = "due"  # the recorded phase of a contraction that counts as applied, but has not run

_TABLES = sa.MetaData()
REVISIONS = sa.Table(
    "peerupgrade_revisions",
    _TABLES,
    sa.Column("revision", sa.String(255), primary_key=True),
    sa.Column("phase", sa.String(16), nullable=False),
)
NOTES = sa.Table(
    "peerupgrade_progress",
    _TABLES,
    sa.Column("kind", sa.String(16), primary_key=True),
    sa.Column("subject", sa.String(255), primary_key=True),
    sa.Column("name", sa.String(255), primary_key=True),
    sa.Column("value", sa.Text, nullable=False),
)
FENCE = sa.Table(
    "peerupgrade_fence",
    _TABLES,
    sa.Column("cluster", sa.String(128), primary_key=True),
    sa.Column("epoch", sa.BigInteger, nullable=False),
)
OWN_TABLES = frozenset(_TABLES.tables)


class Note(StrEnum):
    """The kinds of notes. The subject of the first four is a release, and otherwise a revision."""

    RELEASE = "release"  # a `Filling`
    BACKFILL = "backfill"  # by name: its last key as JSON, or `COMPLETE`
    MASTERS = "masters"  # by backfill, or for all: the fence when the record had no gap
    QUESTION = "question"  # by backfill: whether it has run; an operator writes the answer
    PARENTS = "parents"  # of a revision that older releases can live with, one in each line
    COLUMN = "column"  # by column: a `ColumnChange` whose old column is still there
    DROPPED = "dropped"  # the same afterwards, for a downgrade
    RETURNING = "returning"  # by column: the opposite change, which a downgrade has begun
    DOWNGRADED = "downgraded"  # that downgrade has already run the revision's own function
    FINDING = "finding"  # a `Wait`: what the last look at the old columns has shown, and until when
    REMOVES = "removes"  # by column: a removal that only running the contraction has shown
    DEPENDENTS = "dependents"  # by column or table: what used it when its contraction was marked
    TAKEN = "taken"  # by column or table: a contraction has removed it, or set NOT NULL
    CLEARED = "cleared"  # since when no older release runs, by the store's clock
    MAPPED = "mapped"  # by member: the model that maps what the contraction removes
    UNMAPPED = "unmapped"  # since when no member has such a model
    SKIPPED = "skipped"  # an operator has skipped the contraction


COMPLETE = "complete"


class Filling(StrEnum):
    """How far a release's backfills are. Only programs know them, and Alembic's commands do not."""

    NEEDLESS = "needless"  # the database was created with the release
    OPEN = "open"  # an expansion has run in an existing database
    NONE_KNOWN = "none known"  # a program without backfills has acted at the release
    DONE = "done"  # the gate has been open


class Executor(Protocol):
    """A connection, or Alembic's `MigrationContext`, which may only print the statement."""

    def execute(self, statement: Any, /) -> object:
        """Run a statement."""


@dataclass(frozen=True, slots=True)
class Ledger:
    """The recorded phases and the notes of a database at one moment."""

    phases: Mapping[str, str]
    notes: Mapping[tuple[str, str], Mapping[str, str]]

    @classmethod
    def read(cls, connection: Connection) -> Ledger:
        """Read the ledger. It is empty if its tables do not exist."""
        notes: dict[tuple[str, str], dict[str, str]] = {}
        for kind, subject, name, value in _rows(connection, NOTES):
            notes.setdefault((kind, subject), {})[name] = value
        return cls(phases(connection), notes)

    def named(self, kind: Note, subject: str) -> Mapping[str, str]:
        """Return the values of a subject's notes of one kind, by name."""
        return self.notes.get((kind, subject), {})

    def get(self, kind: Note, subject: str, name: str = "") -> str | None:
        """Return the value of a note, if it exists."""
        return self.named(kind, subject).get(name)

    def is_due(self, revision: str) -> bool:
        """Return True if a revision counts as applied, but has yet to remove something."""
        is_open = self.phases.get(revision) == DUE or self.named(Note.COLUMN, revision)
        return bool(is_open) and self.get(Note.SKIPPED, revision) is None

    def trace(self, heads: Iterable[str], known: set[str]) -> tuple[set[str], set[str]]:
        """Follow the revisions of a later release back to the `known` ones; return both kinds."""
        reached, waiting = set(), list(heads)
        while waiting:
            revision = waiting.pop()
            if revision not in reached and revision not in known:
                waiting += (self.get(Note.PARENTS, revision) or "").splitlines()
            reached.add(revision)
        return reached - known, reached & known


def phases(connection: Connection) -> dict[str, str]:
    """Return the phase (expand, contract or due) that a database records for each revision."""
    return {row.revision: row.phase for row in _rows(connection, REVISIONS)}


def clusters(connection: Connection) -> set[str]:
    """Return the clusters that have a fence in a database."""
    return {row.cluster for row in _rows(connection, FENCE)}


def masters(connection: Connection) -> set[str]:
    """Return the cluster and the epoch of each cluster's last master that has worked here."""
    return {f"{row.cluster} {row.epoch}" for row in _rows(connection, FENCE) if row.epoch}


def _rows(connection: Connection, table: sa.Table) -> Iterable[Any]:
    exists = sa.inspect(connection).has_table(table.name)
    return connection.execute(sa.select(table)).all() if exists else ()


def create(executor: Executor, connection: Connection | None, *more: sa.Table) -> None:
    """Create the ledger's tables, unless they exist. `alembic --sql` has no `connection`."""
    for table in (REVISIONS, NOTES, *more):
        # Even with IF NOT EXISTS, the statement needs the privilege to create tables.
        if connection is None or not sa.inspect(connection).has_table(table.name):
            executor.execute(CreateTable(table, if_not_exists=True))
            if connection is not None and connection.dialect.name == "postgresql":
                for link in catalog.replication(asking(connection), table.name):
                    message = "The replication by %s stops until each subscriber has the table %s."
                    alert(message, link, table.name)


def set_phase(executor: Executor, revision: str, phase: str) -> None:
    """Record the phase of a revision, or with "" delete it."""
    _run(executor, REVISIONS.delete().filter_by(revision=revision))
    if phase:
        _run(executor, REVISIONS.insert().values(revision=revision, phase=phase))


def write(executor: Executor, kind: Note, subject: str, value: object, name: str = "") -> None:
    """Add or replace a note."""
    erase(executor, subject, kind, name=name)
    row = {"kind": kind.value, "subject": subject, "name": name, "value": str(value)}
    _run(executor, NOTES.insert().values(row))


def erase(executor: Executor, subject: str, *kinds: Note, name: str | None = None) -> None:
    """Delete a subject's notes of some kinds: the one with this name, or all."""
    for kind in kinds:
        statement = NOTES.delete().filter_by(kind=kind.value, subject=subject)
        _run(executor, statement if name is None else statement.filter_by(name=name))


def _run(executor: Any, statement: Any) -> None:
    if getattr(executor, "as_sql", False):  # `alembic --sql` does not print bound parameters
        options = {"literal_binds": True}
        statement = str(statement.compile(dialect=executor.dialect, compile_kwargs=options))
    executor.execute(statement)
