"""Controls Alembic's transaction: long work must hold no lock, and a refusal must undo all."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING

import sqlalchemy as sa

from peerupgrade.integrations.sql.ledger import NOTES

if TYPE_CHECKING:
    from alembic.runtime.migration import MigrationContext


def may_commit(context: MigrationContext) -> bool:
    """Return False if the transaction is not Alembic's, but was begun by its caller."""
    return not getattr(context, "_in_external_transaction", True)


def is_autocommit(connection: sa.Connection) -> bool:
    """Return True if a connection to PostgreSQL begins no transaction by itself."""
    return getattr(connection.connection.dbapi_connection, "autocommit", False) is True


def include_ddl(connection: sa.Connection) -> None:
    """Let a rollback also undo the next changes of tables on SQLite.

    SQLite's driver begins a transaction only when rows are written, so this runs a DELETE that
    matches nothing. It does not do so if foreign keys are enforced. A revision may need to turn
    them off to copy a table, which is impossible within a transaction.
    """
    if connection.dialect.name == "sqlite" and not connection.scalar(
        sa.text("PRAGMA foreign_keys")
    ):
        connection.execute(NOTES.delete().where(sa.false()))


@contextmanager
def committed(context: MigrationContext) -> Iterator[bool]:
    """Commit, and stay in autocommit mode for a while. Yield False if that is not allowed."""
    connection = context.connection
    if connection is None or not may_commit(context):
        yield False
        return
    # `env.py` may have chosen these with SET LOCAL, which a commit would end.
    names = ("search_path", "role") if connection.dialect.name == "postgresql" else ()
    chosen = settings(connection, names)
    if getattr(context, "_transaction", None) is None:
        connection.commit()  # `autocommit_block` ends only a transaction that Alembic has begun
    with context.autocommit_block():
        usual = dict(settings(connection, names).items() - chosen.items())
        chosen = {name: chosen[name] for name in usual}
        set_settings(connection, chosen, is_local=False)
        try:
            yield True
        finally:
            set_settings(connection, usual, is_local=False)
    set_settings(connection, chosen)


def settings(connection: sa.Connection, names: Iterable[str]) -> dict[str, str]:
    """Return settings of a connection to PostgreSQL."""
    return {
        name: connection.scalars(sa.select(sa.func.current_setting(name))).one() for name in names
    }


def set_settings(
    connection: sa.Connection, values: Mapping[str, str], *, is_local: bool = True
) -> None:
    """Change settings of a connection to PostgreSQL, by default until its transaction ends."""
    if calls := [sa.func.set_config(name, value, is_local) for name, value in values.items()]:
        connection.execute(sa.select(*calls))
