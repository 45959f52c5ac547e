"""Refuses an upgrade that copies a column or a table, and then leaves its removal to the cluster.

Theory of operation: plain Alembic would remove the original at once, so the previous release would
fail to write there. If the removal waits, those writes succeed, but they come after the copy and
are lost with the drop.

The check reads the source of the revisions, and not the database. So the refusal comes before any
of them has run, and a database without rows gets the same answer as production. Any read in a
revision that also writes rows counts as a copy, because the values may pass through Python.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import cache
from typing import TYPE_CHECKING

from peerupgrade.base.reading.footprint import Footprint, Name
from peerupgrade.base.reading.sql_texts import UNKNOWN
from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql.columns.statements import has_word
from peerupgrade.integrations.sql.columns.waivers import Waivers, waiver
from peerupgrade.integrations.sql.labels import CONTRACT, footprint_of, label

if TYPE_CHECKING:
    from alembic.script import Script, ScriptDirectory

_DEFINITION = re.compile(r"\s*(alter|drop|grant|revoke|comment|create(?!( \w+)? table))\b")
_WRITE = re.compile(r"\b(update\b.*\bset|into|create\b.*\btable\b.*\bas \(?(select|table|with))\b")
_WRITING_CALLS = {"update", "insert", "bulk_insert", "add", "add_all", "merge", "flush", "commit"}
_UPDATE = re.compile(r"\bupdate\b.*\bset\b")
_TRIGGER = re.compile(r"\bcreate (?:\w+ )*?trigger .*?\bon (?:\w+\.)?(\w+)")
_TARGET = re.compile(r"\binto [\w.]+ ?(\((?!select)[^)]*\))?")
_ASSIGNED = re.compile(r"(?:\bset |, ?)(\w+) ?=(?![^(]*\))")
_ALL_COLUMNS = re.compile(r"(select |returning |, ?|\.)\*|\b(as|^ *) table\b")


def check(
    scripts: ScriptDirectory, pending: Sequence[Script], earlier: Sequence[Script] = ()
) -> None:
    """Raise `ConfigError` if a pending revision removes what the same deploy has copied.

    `earlier` are revisions of other deploys whose copies may have missed writes, too.
    """
    footprint = cache(footprint_of)
    for script in pending:
        (release, phase), own = label(script), footprint(script)
        if not (names := given_up(own) if phase == CONTRACT else own.released):
            continue
        deploy = {
            one: footprint(one)
            for one in scripts.walk_revisions()
            if one in pending or one in earlier or label(one)[0] == release
            if label(one)[1] != CONTRACT
        }
        for name in sorted(names):
            if Waivers.of(script).may_lose(name) or any(
                syncs(one, name) for one in deploy.values()
            ):
                continue
            found = " and ".join(
                f"revision {one.revision} copies {name}"
                for one, done in deploy.items()
                if copies(done, name) and not (one in earlier and Waivers.of(one).lossy)
            )
            if found:
                problem = (
                    f"{found}, but the previous release keeps writing there, and those values"
                    " would be lost when the cluster drops it"
                )
            elif phase == CONTRACT and _overwrites(own, name):
                problem = (
                    f"revision {script.revision} copies {name} only when the new release has run"
                    " for a while, so it may overwrite newer values"
                )
            else:
                continue
            raise ConfigError(
                problem,
                hint="use replace_column, or a trigger and a backfill (see `peerupgrade guide"
                f" sql`); if no such write matters, write {waiver('lossy', name)} at the top"
                f" of revision {script.revision}",
            )


def given_up(contraction: Footprint) -> set[Name]:
    """Return the tables and columns that a contraction removes, even if it reuses their names."""
    # A contraction that copies the values itself, as when it rebuilds a table, loses no writes.
    replaced = {name for name in contraction.dropped if not copies(contraction, name)}
    return (contraction.lost - contraction.renamed) | replaced


def syncs(revision: Footprint, name: Name) -> bool:
    """Return True if the revision has a trigger that may pass on later writes to `name`."""
    table = name.table.rpartition(".")[2]
    tables = {found for one in revision.statements for found in _TRIGGER.findall(one)}
    # A trigger on another table does not see these writes, so it cannot excuse the copy.
    # mutant: other trigger
    is_elsewhere = tables and tables.isdisjoint((table, UNKNOWN))
    sql = " ".join(revision.statements)
    is_named = revision.mentions(name) or all(
        has_word(sql, word) for word in (table, name.column or table)
    )
    return bool(revision.has_trigger or tables) and is_named and not is_elsewhere


def _overwrites(revision: Footprint, name: Name) -> bool:
    """Return True if a revision copies `name` over values that existing rows may have."""
    added = {one.column for one in revision.added}
    updates = [one for one in revision.statements if _UPDATE.search(one) and _reads(one, name)]
    for statement in updates:
        condition = statement.rpartition(" where ")[2]
        empty = set() if " or " in condition else set(re.findall(r"(\w+) is null", condition))
        if set(_ASSIGNED.findall(statement)) - added - empty - {name.column}:
            return True
    verbs = {statement.partition(" ")[0] for statement in revision.statements}
    is_updating = "update" in revision.sql_words | revision.calls | verbs
    is_into_new = bool(revision.assigned) and revision.assigned <= added
    return not updates and not is_into_new and is_updating and copies(revision, name)


def writes_rows(revision: Footprint) -> bool:
    """Return True if a revision inserts or updates rows."""
    statements = (one for one in revision.statements if not _DEFINITION.match(one))
    return any(map(_WRITE.search, statements)) or bool(revision.calls & _WRITING_CALLS)


def copies(revision: Footprint, name: Name) -> bool:
    """Return True if a revision writes rows, and reads the column or table `name`."""
    if not writes_rows(revision):
        return False
    statements = [one for one in revision.statements if not _DEFINITION.match(one)]
    if name.column:
        is_read = name.column in revision.attributes
    else:
        is_read = bool(revision.calls & {"select", "query"})
    table = name.table.rpartition(".")[2]
    is_read_in_python = is_read and table in revision.words | revision.declared_words
    return is_read_in_python or any(_reads(statement, name) for statement in statements)


def writes_to(revision: Footprint, name: Name) -> bool:
    """Return True if a revision itself, and not its trigger, writes to a column or a table."""
    table = re.escape(name.table.rpartition(".")[2])
    start = re.compile(rf"(update|insert into) (\w+\.)?{table}\b")
    return (name.column in revision.assigned and revision.mentions(Name(name.table))) or any(
        start.match(one) and "new." not in one and name.column in {"", *_ASSIGNED.findall(one)}
        for one in revision.statements
    )


def _reads(statement: str, name: Name) -> bool:
    """Return True if an SQL statement uses the column or table `name` as a source of values."""
    table, sources = name.table.rpartition(".")[2], _ASSIGNED.sub(" ", _TARGET.sub(" ", statement))
    if not (has_word(sources, table) and (_WRITE.search(statement) or "select" in statement)):
        return False
    if updated := re.match(rf"(update|delete from) ([\w.]+\.)?{re.escape(table)}\b", statement):
        assigned = set(_ASSIGNED.findall(statement))
        if not name.column or updated[1] != "update" or assigned == {name.column}:
            return False  # the statement only cleans up what is going to be removed
    # The name may also be that of a function or a type, so it counts only as a source of rows.
    if not name.column:
        source = rf"(\b(from|join|table|using) |, ?)(\w+\.)?{re.escape(table)}(?![\w(])"
        return bool(re.search(source, sources))
    # A column of another table may have the same name, as in "role.name".
    own = {table, *re.findall(rf"\b{re.escape(table)}(?: as)? (\w+)", sources)}
    sources = re.sub(r"(\w+)\.\w+\b(?!\.)", lambda one: one[0] if one[1] in own else "", sources)
    return has_word(sources, name.column) or bool(_ALL_COLUMNS.search(sources))
