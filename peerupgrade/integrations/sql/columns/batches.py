"""Goes through a table in the order of its key, with pauses for the application."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, TypeAlias, TypeVar

import sqlalchemy as sa

from peerupgrade.core.model.names import escape_control_characters
from peerupgrade.integrations.sql.columns.statements import Statements, escaped, listed
from peerupgrade.integrations.sql.table_locks import is_in_the_way

log = logging.getLogger("alembic.runtime.migration")

_T = TypeVar("_T")

Key: TypeAlias = Sequence[Any]
Pause: TypeAlias = Callable[[float], object]

ROWS = 1000
_QUICK_S, _REPORT_S = 0.1, 5.0


@dataclass(frozen=True, slots=True)
class Batch:
    """The `size` rows after one key, up to and including another. An empty key is no bound."""

    sql: Statements
    after: Key = ()
    last: Key = ()
    size: int = 1

    def run(self, statement: str, condition: str, ending: str = "") -> sa.CursorResult[Any]:
        """Run a statement on those rows of the batch that meet a condition."""
        columns, parameters = escaped(listed(self.sql.change.before.key)), {}
        text = escaped(f"{statement} WHERE ({condition})")
        for name, operator, key in (("after", ">", self.after), ("last", "<=", self.last)):
            if values := {f"{name}_{number}": value for number, value in enumerate(key)}:
                text += f" AND ({columns}) {operator} ({', '.join(f':{one}' for one in values)})"
                parameters.update(values)
        return self.sql.connection.execute(sa.text(f"{text} {escaped(ending)}"), parameters)

    def keys_where(self, condition: str, limit: str = "") -> Sequence[Key]:
        """Return the keys of the rows that meet a condition."""
        key = listed(self.sql.change.before.key)
        return self.run(
            f"SELECT {key} FROM {self.sql.table}", condition, f"ORDER BY {key} {limit}"
        ).all()


def walk(
    sql: Statements, doing: str, handle: Callable[[Batch], _T], pause: Pause, size_max: int
) -> Iterator[_T]:
    """Call `handle` for each batch of the table, and yield its results.

    If each batch is committed, it is followed by a pause of twice its duration. If `handle` raises
    `TimeoutError`, it is called again with a smaller batch. `doing` is the verb for the log.
    """
    after: Key = ()
    size, rows, reported_s = size_max, 0, time.monotonic()
    while True:
        began_s = time.monotonic()
        ends = Batch(sql, after).keys_where("1 = 1", f"LIMIT 1 OFFSET {size - 1}")
        try:
            result = handle(Batch(sql, after, ends[0] if ends else (), size))
        except TimeoutError:
            size = max(size // 8, 1)
            pause(time.monotonic() - began_s)
            continue
        yield result
        if not ends:
            return
        after, rows, took_s = ends[0], rows + size, time.monotonic() - began_s
        size = min(2 * size, size_max) if took_s < _QUICK_S else size
        if sql.commits:
            pause(2 * took_s)
        elif is_in_the_way(sql.connection):
            raise sql.change.refusal(
                "env.py has begun the transaction, so the application would have to wait until all"
                " rows are filled",
                "in env.py, use engine.connect(), and commit before context.configure()",
            )
        if began_s > reported_s + _REPORT_S:
            log.info("%s %s: %d rows so far", doing, sql.change.new_name, rows)
            reported_s = began_s


@contextmanager
def cancellable_pause() -> Iterator[Pause]:
    """Yield a sleep function for a worker thread, which raises once the block has been left.

    A thread cannot be cancelled, so this is how its work ends when the caller no longer waits.
    """
    is_cancelled = False

    def pause(seconds: float) -> None:
        if is_cancelled:
            raise InterruptedError
        time.sleep(seconds)

    try:
        yield pause
    finally:
        is_cancelled = True


def shown(key: Key) -> str:
    """Return a key for a message."""
    text = escape_control_characters(", ".join(map(str, key))[:40])
    return text if len(key) == 1 else f"({text})"
