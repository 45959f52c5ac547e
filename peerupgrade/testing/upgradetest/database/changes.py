"""Finds the changes of a schema that the old release cannot live with.

The old release is taken to use all of its own schema, unless a check runs and its code does not
name a table or column. Otherwise only its author knows better, and can accept a finding.
"""

from __future__ import annotations

from collections.abc import Iterator

from peerupgrade.base.wording.sentences import counted
from peerupgrade.testing.upgradetest.database.column_types import holds
from peerupgrade.testing.upgradetest.database.keys import changed_keys
from peerupgrade.testing.upgradetest.database.schema import (
    Column,
    Schema,
    Table,
    is_history,
    mentions,
)
from peerupgrade.testing.upgradetest.result import Incompatibility, Level
from peerupgrade.testing.upgradetest.source import Source

_REMEDIES = {
    "dropped": "Keep it until no running release uses it, and drop it in a later deploy.",
    "required": "Allow NULL, or give it a default in the database (SQLAlchemy: server_default,"
    " Django: db_default).",
    "not-null": "First deploy a release that never writes NULL, and require the column afterwards.",
    "narrowed": "Keep the type in this deploy, or add a second column with the new type.",
    "emptied": "Correct the migration, so that it keeps the rows.",
    "constrained": "Make sure that the old release never violates it.",
    "differs": "Make this change in a new migration.",
}


def _finding(kind: str, subject: str, problem: str, *, is_warning: bool = False) -> Incompatibility:
    level: Level = "warning" if is_warning else "failure"
    return Incompatibility(f"{kind} {subject}", f"{subject} {problem}", _REMEDIES[kind], level)


def _unnamed(finding: Incompatibility) -> Incompatibility:
    problem = f"{finding.problem}, but the old release does not name it outside its migrations"
    remedy = "Make sure that no library, report or other program uses it."
    return Incompatibility(finding.name, problem, remedy, "warning")


def changed_definitions(
    before: Schema, after: Schema, code: Source | None = None
) -> Iterator[Incompatibility]:
    """Compare tables, columns and constraints.

    With the `code` of the old release, the loss of something that it does not name is a warning.
    """
    # Django sends its defaults with each insert, and drops those of the database as a routine.
    needs_defaults = "django_migrations" not in before.tables
    for name, old in before.tables.items():
        if name.rpartition(".")[2].startswith("peerupgrade_"):
            continue
        if (new := after.tables.get(name)) is None:
            lost = _finding("dropped", name, "is a table or view that was dropped or renamed")
            yield lost if code is None or code.names_table(name) else _unnamed(lost)
            continue
        for column in old.columns | new.columns:
            pair = old.columns.get(column), new.columns.get(column)
            for one in _of_column(f"{name}.{column}", *pair, needs_defaults=needs_defaults):
                # A required column breaks the very inserts that do not name it.
                needs_name = one.name.startswith(("dropped ", "narrowed "))
                is_unnamed = needs_name and code is not None and not code.names_column(column)
                yield _unnamed(one) if is_unnamed else one
        for constraint in _new_constraints(old, new):
            yield _finding("constrained", name, f"has a new {constraint}", is_warning=True)
    for name in sorted(after.tables.keys() - before.tables.keys()):
        for key in sorted(after.tables[name].constraints):
            if key.partition(" REFERENCES ")[2] in before.tables:
                problem = f"is new, and its {key} may refuse the old release's deletes"
                yield _finding("constrained", name, problem, is_warning=True)


def _of_column(
    name: str, old: Column | None, new: Column | None, *, needs_defaults: bool
) -> Iterator[Incompatibility]:
    if new is None:
        yield _finding("dropped", name, "was dropped or renamed")
        return
    if new.is_required and not new.has_trigger:
        if old is None:
            if not new.has_default:
                yield _finding("required", name, "is new and required, but has no default")
        elif not old.is_required:
            yield _finding("not-null", name, "no longer allows NULL")
        elif old.has_default and not new.has_default:
            problem = "is required, and has lost its default"
            yield _finding("required", name, problem, is_warning=not needs_defaults)
    if old is not None and (problem := _narrowing(old, new)):
        yield _finding("narrowed", name, problem)


def _narrowing(old: Column, new: Column) -> str:
    if old.values and new.values:
        removed = ", ".join(map(repr, sorted(old.values - new.values)))
        return removed and f"no longer allows {removed}"
    needed = f"VARCHAR({max(map(len, old.values))})" if old.values else old.type
    if old.type == new.type or holds(new.type, needed):
        return ""
    return f"has changed from {old.type} to {new.type}"


def _new_constraints(old: Table, new: Table) -> Iterator[str]:
    # A column that replaces another inherits its constraints, and enums are compared by value.
    copies = [name for name in new.columns.keys() - old.columns if new.columns[name].has_trigger]
    enums = [name for name, column in old.columns.items() if column.values]
    for constraint in sorted(new.constraints - old.constraints):
        known = copies + enums if constraint.startswith("CHECK") else copies
        if not any(mentions(constraint, name) for name in known):
            yield constraint


def missed_changes(fresh: Schema, upgraded: Schema) -> Iterator[Incompatibility]:
    """Find where an upgraded database offers the new release less than a fresh one does."""
    for change in changed_definitions(fresh, upgraded):
        if change.level == "failure":
            kind, _, subject = change.name.partition(" ")
            state = "is missing" if kind == "dropped" else "accepts fewer values"
            problem = f"{state} after the upgrade, compared with a fresh installation"
            yield _finding("differs", subject, problem)
    for change in changed_keys(fresh, upgraded):
        problem = "lacks a key or a delete rule that it has in a fresh installation"
        yield _finding("differs", change.name.partition(" ")[2], problem, is_warning=True)


def lost_rows(before: Schema, after: Schema) -> Iterator[Incompatibility]:
    """Compare the numbers of rows. Losing only some is a warning, since they may be duplicates."""
    for name, old in before.tables.items():
        left = after.tables.get(name, old).rows
        if old.rows and left is not None and left < old.rows and not is_history(name):
            problem = f"had {counted(old.rows, 'row')}, and now has {left}"
            yield _finding("emptied", name, problem, is_warning=left > 0)
