"""What peerupgrade records in the application's database.

The ledger is written in the same transaction as the work that it records, and is backed up and
restored with the data. So it stays correct when the store is replaced or the database is restored.
The same facts in the store would not.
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
    """The kinds of notes in the ledger.

    A note has a subject, a name and a value. The subject of the first kind is a cluster, that of
    the next four a release, and that of the others a revision. Below, "by ..." says what the name
    is, followed by the value.
    """

    GENERATION = "generation"  # tells the cluster from others of the same name
    RELEASE = "release"  # a `Filling`
    BACKFILL = "backfill"  # by name: its last key as JSON, or `COMPLETE`
    # By backfill, or without a name for all: the epochs whose work is fully recorded.
    MASTERS = "masters"
    QUESTION = "question"  # by backfill: whether it has run; an operator writes the answer
    # The parents, one in each line. Only revisions that older releases can work with have this
    # note.
    PARENTS = "parents"
    COLUMN = "column"  # by column: a `ColumnChange` whose old column is still there
    DROPPED = "dropped"  # by column: a `ColumnChange` after its drop, kept for a downgrade
    RETURNING = "returning"  # by column: the opposite change, which a downgrade has begun
    DOWNGRADED = "downgraded"  # that downgrade has already run the revision's own function
    # A `Wait` with the result of the last inspection of the old columns, and when that expires.
    FINDING = "finding"
    # By column: the contraction removes it, although its source does not show that.
    REMOVES = "removes"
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
    DONE = "done"  # its gate has been open, so the new columns may be in use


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
        """Follow `heads` back through their noted parents, until `known` revisions are reached.

        Returns:
            The unknown revisions on the way, which belong to a later release, and the known ones
            at which the search has ended.
        """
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


def generations(connection: Connection) -> dict[str, str]:
    """Return the generation of each cluster that has a fence; "" if no node has noted it."""
    names = clusters(connection)
    known = Ledger.read(connection) if names else Ledger({}, {})
    return {name: known.get(Note.GENERATION, name) or "" for name in names}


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
