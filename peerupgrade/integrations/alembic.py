"""Changes an SQL schema during an upgrade with Alembic, by the expand and contract pattern.

    schema = Schema(node, "postgresql+psycopg://...", "migrations")

Theory of operation: a revision that belongs to an upgrade names its version and its phase:

    release = "2.0"
    phase = "expand"  # adds what 2.0 needs; programs with 1.0 do not notice it
    phase = "contract"  # removes what only 1.0 needed

Expansions, and the backfills that fill the new columns, run before the acting version rises, while
all programs still use the old columns. Contractions are the last migrations: they run after every
member has confirmed the new version, when nothing uses the old columns any longer. Only then does
the data version rise, which promises that no older data is left.

The master's epoch, a number that grows with each new master, serves as a fencing token. Each
transaction begins by writing it to a row of `peerupgrade_fence`. The row refuses a lower epoch, and
its lock makes two masters wait for each other. So a master that was replaced can no longer change
anything.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial, wraps
from inspect import signature
from pathlib import Path
from typing import Any, TypeAlias
from weakref import WeakKeyDictionary

import sqlalchemy as sa
from alembic.operations import Operations
from alembic.runtime.migration import MigrationContext, MigrationStep, RevisionStep
from alembic.script import Script, ScriptDirectory
from alembic.script.revision import RevisionError
from sqlalchemy import Connection, Engine
from sqlalchemy.exc import SQLAlchemyError

from peerupgrade.core.data.pace import Pace
from peerupgrade.core.messages.inputs import ContractedEarly
from peerupgrade.core.model.rules import Rule
from peerupgrade.data.latency import LatencyMeter
from peerupgrade.errors import ConfigError, RefusedError
from peerupgrade.integrations.alembic_commands import (
    CONTRACT,
    DUE,
    EXPAND,
    FENCE_TABLE,
    label,
    phases,
    recorded,
)
from peerupgrade.runtime.node import Node
from peerupgrade.runtime.program.hook_callbacks import StepContext

# Gets a connection, the last key of the previous batch (None at first) and the number of rows;
# returns the last key of this batch, or None if nothing was left.
Backfill: TypeAlias = Callable[[Connection, Any, int], Any]

_FENCE = sa.Table(
    FENCE_TABLE,
    sa.MetaData(),
    sa.Column("cluster", sa.String(128), primary_key=True),
    sa.Column("epoch", sa.BigInteger, nullable=False),
)
# A change of a table that waits for a lock makes all later statements wait, and so does a paused
# master within a transaction. The migration fails instead, and is repeated.
_LIMITS = {
    "postgresql": (
        "SET LOCAL lock_timeout = '1s'",
        "SET LOCAL idle_in_transaction_session_timeout = '5s'",
    )
}
# Contractions that were run too early, by the name of the database.
_EARLY: WeakKeyDictionary[Node, dict[str, str]] = WeakKeyDictionary()


class Schema:
    """Runs a database's Alembic revisions at the right moments of the cluster's upgrade.

    Each such revision names its release and its phase. The phase is `expand`, for additions that
    run before the acting version rises, or `contract`, for removals that run once no node uses the
    old schema. Create the `Schema` before the node starts. `alembic upgrade head` prepares a new
    database, but in an existing database it leaves the removals to the cluster.

    Args:
        node: A node that has not started.
        url: The database's URL for SQLAlchemy, with a driver that is not asynchronous.
        directory: Alembic's directory, which contains `versions`. Its `env.py` is not used.
        configure: Options for Alembic's `MigrationContext`, such as `version_table_schema`.
        name: The name of the database, if the node has several. It is passed as `engine_name` to
            revisions that take this argument, such as those made from Alembic's template `multidb`.

    Attributes:
        latency: How long the application's own SQL statements take, as measured by `observe`.

    Raises:
        ConfigError: A revision has a wrong label, an `expand` revision depends on a `contract`
            revision, or the driver is asynchronous.
    """

    def __init__(
        self,
        node: Node,
        url: str,
        directory: str | Path,
        *,
        configure: Mapping[str, Any] | None = None,
        name: str = "",
    ) -> None:
        self.latency = LatencyMeter()
        self._node = node
        self._engine = sa.create_engine(url, pool_size=1)
        if self._engine.dialect.is_async:
            driver = self._engine.url.drivername
            raise ConfigError(
                f"the schema needs a driver that is not asynchronous, unlike {driver}",
                hint="give it a URL such as postgresql+psycopg://...",
            )
        self._scripts = ScriptDirectory(str(directory))
        self._options = dict(configure or {})
        self._name = name
        for (release, phase), revisions in self._labelled().items():
            stored_name = f"{phase}-{name}" if name else phase
            if phase == EXPAND:
                register = node.before(release, name=stored_name)
            else:
                register = node.migration(release, name=stored_name, last=True)
            register(partial(self._run, revisions))
        self._checking: asyncio.Task[None] | None = None
        node.on_acting(self._check_contractions)

    def _labelled(self) -> dict[tuple[str, str], list[str]]:
        """Return the ids of the Alembic revisions, oldest first, grouped by release and phase.

        The phase is `expand` for a revision that adds to the schema, and `contract` for one that
        removes from it.
        """
        revisions: dict[tuple[str, str], list[str]] = {}
        for script in reversed(list(self._scripts.walk_revisions())):
            release, phase = label(script)
            if phase == EXPAND:
                self._check_expansion(script)
            if phase:
                revisions.setdefault((release, phase), []).append(script.revision)
        return revisions

    def _check_expansion(self, script: Script) -> None:
        for earlier in self._with_ancestors(script.revision):
            if label(earlier)[1] == CONTRACT:
                raise ConfigError(
                    f"revision {script.revision} expands the schema, but follows"
                    f" {earlier.revision}, which contracts it",
                    hint="set its down_revision to the previous expansion",
                )

    def _with_ancestors(self, revisions: str | tuple[str, ...]) -> Iterator[Script]:
        return self._scripts.iterate_revisions(revisions, "base", inclusive=True)

    def _check_contractions(self, acting: str, _previous: str | None) -> None:
        """Start a background check for old columns that were removed too early.

        That happens if an operator runs an Alembic revision by hand before the acting version has
        reached the revision's release. The result is reported to the node.
        """
        self._checking = asyncio.create_task(self._report_early(acting))  # the node does not wait

    async def _report_early(self, acting: str) -> None:
        with suppress(SQLAlchemyError, RevisionError):  # a later release has expanded the database
            early = await asyncio.to_thread(self._early, acting)
            by_database = _EARLY.setdefault(self._node, {})
            by_database[self._name] = early
            self._node.operations.driver.feed(ContractedEarly(max(by_database.values())))

    def _early(self, acting: str) -> str:
        parse = self._node.scheme.parse
        # A migration may use the other engine at the same time.
        with sa.create_engine(self._engine.url, poolclass=sa.NullPool).connect() as connection:
            heads = MigrationContext.configure(connection, opts=self._options).get_current_heads()
            known = phases(connection)
        for script in self._with_ancestors(heads) if heads else ():
            release, phase = label(script)
            is_due = known.get(script.revision) == DUE
            if phase == CONTRACT and not is_due and parse(release) > parse(acting):
                return script.revision
        return ""

    # --- expand and contract ----------------------------------------------------------------------

    async def _run(self, revisions: list[str], context: StepContext) -> None:
        async with self._database():
            for number, revision in enumerate(revisions, 1):
                await asyncio.to_thread(self._apply, revision, context.epoch)
                await context.save(revision, done=number, total=len(revisions))

    def _apply(self, revision: str, epoch: int) -> None:
        """Apply an Alembic revision and its missing ancestors, each in a transaction of its own.

        `epoch` is this master's number, which grows with each new master. Each transaction fails if
        a master with a higher number has already written to the database.
        """
        with self._engine.connect() as connection:
            enter = partial(self._enter, connection, epoch)

            due = {name for name, phase in phases(connection).items() if phase == DUE}
            connection.rollback()  # Alembic begins a transaction for each revision

            def pending(heads: tuple[str, ...], _: MigrationContext) -> Iterable[RevisionStep]:
                applied = (
                    {ancestor.revision for ancestor in self._with_ancestors(heads)}
                    if heads
                    else set()
                )
                known = self._scripts.revision_map
                for script in reversed(list(self._with_ancestors(revision))):
                    if script.revision in due:  # a command has only marked it as applied
                        step = MigrationStep.upgrade_from_script(known, script)
                        step.is_upgrade = False
                        step.migration_fn = _after(enter, lambda **_: None)
                        yield step
                    if script.revision not in applied - due:
                        step = MigrationStep.upgrade_from_script(known, script)
                        step.migration_fn = _after(enter, recorded(script, step.migration_fn))
                        yield step

            options = {
                **self._options,
                "script": self._scripts,
                "fn": pending,
                "transaction_per_migration": True,
                # Again at the end: an `autocommit_block` may have ended the first transaction.
                "on_version_apply": (lambda **_: enter(),),
            }
            context = MigrationContext.configure(connection, opts=options)
            wanted = signature(self._scripts.get_revision(revision).module.upgrade).parameters
            with Operations.context(context):
                context.run_migrations(
                    **({"engine_name": self._name} if "engine_name" in wanted else {})
                )

    # --- backfill ---------------------------------------------------------------------------------

    def backfill(self, version: str, *, name: str = "") -> Callable[[Backfill], Backfill]:
        """Decorator: fill new columns and tables in batches, after they are added for `version`.

            @schema.backfill("2.0")
            def fill(connection, after, limit): ...

        The function handles up to `limit` rows whose key is greater than `after`, which is None at
        first, and returns the last key, or None if no row was left. It runs in a thread, in a
        transaction of its own for each batch. After a crash the last batch may run again. Between
        batches it pauses, longer if the application's statements become slower: see `observe`.

        Args:
            version: The release that needs the data.
            name: The name under which progress is stored. The default is the name of the function.
        """

        def register(fill: Backfill) -> Backfill:
            stored_name = name or getattr(fill, "__name__", "")
            self._node.before(version, name=stored_name)(partial(self._fill, fill))
            return fill

        return register

    async def _fill(self, fill: Backfill, context: StepContext) -> None:
        pace = Pace(full=self._node.settings.conversion_pace == "full")
        self.latency.set_baseline()
        async with self._database():
            while True:
                rows, began_s = pace.share_documents, time.perf_counter()
                batch = partial(self._fill_batch, fill, context.epoch, context.checkpoint, rows)
                last = await asyncio.to_thread(batch)
                if last is None:
                    return
                await context.save(last)
                took_s = time.perf_counter() - began_s
                await asyncio.sleep(pace.pause_s(rows, took_s, self.latency.take()))

    def _fill_batch(self, fill: Backfill, epoch: int, after: Any, rows: int) -> Any:
        with self._engine.begin() as connection:
            self._enter(connection, epoch)
            return fill(connection, after, rows)

    def observe(self, engine: Engine) -> None:
        """Measure the application's own SQL statements, so that backfills do not slow them down.

        A backfill fills new columns or tables in batches. It pauses longer between batches if these
        statements become slower.

        Args:
            engine: The application's engine. For an `AsyncEngine`, pass its `sync_engine`.
        """
        key = "peerupgrade_began_s"

        def begin(connection: Connection, *_: Any) -> None:
            connection.info[key] = time.perf_counter()

        def end(connection: Connection, *_: Any) -> None:
            self.latency.record(time.perf_counter() - connection.info.pop(key))

        sa.event.listen(engine, "before_cursor_execute", begin)
        sa.event.listen(engine, "after_cursor_execute", end)

    # --- the fence --------------------------------------------------------------------------------

    @asynccontextmanager
    async def _database(self) -> AsyncIterator[None]:
        """Prepare the database for the block's migration, and close the connections afterwards.

        The preparation creates a table, if it is missing, that records the newest master. That
        table keeps a master that was replaced from changing the database.
        """
        await asyncio.to_thread(self._create_fence)
        try:
            yield
        finally:
            self._engine.dispose()

    def _create_fence(self) -> None:
        cluster = self._node.settings.cluster
        with self._engine.begin() as connection:
            _FENCE.create(connection, checkfirst=True)
            if not connection.execute(sa.select(_FENCE).where(_FENCE.c.cluster == cluster)).all():
                connection.execute(_FENCE.insert().values(cluster=cluster, epoch=0))

    def _enter(self, connection: Connection, epoch: int) -> None:
        """Write this master's number to the database, so that a replaced master can change nothing.

        The number (the epoch) grows with each new master, and the write fails if the database
        already has a higher number. The number thus serves as a fencing token.

        Raises:
            RefusedError: This master was replaced.
        """
        for limit in _LIMITS.get(connection.dialect.name, ()):
            connection.execute(sa.text(limit))
        cluster = self._node.settings.cluster
        is_newest = (_FENCE.c.cluster == cluster) & (_FENCE.c.epoch <= epoch)
        if not connection.execute(_FENCE.update().where(is_newest).values(epoch=epoch)).rowcount:
            raise RefusedError(
                f"epoch {epoch} of cluster {cluster!r} may not change the database: a newer master"
                " has begun to",
                rule=Rule.FENCED,
                hint="no action needed, unless the store was wiped: then delete the cluster's row"
                " in peerupgrade_fence",
            )


def _after(enter: Callable[[], None], upgrade: Callable[..., None]) -> Callable[..., None]:
    @wraps(upgrade)  # Alembic logs the name
    def run(**options: Any) -> None:
        enter()
        upgrade(**options)

    return run
