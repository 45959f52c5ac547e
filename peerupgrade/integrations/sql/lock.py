"""Makes Alembic commands that change one PostgreSQL database wait for each other.

Theory of operation: a command holds an advisory lock of its session. A lock of its transaction
would end too early, because `autocommit_block` and `transaction_per_migration` commit in between.
At the end the lock passes to the transaction that is still open, if any, so the next command sees
everything that this one has done.

A command must not wait on its own connection. Its transaction would have a snapshot by then, and
CREATE INDEX CONCURRENTLY in the running command waits for the end of every such transaction: a
deadlock. So it waits on a second connection, in short transactions.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from typing import TYPE_CHECKING
from weakref import WeakSet

from sqlalchemy import text
from sqlalchemy.exc import SQLAlchemyError

if TYPE_CHECKING:
    from sqlalchemy import Connection

log = logging.getLogger("alembic.runtime.migration")  # shown by Alembic's own configuration

_KEY = "hashtext('peerupgrade_revisions')"  # earlier releases lock the same key
# The second lock lets only one of the waiting commands find that the first one is free.
_IS_NEXT = f"""SELECT CASE
    WHEN NOT pg_try_advisory_xact_lock(hashtext('peerupgrade_next_command')) THEN false
    WHEN pg_try_advisory_lock({_KEY}) THEN pg_advisory_unlock({_KEY})
    ELSE false END"""
# Connections whose transaction may still hold the lock of their previous command.
_HOLDERS: WeakSet[Connection] = WeakSet()


@contextmanager
def exclusive(connection: Connection) -> Iterator[None]:
    """Hold a PostgreSQL advisory lock, so that only one Alembic command changes the database."""
    with ExitStack() as stack:
        if connection not in _HOLDERS:  # otherwise it could wait for itself
            _wait_until_next(connection, stack)
        connection.execute(text(f"SELECT pg_advisory_lock({_KEY})"))
    try:
        yield
    finally:
        try:
            _unlock(connection)
        except SQLAlchemyError:
            # A failed transaction accepts no statement, and a pool would keep the session locked.
            connection.invalidate()


def _wait_until_next(connection: Connection, stack: ExitStack) -> None:
    """Wait on a second connection until the database's lock for Alembic commands is free.

    The caller is then next in line: no other command takes the lock until `stack` is closed.
    """
    pool = connection.engine.pool.recreate()  # the application's pool may have only one connection
    stack.callback(pool.dispose)
    try:
        second = stack.enter_context(closing(pool.connect()))
    except Exception as error:  # noqa: BLE001 - each driver has its own errors
        log.info("Cannot open a second connection (%s): using the first", type(error).__name__)
        return
    cursor, has_waited = second.cursor(), False
    while True:
        cursor.execute(_IS_NEXT)
        if cursor.fetchall()[0][0]:
            return
        second.rollback()
        if not has_waited:
            log.info("Waiting for another command that changes the database")
            has_waited = True
        cursor.execute("SELECT pg_sleep(0.2)")  # unlike time.sleep, it blocks no event loop
        second.rollback()


def _unlock(connection: Connection) -> None:
    with ExitStack() as stack:
        if connection.in_transaction():
            connection.execute(text(f"SELECT pg_advisory_xact_lock({_KEY})"))
            _HOLDERS.add(connection)
        else:  # Alembic would not commit a later command in a transaction that was left open
            stack.enter_context(connection.begin())
            _HOLDERS.discard(connection)
        if not connection.scalar(text(f"SELECT pg_advisory_unlock({_KEY})")):
            log.warning(
                "The lock of this command stays in another session, and later commands will wait"
                " for it. Connect Alembic directly, not through a pooler in transaction mode."
            )
