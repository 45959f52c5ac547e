"""Changes an SQL schema during an upgrade with Alembic, by the expand and contract pattern.

    schema = Schema(node, "postgresql+psycopg://...", "migrations")

Theory of operation: a revision that belongs to an upgrade names its version and its phase:

    release = "2.0"
    phase = "expand"  # adds what 2.0 needs; programs with 1.0 do not notice it
    phase = "contract"  # removes what only 1.0 needed

Expansions, and the backfills that fill the new columns, run before the acting version rises, while
all programs still use the old columns. Contractions are the last migrations: they run after every
member has confirmed the new version, when nothing uses the old columns any longer.

The database records which revisions have run. That record decides, whatever the store remembers.
The implementation is in the package `sql`.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import sqlalchemy as sa
from sqlalchemy import Connection, Engine

from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql.backfills import Backfill, Registered
from peerupgrade.integrations.sql.columns.operations import remove_column, replace_column
from peerupgrade.integrations.sql.database import SqlDatabase
from peerupgrade.integrations.sql.history import History
from peerupgrade.integrations.sql.labels import CONTRACT, EXPAND
from peerupgrade.integrations.sql.pooler import create_engine
from peerupgrade.runtime.node import Node, internals_of

__all__ = ["CONTRACT", "EXPAND", "Backfill", "Schema", "remove_column", "replace_column"]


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
        ConfigError: A revision has a wrong label, or the driver is asynchronous.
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
        engine = create_engine(url, poolclass=sa.NullPool)  # a fork must share no connection
        if engine.dialect.is_async:
            driver = engine.url.drivername
            raise ConfigError(
                f"the schema needs a driver that is not asynchronous, unlike {driver}",
                hint="give it a URL such as postgresql+psycopg://...",
            )
        self._node = node
        self._history = history = History(str(directory), node.scheme, dict(configure or {}), name)
        self._database = database = SqlDatabase(node, engine, history, name)
        self.latency = database.latency
        for version in sorted({one.version for one in history.revisions if not one.is_retired}):
            if expansions := [one for one in history.of(version) if one.phase == EXPAND]:
                register = node.before(str(version), name=database.hook_name(EXPAND))
                register(database.hook(database.expand, expansions))
            if contractions := [one for one in history.of(version) if one.contracts]:
                register = internals_of(node).repeatable_migration(
                    str(version), name=database.hook_name(CONTRACT), last=True
                )
                register(database.hook(database.contract, contractions))
        internals_of(node).before_join.append(database.prepare_to_join)
        internals_of(node).application.switches.on_acting(database.switch, is_internal=True)
        internals_of(node).application.databases.append(database)
        internals_of(node).process.lifetime.registered()

    def backfill(
        self, version: str, *, name: str = "", before_serving: bool | None = None
    ) -> Callable[[Backfill], Backfill]:
        """Decorator: fill new columns and tables in batches, after they are added for `version`.

            @schema.backfill("2.0")
            def fill(connection, after, limit): ...

        The function handles up to `limit` rows whose key is greater than `after`, which is None at
        first, and returns the last key, or None if no row was left. It runs in a thread, in a
        transaction of its own for each batch. Between batches it pauses, longer if the
        application's statements become slower: see `observe`.

        Args:
            version: The release that needs the data.
            name: The name under which progress is stored. The default is the name of the function,
                so pass the former name when you rename the function.
            before_serving: Whether to run it before the release serves, because no gate guards the
                new columns. By default, that happens only if the expansion creates a trigger, and
                the models map a new column but none that the contraction drops.
        """

        def register(fill: Backfill) -> Backfill:
            stored_name = name or getattr(fill, "__name__", "")
            parsed = self._node.scheme.parse(version)
            backfill = Registered(self._history, parsed, stored_name, fill, before_serving)
            self._node.before(version, name=stored_name)(
                self._database.hook(self._database.fill, backfill)
            )
            self._database.backfills.append(backfill)
            return fill

        return register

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
