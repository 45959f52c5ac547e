"""Finds the rows whose value would be lost with the old column.

Theory of operation: a value is kept if `down` restores it from the new column. That is true of
every write of the new release, and of every other value that `up` converts without a loss. Where
the author has declared a loss, or the old column is NULL, it is enough that the new column has what
`up` computes. So a write that has bypassed the triggers is noticed even then. If `up` reads further
columns, which may have changed since, then `down` must restore the old value and `up` must give the
new one.
"""

from __future__ import annotations

import re
from functools import partial

from sqlalchemy.exc import DBAPIError

from peerupgrade.base.wording.sentences import counted
from peerupgrade.integrations.sql.columns import batches
from peerupgrade.integrations.sql.columns.batches import Batch, Key, Pause
from peerupgrade.integrations.sql.columns.statements import Statements, has_word
from peerupgrade.integrations.sql.columns.waivers import waiver
from peerupgrade.integrations.sql.sqlstates import first_line, is_about_value

_NO_COLUMN = re.compile(r"(?i)'[^']*'|(::|\bAS\s+)\w+|\w+[(.]")  # text, types, functions, tables
_KEYS_SHOWN = 3
_READS_PER_WRITE = 10  # reading a row is about this many times cheaper than filling it


def other_inputs(sql: Statements) -> list[str]:
    """Return the columns besides the old one that `up` reads."""
    change, code = sql.change, _NO_COLUMN.sub(" ", sql.change.up)
    others = set(sql.catalog.names()) - {change.old, change.new, *change.before.key}
    return sorted(name for name in others if has_word(code, name))


def is_kept(sql: Statements, *, is_lossy: bool) -> str:
    """Return the condition that a row loses nothing with its old column."""
    change, down = sql.change, sql.change.down
    # If `down` could read the old column, it would trivially restore every value. So it is
    # evaluated with NULL in place of that column.
    if has_word(down, change.old) and not is_lossy:  # mutant: blank
        blank = f"SELECT {sql.as_stored('NULL', change.before.type)} AS {sql.old}"
        down = f"SELECT ({down}) FROM ({blank}) AS blank"
    is_restored = sql.is_same(sql.old, sql.as_stored(down, change.before.type))
    is_converted = sql.is_same(sql.new, sql.as_stored(change.up, change.type))
    # Another input of `up` may have changed since, which leaves the new column outdated.
    if not is_lossy and other_inputs(sql):  # mutant: other inputs
        is_restored = f"{is_restored} AND {is_converted}"
    may_differ = "1 = 1" if is_lossy else sql.is_null(sql.old)
    return (
        f"CASE WHEN {is_restored} THEN 1 = 1 WHEN {may_differ} THEN {is_converted} ELSE 1 = 0 END"
    )


def losses(sql: Statements, pause: Pause, *, is_lossy: bool) -> str:
    """Compare all rows. Return a clause with the count and some keys, or "" if nothing is lost."""
    is_lost = f"NOT {is_kept(sql, is_lossy=is_lossy)}"
    count, keys, size = 0, list[Key](), batches.ROWS * _READS_PER_WRITE
    try:
        for found in batches.walk(sql, "Comparing", partial(matching, is_lost), pause, size):
            count, keys = count + len(found), [*keys, *found][:_KEYS_SHOWN]
    except UnconvertibleError as error:
        return f"{sql.change.old_name} cannot be compared, because {error}"
    if not count:
        return ""
    examples = ", ".join(map(batches.shown, keys)) + ", ..." * (count > len(keys))
    which = f"{'key' if count == 1 else 'keys'} {examples}"
    return f"{counted(count, 'value')} of {sql.change.old_name} would be lost ({which})"


def remedy(sql: Statements, *, is_lossy: bool) -> str:
    """Return the sentence that says what to do about losses."""
    correct = f"Update those rows until {sql.change.old} and {sql.change.new} agree"
    line = waiver("lossy", sql.change.old_name)
    accept = f", or accept the loss with {line} at the top of the revision"
    return correct if is_lossy else correct + accept


class UnconvertibleError(Exception):
    """`up` or `down` has failed for a row."""


def matching(condition: str, batch: Batch) -> list[Key]:
    """Return the keys of the rows in a batch that meet a condition.

    Raises:
        UnconvertibleError: The condition fails with an error for some row, which is found by
            halving the batch.
    """
    try:
        return list(batch.sql.read(lambda: batch.keys_where(condition)))
    except DBAPIError as error:
        if not is_about_value(error) or not (keys := batch.keys_where("1 = 1")):
            raise
        if len(keys) == 1:
            problem = f"the conversion fails for the key {batches.shown(keys[0])}"
            raise UnconvertibleError(f"{problem} ({first_line(error)[:100]})") from None
    middle = keys[len(keys) // 2 - 1]
    halves = Batch(batch.sql, batch.after, middle), Batch(batch.sql, middle, batch.last)
    return [key for half in halves for key in matching(condition, half)]
