"""Makes Alembic commands that change one PostgreSQL database wait for each other.

Theory of operation: a command holds an advisory lock in an idle transaction on a second connection.
A lock in the command's own transaction would end too early, because `autocommit_block` and
`transaction_per_migration` commit in between. A session-level lock would be left behind by a
pooler, which may give each transaction another session. At the end, the command's open transaction
takes a second lock, so that the next command sees everything that this one has done.

A command also waits on the second connection, in short transactions. It polls instead of blocking
on the lock, because a blocked transaction has a snapshot. CREATE INDEX CONCURRENTLY in the running
command waits for the end of every such transaction, so the two commands would deadlock.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary, ref

from sqlalchemy import text

from peerupgrade.integrations.sql.pooler import unprepared

if TYPE_CHECKING:
    from sqlalchemy import Connection

log = logging.getLogger("alembic.runtime.migration")  # shown by Alembic's own configuration

OF_NODE = "peerupgrade_node"  # marks a node's connection, in `Connection.info`
# Earlier releases of peerupgrade lock the same two keys, so they must not change.
_COMMAND_KEY = "hashtext('peerupgrade_next_command')"
_TRANSACTION_KEY = "hashtext('peerupgrade_revisions')"
_IS_NEXT = f"""SELECT CASE
    WHEN NOT pg_try_advisory_xact_lock({_COMMAND_KEY}) THEN false
    WHEN pg_try_advisory_lock({_TRANSACTION_KEY}) THEN pg_advisory_unlock({_TRANSACTION_KEY})
    ELSE false END"""
_LOCK = f"SELECT pg_advisory_xact_lock({_TRANSACTION_KEY})"
_IDLE = "SET LOCAL idle_in_transaction_session_timeout = "
# For each connection, a reference to the transaction that has the lock of its previous command.
_HOLDERS: WeakKeyDictionary[Connection, ref[Any]] = WeakKeyDictionary()


def tell_wait(connection: Connection, what: str) -> None:
    """Log a wait for a lock. Alembic's log is usually silent in a server, so a node warns."""
    if connection.info.get(OF_NODE):
        logging.getLogger("peerupgrade").warning("Waiting for %s.", what)
    else:
        log.info("Waiting for %s", what)


@contextmanager
def exclusive(connection: Connection) -> Iterator[None]:
    """Keep other commands from changing the database, if it is PostgreSQL."""
    if connection.dialect.name != "postgresql":
        yield
        return
    with ExitStack() as stack:
        holder, transaction = _HOLDERS.get(connection), connection.get_transaction()
        has_lock = holder is not None and transaction is not None and holder() is transaction
        second = None if has_lock else _wait_until_next(connection, stack)
        connection.execute(text(_LOCK))
        if second is not None:
            _remove_idle_timeout(second)
        yield
        if connection.in_transaction():
            connection.execute(text(_LOCK))
            _HOLDERS[connection] = ref(connection.get_transaction())


def _wait_until_next(connection: Connection, stack: ExitStack) -> Any:
    """Return a second connection as soon as it has the lock; None if there can be no second."""
    pool = connection.engine.pool.recreate()  # the application's pool may have only one connection
    stack.callback(pool.dispose)
    try:
        second: Any = stack.enter_context(closing(pool.connect()))
    except Exception as error:  # noqa: BLE001 - each driver has its own errors
        log.info("Cannot open a second connection (%s): using the first", type(error).__name__)
        return None
    stack.enter_context(unprepared(second))
    # Only under READ COMMITTED does an idle transaction have no snapshot; see the header.
    connection.dialect.set_isolation_level(second.dbapi_connection, "READ COMMITTED")
    cursor, has_waited = second.cursor(), False
    while True:
        cursor.execute(_IS_NEXT)
        if cursor.fetchall()[0][0]:
            # A pooler may have no other session for the command itself. This timeout then ends the
            # second connection's session, so that the command does not wait for itself.
            cursor.execute(f"{_IDLE}'5s'")
            return second
        second.rollback()
        if not has_waited:
            tell_wait(connection, "another command that changes the database")
            has_waited = True
        cursor.execute("SELECT pg_sleep(0.2)")  # unlike time.sleep, it blocks no event loop
        second.rollback()


def _remove_idle_timeout(second: Any) -> None:
    """Let the second connection hold its lock for as long as the command runs, if it is alive."""
    with suppress(Exception):
        second.cursor().execute(f"{_IDLE}0")
        return
    second.invalidate()
    log.info("The pooler has only one session, so other commands wait only until the first commit")
