"""Finds the unique keys and delete rules that a migration takes from the old release.

Most applications never rely on either, so a finding is a warning unless the old release's code has
a statement that would now fail.
"""

from __future__ import annotations

from collections.abc import Iterator

from peerupgrade.testing.upgradetest.database.schema import Schema, Table, is_history
from peerupgrade.testing.upgradetest.result import Incompatibility
from peerupgrade.testing.upgradetest.source import Source

_REFUSING = {"NO ACTION", "RESTRICT"}


def changed_keys(
    before: Schema, after: Schema, code: Source | None = None
) -> Iterator[Incompatibility]:
    """Compare the keys of the tables that both schemas have. `code` is the old release's."""
    for name, old in before.tables.items():
        new = after.tables.get(name)
        if new is not None and new.rows is not None and not is_history(name):
            yield from _lost_unique_keys(name, old, new, code)
            yield from _changed_delete_rules(name, old, new, code)


def _lost_unique_keys(
    name: str, old: Table, new: Table, code: Source | None
) -> Iterator[Incompatibility]:
    dropped = old.columns.keys() - new.columns
    for key in sorted(old.unique_keys - new.unique_keys):
        similar = sorted(one for one in new.unique_keys if one.parts == key.parts)
        covering = [one for one in similar if one.condition in ("", key.condition)]
        if dropped.intersection(key.parts) or any(not one.is_deferrable for one in covering):
            continue
        change = "was dropped, or has other columns now"
        if covering:
            change = "has become deferrable"
        elif similar:
            change = f"now applies only where {similar[0].condition}"
        is_needed = code is not None and code.upserts_on(name, key.parts)
        yield Incompatibility(
            f"not-unique {name}.{','.join(key.parts)}",
            f"the unique key of {name} on ({', '.join(key.parts)}) {change}",
            "An upsert such as ON CONFLICT needs this very key, and a lookup may expect a single"
            " row. Keep the key until no running release relies on it.",
            "failure" if is_needed else "warning",
        )


def _changed_delete_rules(
    name: str, old: Table, new: Table, code: Source | None
) -> Iterator[Incompatibility]:
    for key, rule in sorted(old.delete_rules.items()):
        now = new.delete_rules.get(key)
        # Removing a key that only refuses deletes is the usual first step of removing a relation.
        is_harmless = now == rule or {rule, now or rule} <= _REFUSING
        if is_harmless or not new.columns.keys() >= set(key.columns):
            continue
        subject = f"{name}.{','.join(key.columns)}"
        change = f"now has ON DELETE {now}" if now else "was dropped"
        is_needed = now in _REFUSING and code is not None and code.deletes_only(key.parent, name)
        yield Incompatibility(
            f"on-delete {subject}",
            f"the foreign key {subject} had ON DELETE {rule}, and {change}",
            f"The old release's deletes in {key.parent} may now fail, or have another effect on"
            f" {name}. Keep the rule until no running release relies on it.",
            "failure" if is_needed else "warning",
        )
