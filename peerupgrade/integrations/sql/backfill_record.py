"""What a database records about backfills, and what may be concluded from a gap in that record.

Theory of operation: a backfill computes new columns from old ones. It must run exactly once. If it
runs again after a program has begun to write the new columns, it overwrites newer values. If it
never runs, the contraction drops the only copy of the values. So once its version is active, a
backfill runs only if the database proves that it has never run.

A missing note is no such proof: the function may have been renamed, and masters with an older
peerupgrade record their backfills only in the store. But every master leaves its epoch in the
fence. So the expansion and each batch save the epochs that the fence has at that moment. As long as
the fence shows no other epoch, no master has worked here unrecorded, and the record has no "gap".
If there is a gap, a node writes a question into the database, and an operator answers it.
"""

from __future__ import annotations

from collections.abc import Collection

from peerupgrade.core.raising.contractions import Wait
from peerupgrade.integrations.sql import ledger
from peerupgrade.integrations.sql.ledger import COMPLETE, NOTES, Executor, Filling, Ledger, Note
from peerupgrade.integrations.sql.queries import literal

# The values of a question: it is unanswered, the backfill is to run, or it counts as done.
UNKNOWN, RUN, DONE = "unknown", "run", "done"


def note_first_expansion(
    executor: Executor, release: str, masters: Collection[str], *, is_new: bool
) -> None:
    """Begin the record of a release. A follow-up revision must not begin it again."""
    ledger.write(executor, Note.RELEASE, release, Filling.NEEDLESS if is_new else Filling.OPEN)
    note_masters(executor, release, masters)


def note_masters(
    executor: Executor, release: str, masters: Collection[str], backfill: str = ""
) -> None:
    """Note the masters whose work is fully recorded, for one backfill or for the whole release."""
    ledger.write(executor, Note.MASTERS, release, "\n".join(sorted(masters)), backfill)


def note_downgrade(executor: Executor, known: Ledger, release: str, *, is_partial: bool) -> None:
    """Forget the backfills of a release. If some expansions stay, their columns may be filled."""
    ledger.erase(executor, release, Note.BACKFILL)
    if not is_partial:
        ledger.erase(executor, release, Note.RELEASE, Note.MASTERS, Note.QUESTION)
        return
    for name in {*known.named(Note.BACKFILL, release), *known.named(Note.QUESTION, release)}:
        ledger.write(executor, Note.QUESTION, release, UNKNOWN, name)


def has_gap(known: Ledger, release: str, name: str, masters: set[str]) -> bool:
    """Return True if a master may have run the backfill without recording it."""
    noted = known.named(Note.MASTERS, release)
    return not masters.issubset(noted.get(name, noted.get("", "")).splitlines())


def is_complete(known: Ledger, release: str, name: str) -> bool:
    """Return True if a backfill has recorded its end, or an operator has declared it done."""
    is_recorded = known.get(Note.BACKFILL, release, name) == COMPLETE
    return is_recorded or known.get(Note.QUESTION, release, name) == DONE


def question(release: str, name: str) -> str:
    """Return the text that asks an operator whether a backfill has run."""
    return (
        f"it is unknown whether the backfill {name} has run in this database. If its rows are"
        f" filled, run `{_update(Note.QUESTION, release, name, DONE)}`. With '{RUN}' as the value,"
        " it runs, and may overwrite newer values"
    )


def unfinished(known: Ledger, release: str) -> Wait | None:
    """Return why the backfills of a release keep its contractions from running."""
    for name, answer in known.named(Note.QUESTION, release).items():
        if answer != RUN and not is_complete(known, release, name):
            return Wait(question(release, name), needs_operator=True)
    reason = (
        f"the backfills of {release} are not complete in this database. Run a release that still"
        " has this change and its backfills"
    )
    for kind, value in ((Note.BACKFILL, COMPLETE), (Note.QUESTION, DONE)):
        for name in known.named(kind, release):
            if not is_complete(known, release, name):
                reason += f". If {name} is obsolete, run `{_update(kind, release, name, value)}`"
                return Wait(reason, needs_operator=True)
    is_open = known.get(Note.RELEASE, release) == Filling.OPEN
    return Wait(reason, needs_operator=True) if is_open else None


def _update(kind: Note, release: str, name: str, value: str) -> str:
    row = f"kind = '{kind}' AND subject = {literal(release)} AND name = {literal(name)}"
    return f"UPDATE {NOTES.name} SET value = '{value}' WHERE {row}"  # noqa: S608 - only shown
