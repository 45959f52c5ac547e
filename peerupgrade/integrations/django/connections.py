"""The threads, connections and locks with which migrations are read and applied."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from typing import Any, TypeVar

from django.apps import apps
from django.db import Error, connections, transaction

from peerupgrade.adapters.threads import in_thread
from peerupgrade.base.boundary import boundary
from peerupgrade.integrations.django.postponed import ROW_PREFIX

_T = TypeVar("_T")
_TRY_LOCK = "SELECT WHERE pg_try_advisory_xact_lock(hashtext(concat('migrate ', current_schema)))"


def in_database_thread(function: Callable[..., _T], *args: object) -> asyncio.Future[_T]:
    """Call a function in a new thread, and close the connections that Django has opened there."""

    def call() -> _T:
        try:
            if apps.ready:
                _avoid_pools()
            with boundary():
                return function(*args)
        finally:
            if apps.ready:
                connections.close_all()

    return in_thread(call)


def _avoid_pools() -> None:
    """Give this thread connections of its own, instead of those from Django's pool.

    Under `gunicorn --preload`, the pool would open before the fork, and all workers would then
    read each other's answers from the same sockets.
    """
    for alias, given in connections.settings.items():
        options = dict(given["OPTIONS"])
        if options.pop("pool", None):
            connections[alias].settings_dict = given | {"OPTIONS": options}


@contextmanager
def migration_lock(connection: Any, *, locks_row: bool = True) -> Iterator[bool]:
    """Try to keep other processes from migrating, and yield whether that has succeeded.

    All releases lock the first row of Django's table of migrations. PostgreSQL also gets an
    advisory lock, which needs no table. Both belong to a transaction, so they work behind
    PgBouncer. That takes a second connection, because not every migration is atomic.
    """
    # After `migrate --prune`, the first row may be a postponed one, which the migration deletes.
    lasting = f"CASE WHEN app NOT LIKE '{ROW_PREFIX}%' THEN id END"
    first = f"id = (SELECT COALESCE(MIN({lasting}), MIN(id)) FROM django_migrations)"  # noqa: S608
    # SQLite allows only one writer, so the lock is taken on the migration's own connection.
    if connection.vendor == "sqlite":
        with connection.constraint_checks_disabled(), transaction.atomic(connection.alias):
            _execute(connection, f"UPDATE django_migrations SET app = app WHERE {first}")  # noqa: S608
            yield True
        return
    with closing(connection.copy()) as holder:
        holder.settings_dict["OPTIONS"].pop("pool", None)  # the pool may have only one connection
        holder.set_autocommit(False)
        is_held = True
        if holder.vendor == "postgresql":
            # A lasting snapshot would keep a concurrent index waiting for this transaction.
            _execute(holder, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
            if is_held := _execute(holder, _TRY_LOCK) > 0:
                # A pooler may have no second session for the migration. This timeout then ends the
                # session of the lock, so that the migration does not wait for itself.
                _execute(holder, "SET LOCAL idle_in_transaction_session_timeout = '5s'")
                _execute(connection, "SELECT 1")
                _execute(holder, "SET LOCAL idle_in_transaction_session_timeout = 0")
        select = f"SELECT id FROM django_migrations WHERE {first} FOR UPDATE SKIP LOCKED"  # noqa: S608
        try:
            yield is_held and (not locks_row or _execute(holder, select) > 0)
        finally:
            with suppress(Error):
                holder.rollback()


def limit_waits(connection: Any, stack: ExitStack, action: str, *about: Any) -> None:
    """Let a migration fail, and be repeated, instead of making all queries queue behind it."""
    if action == "apply_start" and about[0].atomic and connection.vendor == "postgresql":
        stack.enter_context(transaction.atomic(connection.alias))
        _execute(connection, "SET LOCAL lock_timeout = '1s'")
        # A platform may freeze this process while it has locked a table.
        _execute(connection, "SET LOCAL idle_in_transaction_session_timeout = '30s'")


def _execute(connection: Any, statement: str) -> int:
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return int(cursor.rowcount)
