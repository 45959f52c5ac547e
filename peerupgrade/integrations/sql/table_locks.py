"""Takes locks on PostgreSQL's tables without making the application wait for long.

Theory of operation: the application waits for a lock that we hold, and also queues behind one that
we have only requested. So all lock waits of an attempt share one short limit. When that time is up,
the attempt is rolled back as a whole, which frees every lock, and repeated after a pause. The limit
is below PostgreSQL's `deadlock_timeout`, so a deadlock ends our attempt, and not a request.

Merely repeating would fail forever in two situations:

- Autovacuum gives way only to a statement that has waited for `deadlock_timeout`. So a repetition
  first waits that long for SHARE UPDATE EXCLUSIVE, which holds up no reader and no writer.
- Requests that use two tables in the opposite order from ours hold our second table while they wait
  for our first. So a repetition locks all tables at its start, beginning with the table whose lock
  it failed to get. Requests may also use both orders, so it first watches for a moment in which all
  tables are free.

A hand-written revision takes locks that we do not know in advance. Each of its statements may wait
a little longer than `deadlock_timeout`, and the revision is repeated in the same way.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from typing import Any, TypeVar
from weakref import WeakKeyDictionary

import sqlalchemy as sa
from sqlalchemy.exc import DBAPIError, SQLAlchemyError

from peerupgrade.integrations.sql.lock import tell_wait
from peerupgrade.integrations.sql.sqlstates import LOCKED, sqlstate
from peerupgrade.integrations.sql.transactions import is_autocommit, set_settings

_T = TypeVar("_T")

EVERYTHING, WRITES, _VACUUM = "ACCESS EXCLUSIVE", "SHARE ROW EXCLUSIVE", "SHARE UPDATE EXCLUSIVE"
# Attempts use these limits in rotation. The longest one is for tables with slow requests.
_LIMITS_S = (0.3, 0.3, 0.8)
_LIMIT_MIN_S, _PAUSE_S, _HOLD_S = 0.02, 0.7, 1.0
_HAND_WRITTEN_S = 2
_TABLE = re.compile(r'\s*(?:LOCK|ALTER) TABLE (?!IF |ONLY )((?:"[^"]+"|[\w.])+)', re.IGNORECASE)
_MAY_LOCK = "SELECT has_table_privilege(to_regclass(:table), 'UPDATE')"
_DEADLOCK_MS = "SELECT setting::int FROM pg_settings WHERE name = 'deadlock_timeout'"
_WHEN_FREE = """
    DO $peerupgrade$ BEGIN FOR turn IN 1..200 LOOP
        BEGIN
            LOCK TABLE {} NOWAIT;
            RETURN;
        EXCEPTION
            WHEN lock_not_available THEN PERFORM pg_sleep(0.004);
        END;
    END LOOP; END $peerupgrade$"""
_HOLDS_TABLE = """
    SELECT count(*) FROM pg_locks JOIN pg_class ON pg_class.oid = relation
    WHERE pid = pg_backend_pid() AND relkind IN ('r', 'p') AND relname !~ '^peerupgrade_'
        AND mode ~ '^(Share|ShareRowExclusive|Exclusive|AccessExclusive)Lock'"""
_USERS = """
    SELECT pid FROM pg_locks JOIN pg_stat_activity USING (pid)
    WHERE relation = to_regclass(:table) AND datname = current_database() AND granted
    ORDER BY xact_start NULLS FIRST"""
_WAITERS = """
    SELECT count(*) FROM pg_locks WHERE NOT granted AND locktype <> 'advisory'
        AND pg_backend_pid() = ANY(pg_blocking_pids(pid))"""


@dataclass(slots=True)
class _Attempt:
    """One try at some work, with the table locks that it holds and their shared time limit."""

    connection: sa.Connection
    transaction: object
    limit_s: float
    tables: dict[str, str]  # the mode for each table, in the order in which to lock them
    began_s: float | None = None  # since when the application may have been waiting
    is_hand_written: bool = False
    held: set[tuple[str, str]] = field(default_factory=set)

    def run(self, sql: str) -> Any:
        return self.connection.execute(sa.text(sql.replace(":", "\\:")))

    def limit(self) -> None:
        """Set `lock_timeout` to the time that is left of this attempt's limit."""
        self.began_s = self.began_s or time.monotonic()
        left_s = max(self.began_s + self.limit_s - time.monotonic(), _LIMIT_MIN_S)
        self.run(f"SET LOCAL lock_timeout = {round(left_s * 1000)}")

    def lock(self, table: str, mode: str) -> None:
        # The attempt may have yet to create the table, and a parent table may have another owner.
        if self.connection.scalar(sa.text(_MAY_LOCK), {"table": table}):
            self.run(f"LOCK TABLE {table} IN {mode} MODE")
            self.held.add((table, mode))

    def lock_known_tables(self, *, is_work_quick: bool) -> None:
        """Lock the tables that earlier attempts have needed; see the module's header."""
        for table in self.tables:
            self.run(f"SET LOCAL lock_timeout = {self.run(_DEADLOCK_MS).scalar() + 1000}")
            self.lock(table, _VACUUM)
        tables = {
            table: mode for table, mode in self.tables.items() if (table, _VACUUM) in self.held
        }
        # If the work has slow statements before its change, locking the tables now would block the
        # application during those statements.
        if not is_work_quick or len(tables) < 2:
            return
        self.run(_WHEN_FREE.format(", ".join(tables)))
        for table, mode in tables.items():
            self.limit()
            self.lock(table, mode)

    def roll_back(self, rollback: str) -> bool:
        """Roll the attempt back, and return whether it may be repeated.

        It may not if a part of it was committed, or if the caller's transaction still holds the
        lock of a table.
        """
        with suppress(SQLAlchemyError):
            if _running(self.connection) is self:
                self.run(rollback)
                return not self.run(_HOLDS_TABLE).scalar()
        return False


_ATTEMPTS: WeakKeyDictionary[sa.Connection, _Attempt] = WeakKeyDictionary()


def _running(connection: sa.Connection) -> _Attempt | None:
    """Return the attempt in progress; None if there is none, or if it has committed a part."""
    attempt = _ATTEMPTS.get(connection)
    return attempt if attempt and attempt.transaction is connection.get_transaction() else None


def briefly(connection: sa.Connection, work: Callable[[], _T]) -> _T:
    """Do some work with short lock waits, and repeat it if it does not get a lock in time.

    If the call is nested in another attempt, that outer attempt is repeated as a whole.
    """
    if connection.dialect.name != "postgresql":
        return work()
    if attempt := _running(connection):
        attempt.limit()
        return work()
    return repeating(connection, lambda: briefly(connection, work))


def limited(connection: sa.Connection, work: Callable[[], _T]) -> _T:
    """Run hand-written statements with a limit on each lock wait, and repeat them if one ends.

    A `lock_timeout` that the project has chosen stays in force instead.
    """
    if connection.dialect.name != "postgresql" or is_autocommit(connection):
        return work()
    is_repeated = (outer := _running(connection)) is not None and outer.tables  # that sets a limit
    if not is_repeated and connection.exec_driver_sql("SHOW lock_timeout").scalar_one() != "0":
        return work()

    def run() -> _T:
        attempt = _ATTEMPTS[connection]
        attempt.is_hand_written = True
        attempt.run(f"SET LOCAL lock_timeout = '{_HAND_WRITTEN_S}s'")
        result = work()
        attempt.run("SET LOCAL lock_timeout = 0")
        return result

    return run() if outer else repeating(connection, run)


def repeating(
    connection: sa.Connection,
    work: Callable[[], _T],
    enter: Callable[[], object] = lambda: None,
    attempts: int = 100,
) -> _T:
    """Do some work as a whole, and start over if a part that runs `briefly` misses a lock.

    In autocommit mode, the work gets a transaction of its own. `enter` begins each attempt.
    """
    if connection.dialect.name != "postgresql":
        enter()
        return work()
    commits, tables, is_work_quick = is_autocommit(connection), dict[str, str](), True
    usual = connection.exec_driver_sql("SHOW lock_timeout").scalar_one()
    for number in count():
        limit_s, working_s = _LIMITS_S[number % len(_LIMITS_S)], None
        attempt = _Attempt(connection, connection.get_transaction(), limit_s, tables)
        # The savepoint is never released, because a revision may commit behind our back.
        attempt.run("BEGIN ISOLATION LEVEL READ COMMITTED" if commits else "SAVEPOINT attempt")
        _ATTEMPTS[connection] = attempt
        try:
            enter()
            attempt.lock_known_tables(is_work_quick=is_work_quick)
            working_s = time.monotonic()
            result = work()
            break
        except BaseException as error:
            may_repeat = attempt.roll_back("ROLLBACK" if commits else "ROLLBACK TO attempt")
            is_ours = attempt.began_s is not None or attempt.is_hand_written or bool(tables)
            if not (isinstance(error, DBAPIError) and sqlstate(error) in LOCKED and is_ours):
                raise
            if missed := _TABLE.match(error.statement or ""):
                tables = {missed[1]: EVERYTHING} | tables
            what = " and ".join(tables) or "the table"
            if not may_repeat or number + 1 == attempts:
                split = ", or give each table its own revision" * (len(tables) > 1)
                error.add_note(f"Other transactions keep using {what}. End long ones{split}.")
                raise
            is_work_quick = (
                time.monotonic() < working_s + limit_s + _HOLD_S if working_s else is_work_quick
            )
        finally:
            _ATTEMPTS.pop(connection, None)
        if number % 10 == 0:
            tell_wait(connection, f"other transactions that use {what}")
        # The application gets as long to recover as it may have waited.
        pause_s = _PAUSE_S * (3 if attempt.is_hand_written else 1)
        attempt.run(f"SELECT pg_sleep({pause_s})")  # unlike time.sleep, it blocks no event loop
    if commits:
        attempt.run("COMMIT")
    elif attempt.began_s is not None:
        set_settings(connection, {"lock_timeout": usual})
    return result


def lock(connection: sa.Connection, table: str, mode: str = EVERYTHING) -> None:
    """Lock a table, whose name is quoted, in work that runs `briefly`."""
    attempt = _ATTEMPTS[connection]
    if (table, mode) in attempt.held:
        return
    if not attempt.run(_HOLDS_TABLE).scalar():
        attempt.began_s = None  # the work so far has kept nobody waiting
    if attempt.tables.get(table) != EVERYTHING:
        attempt.tables[table] = mode
    for step in (_VACUUM, mode):
        attempt.limit()
        attempt.lock(table, step)
    attempt.limit()


def is_in_the_way(connection: sa.Connection) -> bool:
    """Return True if the attempt has held its locks for too long, and blocks another connection."""
    attempt = _running(connection)
    if attempt is None or attempt.began_s is None:
        return False
    return time.monotonic() > attempt.began_s + _HOLD_S and bool(attempt.run(_WAITERS).scalar())


def oldest_user(connection: sa.Connection, table: str) -> int | None:
    """Return the process of the oldest transaction that uses a table, whose name is quoted."""
    return connection.scalars(sa.text(_USERS), {"table": table}).first()
