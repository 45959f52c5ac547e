"""Finds and records the changes that are in progress in a database."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec
import sqlalchemy as sa

from peerupgrade.integrations.sql import ledger
from peerupgrade.integrations.sql.columns.change import ColumnChange, changes_of
from peerupgrade.integrations.sql.columns.postgresql import PostgreSQL
from peerupgrade.integrations.sql.columns.sqlite import SQLite
from peerupgrade.integrations.sql.columns.statements import Statements
from peerupgrade.integrations.sql.ledger import Ledger, Note

_DIALECTS: dict[str, type[Statements]] = {"postgresql": PostgreSQL, "sqlite": SQLite}


def statements(
    connection: sa.Connection, change: ColumnChange, *, commits: bool = False
) -> Statements:
    """Return the statements for a change, or raise `ConfigError` for another kind of database."""
    if (dialect := connection.dialect.name) not in _DIALECTS:
        hint = "write the expansion and the contraction by hand"
        raise change.refusal(f"that works with PostgreSQL and SQLite, but not {dialect}", hint)
    return _DIALECTS[dialect](connection, change, commits=commits)


def note(
    connection: sa.Connection, revision: str, change: ColumnChange, kind: Note = Note.COLUMN
) -> None:
    """Record the state of a change."""
    value = msgspec.json.encode(change, enc_hook=str.__str__).decode()  # for subclasses of str
    ledger.write(connection, kind, revision, value, str(change.old_name))


def in_progress(known: Ledger) -> list[tuple[str, ColumnChange]]:
    """Return all changes whose old columns are still there, each with its revision."""
    revisions = (subject for kind, subject in known.notes if kind == Note.COLUMN)
    return [(name, change) for name in revisions for change in changes_of(known, name)]


def restore_triggers(connection: sa.Connection) -> None:
    """Create the triggers again that a revision has lost by copying their table."""
    known = Ledger.read(connection)
    for revision, change in in_progress(known):
        if change.new and known.is_due(revision):
            statements(connection, change).restore_triggers()


def unfilled(known: Ledger, revisions: Iterable[str]) -> list[tuple[str, ColumnChange]]:
    """Return the changes of these revisions whose new columns cannot be used yet."""
    changes = ((name, change) for name in revisions for change in changes_of(known, name))
    return [(revision, change) for revision, change in changes if not change.is_filled]
