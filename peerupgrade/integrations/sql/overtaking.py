"""Decides whether a revision may run before an earlier contraction that is still due.

A postponed contraction counts as applied in `alembic_version`, so any revision can follow it. Later
revisions "overtake" it, which means that they run before it does. A revision is refused instead if
it changes the same table or column, or needs the values that a backfill has yet to provide.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from alembic.util import CommandError, to_tuple

from peerupgrade.base.reading.footprint import Footprint, Name
from peerupgrade.integrations.sql import backfill_record, copies
from peerupgrade.integrations.sql.columns.change import changes_of
from peerupgrade.integrations.sql.columns.waivers import Waivers, waiver
from peerupgrade.integrations.sql.labels import CONTRACT, EXPAND, footprint_of, label
from peerupgrade.integrations.sql.ledger import Ledger

if TYPE_CHECKING:
    from alembic.script import Script, ScriptDirectory


def due_footprint(script: Script, known: Ledger) -> Footprint:
    """Return what is left to do of a revision that is a contraction, or has changed columns."""
    if label(script)[1] == CONTRACT:
        return footprint_of(script)
    left = Footprint()
    for change in changes_of(known, script.revision):
        left.removed.add(change.old_name)
        if not change.is_filled:
            left.added |= {Name.of(index.name) for index in change.new_indexes}
        if change.new:
            left.altered.add(change.new_name)
        left.words |= {change.table.lower(), change.old.lower(), change.new.lower()}
    return left


def dependency(script: Script, own: Footprint, earlier: Script, known: Ledger) -> str:
    """Say why a revision cannot overtake a due contraction; "" if it can."""
    if label(earlier)[1] == CONTRACT and earlier.revision in to_tuple(script.dependencies, ()):
        return "it names that revision in depends_on"
    left = due_footprint(earlier, known)
    # The triggers of a replaced column need its type, its default and NOT NULL as they are.
    clash = own.clash_with(left) or min(own.altered & left.altered, default=None)
    return "" if clash is None else f"both concern {clash}"


def check(
    scripts: ScriptDirectory, script: Script, known: Ledger, pending: Sequence[Script] = ()
) -> list[Script]:
    """Return the due contractions that a revision overtakes, or raise `CommandError`.

    `pending` are the revisions that the database will get first.
    """
    own = footprint_of(script)
    ancestors = list(scripts.iterate_revisions(script.revision, "base", inclusive=True))
    due = [
        one
        for one in ancestors
        if known.is_due(one.revision) or (one in pending and label(one)[1] == CONTRACT)
    ]
    for earlier in due:
        # The postponed contraction could remove or undo what this revision changes.
        reason = dependency(script, own, earlier, known)  # mutant: reused name
        release, way_out = label(earlier)[0], ""
        expansions = [one for one in ancestors if label(one) == (release, EXPAND)]
        is_open = backfill_record.unfinished(known, release) or {*expansions} & {*pending}
        is_later = label(earlier)[1] == CONTRACT and label(script)[0] != release
        if not reason and is_open and is_later and (name := _unfilled(script, own, expansions)):
            reason = f"it uses {name}, which a backfill of {release} may have yet to fill"
            way_out = f" If it has no backfill, write {waiver('lossy', name)} in {script.revision}."
        if reason:
            raise CommandError(
                f"Revision {script.revision} cannot run before the cluster has finished"
                f" revision {earlier.revision}, because {reason}. {remedy(earlier)}{way_out}"
            )
    return due


def _unfilled(script: Script, own: Footprint, expansions: Sequence[Script]) -> Name | None:
    """Return something whose values a revision needs, and that the expansions leave empty."""
    footprints = [footprint_of(one) for one in expansions]
    for name in sorted({name for done in footprints for name in done.added}):
        is_changed = name in own.altered | own.removed or copies.writes_to(own, name)
        is_changed |= own.uses_helpers and own.mentions(name)
        is_used = copies.copies(own, name) or (name.column and is_changed)
        is_filled = any(copies.writes_to(done, name) for done in footprints)
        if is_used and not is_filled and not Waivers.of(script).may_lose(name):
            return name
    return None


def remedy(due: Script) -> str:
    """Return the sentences that say how to get past a due contraction."""
    return (
        f"First deploy the release that added {due.revision}, without the later revision, and let"
        " the cluster finish it. Even a database that is catching up cannot skip that release."
    )
