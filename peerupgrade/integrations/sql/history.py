"""A project's labelled revisions, with their versions, and which of them a database has applied."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import timedelta
from inspect import signature
from typing import Any

import sqlalchemy as sa
from alembic.operations import Operations
from alembic.runtime.migration import MigrationContext, MigrationStep, RevisionStep
from alembic.script import Script, ScriptDirectory
from alembic.util import CommandError

from peerupgrade.adapters.threads import unpatched
from peerupgrade.base.reading.footprint import Footprint
from peerupgrade.core.model.schemes import Scheme
from peerupgrade.core.model.versions import Version
from peerupgrade.errors import ConfigError, RefusedError, VersionError
from peerupgrade.integrations.sql import overtaking
from peerupgrade.integrations.sql.fence import Fence
from peerupgrade.integrations.sql.labels import CONTRACT, EXPAND, footprint_of, label
from peerupgrade.integrations.sql.ledger import DUE, Ledger, clusters, masters
from peerupgrade.integrations.sql.overlap import Overlap
from peerupgrade.integrations.sql.steps import Steps, check_copies
from peerupgrade.integrations.sql.users import Users
from peerupgrade.runtime.node import Node

# The lock for `alembic.op`, by process id. A forked child needs its own, because it may have
# inherited the parent's lock in the locked state.
_OPERATIONS: dict[int, Any] = {}


@dataclass(frozen=True, slots=True)
class Revision:
    """A labelled revision. If its change was retired, its version is "0"."""

    id: str
    script: Script
    release: str
    phase: str
    version: Version
    is_retired: bool
    delay_ms: int
    footprint: Footprint

    @property
    def contracts(self) -> bool:
        """True if the revision, or a part of it, waits until older releases are gone."""
        return self.phase == CONTRACT or self.footprint.uses_helpers


@dataclass(frozen=True, slots=True)
class State:
    """What a database says about itself at one moment.

    Attributes:
        applied: The project's revisions that count as applied.
        foreign: The applied revisions of a later release, or of another branch.
        clusters: The clusters that have a fence in the database.
        masters: The last masters that have worked on the database.
    """

    ledger: Ledger
    applied: set[str]
    foreign: set[str]
    clusters: set[str]
    masters: set[str]

    def lacks(self, revision: Revision) -> bool:
        """Return True if Alembic manages the database, and could apply the revision now."""
        return bool(self.applied) and not self.foreign and revision.id not in self.applied

    def owes(self, revision: Revision) -> bool:
        """Return True if the revision has yet to remove something."""
        return self.ledger.is_due(revision.id) or (revision.contracts and self.lacks(revision))

    def has_contracted(self, revision: Revision) -> bool:
        """Return True if the revision has really removed something."""
        is_open = self.ledger.phases.get(revision.id) in (DUE, EXPAND)
        return revision.contracts and revision.id in self.applied and not is_open


class _AlreadyAppliedError(Exception):
    """Another node has applied a revision while this one waited for the fence."""


class History:
    """The revisions in Alembic's `directory`; the other arguments are those of `Schema`.

    Attributes:
        revisions: The labelled revisions, oldest first.
        modules: The names of the modules of all revisions.
    """

    def __init__(
        self, directory: str, scheme: Scheme, options: Mapping[str, Any], name: str
    ) -> None:
        self._scripts, self._options, self._name = ScriptDirectory(directory), options, name
        self._all = {script.revision: script for script in self._scripts.walk_revisions()}
        self.modules = {script.module.__name__ for script in self._all.values()}
        self.revisions: list[Revision] = []
        for script in reversed(self._all.values()):
            if label(script)[1]:
                self.revisions.append(self._revision(script, scheme))

    def _revision(self, script: Script, scheme: Scheme) -> Revision:
        release, phase = label(script)
        try:
            version, is_retired = scheme.parse(release), False
        except VersionError as error:
            if not self._may_be_retired(script, scheme):
                message = f"revision {script.revision}: {error.message}"
                raise VersionError(message, hint=error.hint) from None
            version, is_retired = scheme.parse("0"), True
        delay = getattr(script.module, "contract_after", timedelta())
        if not isinstance(delay, timedelta):
            raise ConfigError(
                f"revision {script.revision} has contract_after = {delay!r}",
                hint="write it as timedelta(days=2)",
            )
        delay_ms, footprint = round(delay.total_seconds() * 1000), footprint_of(script)
        return Revision(
            script.revision, script, release, phase, version, is_retired, delay_ms, footprint
        )

    def _may_be_retired(self, script: Script, scheme: Scheme) -> bool:
        """Return True if a release that the scheme does not know can be a retired change.

        Otherwise its name is misspelt. A retired change must be covered by the count in
        "N-dropped", and its revision must not come after that of a change which is still listed.
        """
        retired = {revision.release for revision in self.revisions if revision.is_retired}
        if label(script)[0] in retired:
            return True
        listed = {revision.id for revision in self.revisions if not revision.is_retired}
        return len(retired) < scheme.dropped and listed.isdisjoint(self.ancestry([script.revision]))

    def may_be_forgotten(self, revision: Revision) -> bool:
        """Return True if a change looks retired, but may just have been left out of `changes`.

        The count in "1-dropped" is no proof, because it may stand for a change without a revision.
        A change is known to be old only if the revision of a listed change comes after it.
        """
        listed = (one.id for one in self.revisions if not one.is_retired)
        return revision.is_retired and revision.id not in self.ancestry(listed)

    def delay_ms(self, revision: Revision) -> int:
        """Return the `contract_after` of a revision, or of the other phase of its change."""
        change = (one for one in self.revisions if one.release == revision.release)
        return max(one.delay_ms for one in change if one is revision or one.phase != revision.phase)

    def of(self, version: Version) -> list[Revision]:
        """Return the revisions of one version."""
        return [revision for revision in self.revisions if revision.version == version]

    def ancestry(self, revisions: Iterable[str]) -> list[str]:
        """Return revisions with all their ancestors, oldest first."""
        found: dict[str, None] = {}
        for revision in revisions:
            scripts = self._scripts.iterate_revisions(revision, "base", inclusive=True)
            found |= dict.fromkeys(reversed([script.revision for script in scripts]))
        return list(found)

    def context(self, connection: sa.Connection, **options: Any) -> MigrationContext:
        """Return Alembic's context for a connection. It gives each revision a transaction."""
        own = {"script": self._scripts, "transaction_per_migration": True}
        return MigrationContext.configure(connection, opts={**self._options, **own, **options})

    def arguments(self, script: Script) -> dict[str, str]:
        """Return the arguments that a revision's `upgrade` wants."""
        is_multidb = "engine_name" in signature(script.module.upgrade).parameters
        return {"engine_name": self._name} if is_multidb else {}

    def state(self, connection: sa.Connection) -> State:
        """Read the state of a database."""
        # The version table is read directly, because a `MigrationContext` would log two lines each
        # time.
        table = self._options.get("version_table", "alembic_version")
        schema, heads = self._options.get("version_table_schema"), list[str]()
        if sa.inspect(connection).has_table(table, schema):
            versions = sa.table(table, sa.column("version_num"), schema=schema)
            heads += connection.scalars(sa.select(versions))
        known = Ledger.read(connection)
        foreign, own = known.trace(heads, set(self._all))
        # An older peerupgrade has not recorded the parents of foreign revisions. So each revision
        # with a recorded phase counts as applied, too.
        if foreign:
            own |= known.phases.keys() & self._all.keys()
        return State(
            known, set(self.ancestry(own)), foreign, clusters(connection), masters(connection)
        )

    def check_pending(self, connection: sa.Connection, state: State, node: Node) -> None:
        """Raise `RefusedError` if `alembic upgrade` would refuse the revisions of this release.

        Such a release would lack its new columns, or write to columns that are dropped or
        overwritten later.
        """
        if not state.applied or state.foreign:
            return
        pending = [one for one in reversed(self._all.values()) if one.revision not in state.applied]
        users = Users(connection, node)
        try:
            for number, script in enumerate(pending):
                if label(script)[1] != CONTRACT:
                    overtaking.check(self._scripts, script, state.ledger, pending[:number])
            check_copies(self._scripts, pending, state.ledger, users)
            Overlap(connection, pending, users).check()
        except (CommandError, ConfigError) as error:
            raise RefusedError(
                f"this release does not serve, because its revisions are refused: {error}"
            ) from None

    def apply(
        self, connection: sa.Connection, revision: str, fence: Fence, node: Node | None = None
    ) -> None:
        """Do what `alembic upgrade REVISION` does in an existing database, but behind the fence."""
        while revision not in self.state(connection).applied:
            connection.rollback()  # Alembic begins a transaction for each revision
            with suppress(_AlreadyAppliedError):
                self._upgrade(connection, revision, fence, node)
                break
        connection.rollback()

    def _upgrade(
        self, connection: sa.Connection, revision: str, fence: Fence, node: Node | None
    ) -> None:
        # A node applies a contraction only once the previous release is gone. The hook before a
        # raise, which has an epoch, runs while all members still use the old columns.
        is_late = label(self._all[revision])[1] == CONTRACT
        running = None if fence.epoch is None else f"the cluster {fence.cluster!r} is running"
        users = Users(connection, node, known="" if is_late or fence.cluster is None else running)

        def begin(step: str) -> None:
            fence.enter(connection)
            if step in self.state(connection).applied:
                raise _AlreadyAppliedError

        def enter(**_: object) -> None:
            fence.enter(connection)

        def pending(heads: tuple[str, ...], context: MigrationContext) -> list[RevisionStep]:
            applied, known = set(self.ancestry(heads)), self._scripts.revision_map
            missing = (name for name in self.ancestry([revision]) if name not in applied)
            steps = [MigrationStep.upgrade_from_script(known, self._all[name]) for name in missing]
            Steps(context, self._scripts, users).upgrading(steps, begin, waits=not is_late)
            return steps

        # The fence is entered again at the end of each revision, because an `autocommit_block` may
        # have ended the first transaction.
        context = self.context(connection, fn=pending, on_version_apply=(enter,))
        with operations(context):
            context.run_migrations(**self.arguments(self._all[revision]))


@contextmanager
def operations(context: MigrationContext) -> Iterator[None]:
    """Point `alembic.op`, which is global, at a context, for one thread at a time."""
    with (
        _OPERATIONS.setdefault(os.getpid(), unpatched("_thread", "allocate_lock")()),
        Operations.context(context),
    ):
        yield
