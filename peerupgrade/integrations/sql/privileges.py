"""Turns PostgreSQL's "permission denied" into a sentence that says what to grant."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import sqlalchemy as sa
from sqlalchemy.exc import DBAPIError

from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql.columns.statements import quoted
from peerupgrade.integrations.sql.ledger import OWN_TABLES
from peerupgrade.integrations.sql.sqlstates import INSUFFICIENT_PRIVILEGE, first_line, sqlstate


def denial(error: BaseException, url: sa.URL) -> ConfigError | None:
    """Return the explanation of an error that a missing privilege has caused."""
    if not isinstance(error, DBAPIError) or sqlstate(error) != INSUFFICIENT_PRIVILEGE:
        return None
    role, said = quoted(url.username) if url.username else "ROLE", first_line(error)
    hint = "connect as the role that owns the tables, and may create objects in their schema"
    if table := next((name for name in OWN_TABLES if name in str(error.statement)), None):
        grant = f"SELECT, INSERT, UPDATE, DELETE ON {table}"
        if "CREATE TABLE" in str(error.statement):
            grant = f"CREATE ON SCHEMA {_schema(said)}"
        tables = ", ".join(sorted(OWN_TABLES))
        hint = f"run `GRANT {grant} TO {role}`; the role must be able to write {tables}"
    return ConfigError(f"the database role {role} lacks a privilege ({said})", hint=hint)


def _schema(said: str) -> str:
    """Return the schema's name from PostgreSQL's "permission denied" message, quoted for SQL."""
    name = said.partition(" for schema ")[2] or said.rpartition(" ")[2]
    return name if name == "public" else quoted(name)


@contextmanager
def explaining_denials(url: sa.URL) -> Iterator[None]:
    """Raise `ConfigError` instead of the driver's error about a missing privilege."""
    try:
        yield
    except DBAPIError as error:
        if explained := denial(error, url):
            raise explained from None
        raise
