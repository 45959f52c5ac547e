"""Records which clusters use a database, so that plain `migrate` knows when to take care.

Each node writes the name of its cluster into a table that it creates itself. So a database that no
cluster has used has no trace of peerupgrade. A role that may not create tables writes a row into
Django's table of migrations instead, which Django ignores, because the row names no installed app.
"""

# ruff: noqa: S608 - the name of the table is a constant

from __future__ import annotations

from contextlib import suppress
from functools import cached_property
from importlib import import_module
from typing import Any
from weakref import WeakValueDictionary

from django.conf import settings
from django.core import mail
from django.db import DatabaseError, connections, transaction
from django.db.migrations.recorder import MigrationRecorder

from peerupgrade.integrations.django.catalog import VENDORS, asking, sqlstate
from peerupgrade.integrations.occupancy import why_in_use
from peerupgrade.runtime.node import Node

TABLE = "peerupgrade_clusters"
_ROW_PREFIX = "peerupgrade cluster "
_NO_PRIVILEGE = "42501"
_CREATE = f"CREATE TABLE {TABLE} (name text PRIMARY KEY, generation text NOT NULL)"
_WRITE = (
    f"INSERT INTO {TABLE} VALUES (%s, %s)"
    " ON CONFLICT (name) DO UPDATE SET generation = excluded.generation"
)

# The node that `migrate_after_deploy` has got for each database. Its settings name the store.
nodes: WeakValueDictionary[str, Node] = WeakValueDictionary()


def note_node(alias: str, node: Node) -> None:
    """Remember the application's node for a database, because its settings name the store."""
    nodes[alias] = node


def record_cluster(database: str, cluster: str, generation: str) -> None:
    """Record that a cluster uses a database. An unknown generation, "", replaces no known one."""
    connection = connections[database]
    if connection.vendor not in VENDORS:
        return
    known = _clusters(connection).get(cluster)
    if known is not None and generation in ("", known):
        return
    ask = asking(connection)
    try:
        with transaction.atomic(database):
            if TABLE not in connection.introspection.table_names():
                ask(_CREATE)
                if connection.vendor == "postgresql":  # `migrate` may connect as another role
                    ask(f"GRANT SELECT ON {TABLE} TO PUBLIC")
            with connection.cursor() as cursor:
                cursor.execute(_WRITE, [cluster, generation])
    except DatabaseError as error:
        if sqlstate(error) != _NO_PRIVILEGE:
            raise
        MigrationRecorder(connection).record_applied(_ROW_PREFIX + cluster, generation)


class Occasion:
    """Decides whether a run of `migrate` must spare a release that is running.

    Create it before anything is migrated, because only then can it tell that a database is new.
    """

    def __init__(self, connection: Any, *, is_pre_deploy: bool, is_now: bool) -> None:
        self._connection, self.is_pre_deploy, self._is_now = connection, is_pre_deploy, is_now
        # Django's test runner and pytest-django set `outbox` before they migrate their database.
        self._may_be_used = (
            not hasattr(mail, "outbox")
            and connection.vendor in VENDORS
            and bool(MigrationRecorder(connection).applied_migrations())
        )

    @cached_property
    def why_in_use(self) -> str:
        """A clause that says why a member may be using the database; "" if none can be."""
        if not self._may_be_used:
            return ""
        clusters = _clusters(self._connection)
        # Members with peerupgrade 0.6.0 record nothing, so the store is asked in any case.
        return why_in_use(clusters, _node(self._connection.alias), may_be_unrecorded=not clusters)

    @property
    def postpones(self) -> bool:
        """Whether the operations that would break the old release wait, or are refused."""
        return self.is_pre_deploy or (not self._is_now and bool(self.why_in_use))

    @property
    def may_be_serving(self) -> bool:
        """Whether the queries of an application may have to wait behind a migration."""
        return self._is_now or self.postpones

    @property
    def explanation(self) -> str:
        """The sentences that tell the user of plain `migrate` why it postpones; otherwise ""."""
        if self.is_pre_deploy or not self.postpones:
            return ""
        return (
            f"`migrate` spares the old release, because {self.why_in_use}. If that release is gone"
            " for good, `migrate --now` runs everything at once."
        )


def _clusters(connection: Any) -> dict[str, str]:
    found = {}
    if TABLE in connection.introspection.table_names():
        found = dict(asking(connection)(f"SELECT name, generation FROM {TABLE}"))
    if (recorder := MigrationRecorder(connection)).has_table():
        rows = recorder.migration_qs.filter(app__startswith=_ROW_PREFIX).order_by("id")
        found |= {row.app.removeprefix(_ROW_PREFIX): row.name for row in rows}
    return found


def _node(database: str) -> Node | None:
    """Return the project's node. `migrate` does not load the middleware, whose module has it."""
    for path in settings.MIDDLEWARE if database not in nodes else ():
        with suppress(Exception):  # a job that only migrates may lack the settings of a server
            import_module(path.rpartition(".")[0])
    return nodes.get(database)
