"""Keeps `migrate` from stopping the application while it waits for a lock in PostgreSQL.

An `ALTER TABLE` that waits for a long query makes all other queries of that table wait, too. So it
gives up after a moment, and is repeated after a pause. Only what a failure rolls back completely
can be repeated: an atomic migration as a whole, and otherwise a single statement.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, TypeVar

from django.core.management import CommandError
from django.db import DatabaseError, transaction

from peerupgrade.integrations.django.catalog import asking, sqlstate

_T = TypeVar("_T")

_TIMEOUT = "2s"  # autovacuum gives way only after `deadlock_timeout`, which is a second by default
_ATTEMPTS, _PAUSE_S = 12, 3.0
_TIMED_OUT = "55P03"
# A concurrent index holds up no query, and would be left invalid by a timeout.
_LOCKS_TABLE = re.compile(
    r"(?!.*\bCONCURRENTLY\b)(.*[;\n])?\s*(LOCK|TRUNCATE"
    r"|(ALTER|DROP|CREATE)\s+(UNIQUE\s+|OR\s+REPLACE\s+)?(TABLE|INDEX|TRIGGER|VIEW))\s",
    re.IGNORECASE | re.DOTALL,
)


@dataclass(frozen=True, slots=True)
class LockWaits:
    """Runs one migration with a lock timeout, which begins at its first change of a table."""

    connection: Any
    migration: Any
    warn: Callable[[str], None]

    def run(self, work: Callable[[], _T]) -> _T:
        """Call a function that applies or reverts the migration, repeatedly if necessary.

        Raises:
            CommandError: A table has stayed locked for about a minute.
        """
        if self.connection.vendor != "postgresql" or self.connection.in_atomic_block:
            return work()
        # This wrapper comes first, because that of `keeping_defaults` may begin a transaction.
        self.connection.execute_wrappers.insert(0, self._execute)
        try:
            return self._repeat(work) if self.migration.atomic else work()
        finally:
            self.connection.execute_wrappers.remove(self._execute)

    def _execute(self, execute: Any, sql: Any, *rest: Any) -> Any:
        def limited() -> Any:
            with transaction.atomic(self.connection.alias, savepoint=False):
                ask = asking(self.connection)
                if ask("SHOW lock_timeout") == [("0",)]:  # the user's own timeout takes precedence
                    ask(f"SET LOCAL lock_timeout = '{_TIMEOUT}'")
                return execute(sql, *rest)

        if not _LOCKS_TABLE.match(str(sql)):
            return execute(sql, *rest)
        return limited() if self.connection.in_atomic_block else self._repeat(limited)

    def _repeat(self, work: Callable[[], _T]) -> _T:
        for attempt in range(_ATTEMPTS):
            if attempt:
                self.warn(f" Another transaction keeps {self.migration} waiting. Trying again.")
                time.sleep(_PAUSE_S)
            try:
                return work()
            except DatabaseError as error:
                if sqlstate(error) != _TIMED_OUT:
                    raise
        remedy = "repeat this command"
        if not self.migration.atomic:
            remedy = f"take back what this migration has done so far, and {remedy}"
        raise CommandError(
            f"{self.migration} has run into the lock timeout {_ATTEMPTS} times, because another"
            " transaction uses its table. Find that transaction in pg_stat_activity. Once it has"
            f" ended, {remedy}."
        )
