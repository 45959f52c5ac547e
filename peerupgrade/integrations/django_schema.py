"""Reads and applies the migrations of a Django project.

django-syzygy says which migrations are post-deploy, and Django's own executor applies them. Django
refuses queries in an event loop, so call these functions through `in_database_thread`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

from django.apps import apps
from django.conf import settings
from django.core.exceptions import FieldDoesNotExist
from django.db import DatabaseError, connections, migrations, router, transaction
from django.db.migrations.executor import MigrationExecutor
from django.db.migrations.loader import MigrationLoader

from peerupgrade.adapters.threads import in_thread
from peerupgrade.boundary import boundary
from peerupgrade.errors import ConfigError

_T = TypeVar("_T")

_UNDEFINED = ("42P01", "42703")  # the errors of PostgreSQL for a missing table and column


@dataclass(frozen=True, slots=True)
class Migration:
    """What the cluster needs to know of a migration.

    Attributes:
        key: The label of its app, and its name.
        release: Its attribute of that name; "" if it has none.
        needs: The migrations that it depends on, and that the database lacks.
        mapped: A model or field that it would remove, although this release has it; or "".
    """

    key: tuple[str, str]
    release: object
    needs: tuple[tuple[str, str], ...] = ()
    mapped: str = ""

    def __str__(self) -> str:
        return ".".join(self.key)


def in_database_thread(function: Callable[..., _T], *args: object) -> asyncio.Future[_T]:
    """Call a function in a new thread, and close the connections that Django has opened there."""

    def call() -> _T:
        try:
            if apps.ready:
                _avoid_pools()
            with boundary():
                return function(*args)
        finally:
            if apps.ready:
                connections.close_all()

    return in_thread(call)


def _avoid_pools() -> None:
    """Give this thread connections of its own, instead of those from Django's pool.

    Under `gunicorn --preload`, the pool would open before the fork, and all workers would then
    read each other's answers from the same sockets.
    """
    for alias, given in connections.settings.items():
        options = dict(given["OPTIONS"])
        if options.pop("pool", None):
            connections[alias].settings_dict = given | {"OPTIONS": options}


def post_deploy_migrations(database: str) -> list[Migration]:
    """Return all post-deploy migrations of this release. The database is not asked.

    Raises:
        ConfigError: The project is not set up for them.
    """
    if not apps.ready:
        raise ConfigError(
            "the node starts before Django is set up, so it cannot read the migrations",
            hint="start it at the end of wsgi.py, or after django.setup()",
        )
    if not apps.is_installed("syzygy"):
        raise ConfigError(
            "migrate_after_deploy needs django-syzygy",
            hint='install peerupgrade[django], and add "syzygy" to INSTALLED_APPS',
        )
    if database not in settings.DATABASES:
        raise ConfigError(
            f"migrate_after_deploy got the database {database!r}, which DATABASES lacks",
            hint=f"give one of these: {', '.join(settings.DATABASES)}",
        )
    return [
        Migration(key, getattr(migration, "release", ""))
        for key, migration in sorted(MigrationLoader(None).disk_migrations.items())
        if _is_post_deploy(migration)
    ]


def _is_post_deploy(migration: Any) -> bool:
    from syzygy.exceptions import AmbiguousStage  # the middleware works without this package
    from syzygy.plan import must_post_deploy_migration

    try:
        return bool(must_post_deploy_migration(migration))
    except AmbiguousStage:  # `migrate --pre-deploy` refuses it by name
        return False


def pending(database: str) -> list[Migration]:
    """Return the post-deploy migrations that the database lacks, each after those it needs."""
    executor = MigrationExecutor(connections[database])
    found = []
    for migration, _ in executor.migration_plan(executor.loader.graph.leaf_nodes()):
        if _is_post_deploy(migration):
            key = _key(migration)
            needs = tuple(_key(earlier) for earlier, _ in executor.migration_plan([key])[:-1])
            mapped = next(_still_mapped(migration.app_label, migration.operations), "")
            found.append(Migration(key, getattr(migration, "release", ""), needs, mapped))
    return found


def _key(migration: Any) -> tuple[str, str]:
    return migration.app_label, migration.name


def _still_mapped(app: str, operations: list[Any]) -> Iterator[str]:
    for operation in operations:
        with suppress(LookupError, FieldDoesNotExist):
            if isinstance(operation, migrations.SeparateDatabaseAndState):
                yield from _still_mapped(app, operation.database_operations)
            elif isinstance(operation, migrations.DeleteModel):
                yield apps.get_model(app, operation.name)._meta.label
            elif isinstance(operation, migrations.RemoveField):
                yield str(apps.get_model(app, operation.model_name)._meta.get_field(operation.name))


def removed_by_later_release(database: str) -> str:
    """Describe what this release maps, but the migrations of a later one have removed; or ""."""
    connection = connections[database]
    loader = MigrationLoader(connection)
    squashed = {key for migration in loader.replacements.values() for key in migration.replaces}
    unknown = sorted(loader.applied_migrations.keys() - loader.disk_migrations.keys() - squashed)
    # In these apps, a column may be missing because it is yet to be added.
    behind = {app for app, _ in loader.graph.nodes.keys() - loader.applied_migrations.keys()}
    newest = {app: name for app, name in unknown if app not in behind}
    for model in apps.get_models(include_auto_created=True):
        app = model._meta.app_label
        is_here = model._meta.can_migrate(connection) and router.allow_migrate_model(
            database, model
        )
        if app in newest and is_here and (missing := _missing(connection, model._meta)):
            return f"has the later migration {app}.{newest[app]}, and lacks {missing}"
    return ""


def _missing(connection: Any, meta: Any) -> str:
    """Name the table or a column of a model if the database lacks it."""
    quote = connection.ops.quote_name
    table = quote(meta.db_table)
    probes = {f"the table of {meta.label}": "1"} | {
        f"the column of {field}": f"{table}.{quote(field.column)}"
        for field in meta.local_concrete_fields
    }
    if _can_select(connection, ", ".join(probes.values()), table):
        return ""
    return next(
        (what for what, sql in probes.items() if not _can_select(connection, sql, table)), ""
    )


def _can_select(connection: Any, columns: str, table: str) -> bool:
    # Django's introspection would miss tables in other schemas, and names that were shortened.
    try:
        with connection.cursor() as cursor:
            cursor.execute(f"SELECT {columns} FROM {table} WHERE 1 = 0")  # noqa: S608 - quoted names
    except DatabaseError as error:
        state = getattr(error.__cause__, "sqlstate", "") or getattr(error.__cause__, "pgcode", "")
        if state in _UNDEFINED or str(error).startswith("no such "):
            return False
        raise
    return True


def apply(database: str, key: tuple[str, str]) -> bool:
    """Apply one migration, unless it is applied. Return False if another process has the lock."""
    connection = connections[database]
    with _lock(connection) as is_held, ExitStack() as stack:
        if not is_held:
            return False
        executor = MigrationExecutor(connection, partial(_limit_waits, connection, stack))
        executor.loader.check_consistent_history(connection)
        # With a target that is applied, Django would take back all later migrations.
        if key not in executor.loader.applied_migrations:
            executor.migrate([key], plan=[(executor.loader.graph.nodes[key], False)])
    return True


@contextmanager
def _lock(connection: Any) -> Iterator[bool]:
    """Lock the first row of Django's table of migrations, and yield whether that has succeeded.

    Unlike an advisory lock, this works behind PgBouncer. It takes a second connection, because a
    migration that is not atomic must run outside of any transaction.
    """
    first = "id = (SELECT MIN(id) FROM django_migrations)"
    if connection.vendor == "sqlite":  # it has only one writer, so the migration's own must do
        with connection.constraint_checks_disabled(), transaction.atomic(connection.alias):
            _execute(connection, f"UPDATE django_migrations SET app = app WHERE {first}")  # noqa: S608
            yield True
        return
    with closing(connection.copy()) as holder:
        holder.set_autocommit(False)
        if holder.vendor == "postgresql":
            # A lasting snapshot would keep a concurrent index waiting for this transaction.
            _execute(holder, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
            _execute(holder, "SET LOCAL idle_in_transaction_session_timeout = 0")
        select = f"SELECT id FROM django_migrations WHERE {first} FOR UPDATE SKIP LOCKED"  # noqa: S608
        try:
            yield _execute(holder, select) > 0
        finally:
            holder.rollback()


def _limit_waits(connection: Any, stack: ExitStack, action: str, *about: Any) -> None:
    """Let a migration fail, and be repeated, instead of making all queries queue behind it."""
    if action == "apply_start" and about[0].atomic and connection.vendor == "postgresql":
        stack.enter_context(transaction.atomic(connection.alias))
        _execute(connection, "SET LOCAL lock_timeout = '1s'")
        # A platform may freeze this process while it has locked a table.
        _execute(connection, "SET LOCAL idle_in_transaction_session_timeout = '30s'")


def _execute(connection: Any, statement: str) -> int:
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return int(cursor.rowcount)
