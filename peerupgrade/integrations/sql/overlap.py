"""Refuses the revisions that are safe only while no release is running.

Theory of operation: a revision that is no contraction runs at once, beside the previous release. If
it removes a table or a column, that release fails, and the values are gone before a rollback could
need them. If it fills a new column from others, later writes are missed; see `fills`. Both are
refused in a database that a member may be using. What the same command creates is not in use.

The source of the revisions is checked first, so that the refusal comes before any of them has run.
It does not show what imported code or an SQL file does. So on PostgreSQL, where a revision can be
rolled back, its statements and their effect on the catalog are checked again before the commit.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache, cached_property, partial, wraps
from typing import TYPE_CHECKING, Any

import sqlalchemy as sa

from peerupgrade.base.reading.footprint import Footprint, Name, sql_footprint
from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql import copies, fills
from peerupgrade.integrations.sql.columns import work
from peerupgrade.integrations.sql.columns.waivers import Waivers
from peerupgrade.integrations.sql.labels import CONTRACT, footprint_of, is_labelled, label
from peerupgrade.integrations.sql.ledger import Ledger
from peerupgrade.integrations.sql.removal_forms import safe_form
from peerupgrade.integrations.sql.table_locks import limited
from peerupgrade.integrations.sql.tables import Tables
from peerupgrade.integrations.sql.transactions import is_autocommit
from peerupgrade.integrations.sql.users import Users

if TYPE_CHECKING:
    from alembic.runtime.migration import RevisionStep
    from alembic.script import Script

_STATEMENTS_MAX = 1000  # a revision may send another statement for each row


def guard(connection: sa.Connection, steps: Sequence[RevisionStep], users: Users) -> None:
    """Refuse the steps of an upgrade that would harm a running release, and limit their waits."""
    overlap = Overlap(connection, [step.revision for step in steps], users)
    overlap.check()

    def run(script: Script, upgrade: Callable[..., None], /, **options: Any) -> None:
        def attempt() -> None:
            with overlap.watching(script):
                upgrade(**options)

        if footprint_of(script).uses_helpers:  # the whole revision has a shorter limit
            attempt()
        else:
            limited(connection, attempt)

    for step in steps:  # Alembic logs the name of the function
        step.migration_fn = wraps(step.migration_fn)(partial(run, step.revision, step.migration_fn))


class Overlap:
    """Checks the pending revisions of one deploy to an existing database, oldest first."""

    def __init__(self, connection: sa.Connection, pending: Sequence[Script], users: Users) -> None:
        self._connection, self._users = connection, users
        self._footprint: Callable[[Script], Footprint] = cache(footprint_of)
        self._pending = pending
        self._at_once = [one for one in pending if _phase(one) != CONTRACT]

    @cached_property
    def _words(self) -> set[str]:
        return {word for one in self._at_once for word in self._footprint(one).words}

    @cached_property
    def _before(self) -> Tables:
        """The tables that the previous release knows."""
        return Tables.read(self._connection, self._words)

    def check(self) -> None:
        """Raise `ConfigError` if the source of a revision shows harm to a running release."""
        self._check_removals()
        self._check_fills()

    def _check_removals(self) -> None:
        """Raise `ConfigError` if the source of a revision shows a removal that must wait."""
        for number, script in enumerate(self._at_once):
            own = self._footprint(script)
            later = {name for one in self._at_once[number:] for name in self._footprint(one).added}
            removed = copies.given_up(own) | own.lost
            if own.has_branches and self._can_watch(own):  # only running it shows what it removes
                seen = own.lost | _dropped_columns(own)
                removed -= {name for name in seen if name.table not in self._before.views}
            names = {
                name
                for name in removed
                if name in self._before and not (name.table in self._before.views and name in later)
            }
            if names or (own.drops_unknown and not self._can_watch(own)):
                self._refuse_removal(script, own, names)

    def _check_fills(self) -> None:
        """Raise `ConfigError` if the source of a revision shows a fill that would miss writes."""
        added = {name for one in self._at_once for name in self._footprint(one).added}
        new = {name for name in added if name.column and Name(name.table) in self._before}
        for script in self._at_once:
            self._refuse_fills(script, self._footprint(script), new)

    def _can_watch(self, revision: Footprint) -> bool:
        is_postgresql = self._connection.dialect.name == "postgresql"
        return is_postgresql and not is_autocommit(self._connection) and not revision.commits

    @contextmanager
    def watching(self, script: Script) -> Iterator[None]:
        """Check what a revision really does, if the caller can still roll it back."""
        connection, own = self._connection, self._footprint(script)
        if not self._can_watch(own):
            yield
            return
        before, sent = self._before, dict[str, None]()
        earlier = Tables.read(connection, self._words, before)

        def note(_connection: object, _cursor: object, statement: str, *_: Any) -> None:
            if len(sent) < _STATEMENTS_MAX:
                sent[statement] = None

        sa.event.listen(connection, "before_cursor_execute", note)
        try:
            yield
        finally:
            sa.event.remove(connection, "before_cursor_execute", note)
        after = Tables.read(connection, self._words, before)
        done = sql_footprint(sent)
        # The catalog does not show a column whose name was used again, but the statements do.
        dropped = {one for one in _dropped_columns(done) if one in earlier}
        if names := {one for one in earlier.beyond(after) | dropped if one in before}:
            self._refuse_removal(script, done, names)
        if added := {name for name in after.beyond(before) if name.column}:
            self._recheck_fills(script, done, added)

    def _recheck_fills(self, script: Script, done: Footprint, added: set[Name]) -> None:
        """Refuse a fill that `check` could not see, now that the catalog shows what is `added`."""
        own = self._footprint(script)
        # A trigger of `replace_column` passes later writes on to the column that it has added.
        changes = work.in_progress(Ledger.read(self._connection))
        new = added - {change.new_name for _, change in changes}
        # Only the source shows from where Python code takes the values that it writes.
        self._refuse_fills(script, own, new)
        self._refuse_fills(script, done, {name for name in new if name.column not in own.assigned})

    def _refuse_removal(self, script: Script, done: Footprint, names: set[Name]) -> None:
        """Refuse the removal of `names`, which are empty if the source does not show them."""
        is_waived = getattr(script.module, "phase", "") is None
        if is_waived or not (reason := self._users.reason):
            return
        deploy = [done if one is script else self._footprint(one) for one in self._at_once]
        form = safe_form(names, done, deploy, self._before, _release(script))
        what = ", ".join(map(str, sorted(names))) or "something whose name it computes"
        unused = "" if _phase(script) else " If no running release uses it, write `phase = None`."
        raise ConfigError(
            f"revision {script.revision} removes {what} at once, but {reason}",
            hint=f"{form}{unused} To remove it now anyway, run `alembic -x now=true upgrade head`",
        )

    def _refuse_fills(self, script: Script, done: Footprint, new: set[Name]) -> None:
        deploy = [self._footprint(one) for one in self._at_once]
        gone = {name for one in deploy for name in one.lost | one.renamed}
        found = [
            fill
            for name in sorted(new - gone)
            if name not in self._before and (fill := fills.fill_of(done, name, self._before))
            if not any(name in one.renamed_to or copies.syncs(one, name) for one in deploy)
            if not self._is_waived(fill)
        ]
        if found and (reason := self._users.reason_for(is_labelled=bool(_phase(script)))):
            types = {name: type_ for one in deploy for name, type_ in one.types.items()}
            type_ = types.get(found[0].column, "")
            raise fills.refusal(script.revision, _release(script), found, type_, reason)

    def _is_waived(self, fill: fills.Fill) -> bool:
        names = (fill.column, *fill.sources)
        return any(Waivers.of(one).may_lose(name) for one in self._pending for name in names)


def _dropped_columns(revision: Footprint) -> set[Name]:
    return {name for name in copies.given_up(revision) if name.column}


def _phase(script: Script) -> str:
    """Return a revision's phase. Without a label, its variables may mean something else."""
    return label(script)[1] if is_labelled(script) else ""


def _release(script: Script) -> str:
    return label(script)[0] if is_labelled(script) else ""
