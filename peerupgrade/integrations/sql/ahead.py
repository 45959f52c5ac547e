"""Detects a database that is ahead of the cluster, because a contraction has run too early."""

from __future__ import annotations

import logging
from weakref import WeakKeyDictionary

import sqlalchemy as sa

from peerupgrade.base.reading.footprint import Name
from peerupgrade.core.messages.inputs import ContractedEarly
from peerupgrade.core.model.versions import Version
from peerupgrade.errors import ConfigError, RefusedError
from peerupgrade.integrations.sql.columns.change import changes_of
from peerupgrade.integrations.sql.history import History, Revision, State
from peerupgrade.integrations.sql.labels import CONTRACT, EXPAND
from peerupgrade.integrations.sql.ledger import Note
from peerupgrade.integrations.sql.models import allows_null, existing, mapped_columns
from peerupgrade.runtime.node import Node, internals_of

_log = logging.getLogger("peerupgrade")

# Contractions that were run too early, by the name of the database.
_EARLY: WeakKeyDictionary[Node, dict[str, str]] = WeakKeyDictionary()


def _early_contractions(history: History, state: State, acting: Version | None) -> list[Revision]:
    """Return the contractions that have run, although their version is not active yet."""
    contracted = filter(state.has_contracted, history.revisions)
    return [revision for revision in contracted if acting is not None and revision.version > acting]


def report_early(
    node: Node, name: str, history: History, state: State, acting: Version | None
) -> None:
    """Let `peerupgrade why` show a contraction that has run too early, or withdraw that report."""
    early, by_database = _early_contractions(history, state, acting), _EARLY.setdefault(node, {})
    by_database[name] = early[-1].id if early else ""
    internals_of(node).feed(ContractedEarly(max(by_database.values())))


def check_models(history: History, state: State, connection: sa.Connection) -> None:
    """Refuse a release whose models need what the contraction of a later release has taken away.

    The cluster admits such a release if the contraction has run without a raise.

    Raises:
        RefusedError: A mapped column is gone, or no longer allows the NULL that its model allows.
    """
    for revision in sorted(state.foreign):
        taken = {Name(*one.split("\n", 1)) for one in state.ledger.named(Note.TAKEN, revision)}
        taken |= {change.old_name for change in changes_of(state.ledger, revision, Note.DROPPED)}
        mapped = {one for one in mapped_columns(history.modules) if one.name.is_in(taken)}
        for column in sorted(mapped, key=str):
            if not existing(connection, [column]):
                problem = f"{column}, which revision {revision} has removed"
            elif column.is_optional and allows_null(connection, column.name) is False:
                problem = f"{column} as optional, but revision {revision} has made it NOT NULL"
            else:
                continue
            raise RefusedError(
                f"this release is too old for its database: {problem}",
                hint="deploy the later release, or first run `alembic downgrade` with its code",
            )


def check_ahead(node: Node, history: History, state: State, acting: Version | None) -> None:
    """Log that the database is ahead of the cluster, or refuse a start that could only fail.

    If somebody has run a contraction by hand in the cluster's own database, the start is not
    refused, because only the new release can work with that database.

    Raises:
        ConfigError: The database is new to the cluster, and a gate would point at a dropped column
            for the whole bake time.
    """
    settings, phases = node.settings, state.ledger.phases
    if later := sorted(name for name in state.foreign if phases.get(name) == CONTRACT):
        _log.error(
            "The database is ahead of this release: the contraction %s of a later release has run."
            " Deploy that release, or undo the revision with `alembic downgrade`.",
            later[0],
        )
    for revision in _early_contractions(history, state, acting):
        problem = (
            f"the database is ahead of cluster {settings.cluster!r}: the contraction {revision.id}"
            f" of {revision.release} has run, but the cluster acts at {acting}"
        )
        remedy = (
            "on a laptop, set standalone=True; otherwise check that the store and the database"
            " belong together, and start this release everywhere with bake_s=0"
        )
        is_new = phases.get(revision.id) == CONTRACT and settings.cluster not in state.clusters
        has_gate = any(
            other.phase == EXPAND and not other.contracts for other in history.of(revision.version)
        )
        if is_new and has_gate and settings.bake_s and not settings.observer:
            raise ConfigError(problem, hint=remedy)
        _log.warning("%s: %s. What to do: %s.", settings.name, problem, remedy)
