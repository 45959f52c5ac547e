"""Reads and applies what a database still lacks after a deploy.

With our Django app, that is the postponed operations of applied migrations. In a project that has
django-syzygy alone, it is whole migrations that are not applied yet. Django refuses queries in an
event loop, so call these functions through `in_database_thread`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from django.apps import apps
from django.conf import settings
from django.db import connections, migrations, router
from django.db.migrations.executor import MigrationExecutor
from django.db.migrations.loader import MigrationLoader
from django.db.migrations.recorder import MigrationRecorder

from peerupgrade.core.raising.contractions import Wait
from peerupgrade.errors import ConfigError
from peerupgrade.integrations.django.apps import APP, is_installed
from peerupgrade.integrations.django.catalog import VENDORS
from peerupgrade.integrations.django.connections import limit_waits, migration_lock
from peerupgrade.integrations.django.defaults import can_fill, keeping_defaults
from peerupgrade.integrations.django.history import History, Key, excerpt, key_of
from peerupgrade.integrations.django.obstacles import obstacle_of
from peerupgrade.integrations.django.operations import AFTER, REMOVALS, own_stage, stage_of
from peerupgrade.integrations.django.postponed import ROW_PREFIX, Postponed
from peerupgrade.integrations.django.schema import (
    Place,
    freed_by,
    place_of,
    stored_models,
    table_of,
)


@dataclass(frozen=True, slots=True)
class Migration:
    """What the cluster needs to know of a migration.

    Attributes:
        key: The label of its app, and its name.
        release: The migration's attribute `release`; "" if it has none.
        follows: The pending migrations that it depends on.
        needs: The pending migrations that must run before it.
        obstacle: Why it must not run, whatever the cluster allows.
        is_post_deploy: False if it should have been applied before this release started.
        sets_not_null: Whether it makes a field required.
    """

    key: Key
    release: object = ""
    follows: tuple[Key, ...] = ()
    needs: tuple[Key, ...] = ()
    obstacle: Wait | None = None
    is_post_deploy: bool = True
    sets_not_null: bool = False

    def __str__(self) -> str:
        return ".".join(self.key)


def post_deploy_migrations(database: str) -> list[Migration]:
    """Return all migrations of this release that may have to wait. The database is not asked.

    Raises:
        ConfigError: The project is not set up for them.
    """
    if not apps.ready:
        raise ConfigError(
            "the node starts before Django is set up, so it cannot read the migrations",
            hint="start it at the end of wsgi.py, or after django.setup()",
        )
    if not is_installed() and not apps.is_installed("syzygy"):
        raise ConfigError(
            "migrate_after_deploy needs the Django app of peerupgrade, or django-syzygy",
            hint=f'install peerupgrade[django], and add "{APP}" to INSTALLED_APPS',
        )
    if database not in settings.DATABASES:
        raise ConfigError(
            f"migrate_after_deploy got the database {database!r}, which DATABASES lacks",
            hint=f"give one of these: {', '.join(settings.DATABASES)}",
        )
    may_wait = _may_be_postponed if is_installed() else _is_left_by_syzygy
    return [
        Migration(key, _release(migration))
        for key, migration in sorted(MigrationLoader(None).disk_migrations.items())
        if may_wait(migration)
    ]


def removed_but_mapped() -> list[str]:
    """Return the removed tables and columns that this process still maps, without a query."""
    history, removed = History(None), set()
    state = history.state()  # without a database, the state is empty
    for migration in history.ordered:
        for operation in migration.operations:
            removed |= freed_by(operation, migration.app_label, state)
            operation.state_forwards(migration.app_label, state)
    removed &= _mapped_places(apps.get_models(include_auto_created=True)).keys()
    for model in state.models.values() if removed else ():
        if model.options.get("managed", True):  # a later migration may have used the name again
            removed -= {Place(table_of(model)), *(place_of(model, name) for name in model.fields)}
    return sorted(map(str, removed))


def _release(migration: Any) -> object:
    return getattr(migration, "release", "")


def _may_be_postponed(migration: Any) -> bool:
    return stage_of(migration) == AFTER or any(
        isinstance(one, REMOVALS)
        or own_stage(one) == AFTER
        or (isinstance(one, migrations.AlterField) and not one.field.null)
        for one in migration.operations
    )


def _is_left_by_syzygy(migration: Any) -> bool:
    from syzygy.exceptions import AmbiguousStage  # the middleware works without this package
    from syzygy.plan import must_post_deploy_migration

    try:
        return not is_installed() and bool(must_post_deploy_migration(migration))
    except AmbiguousStage:  # django-syzygy's `migrate --pre-deploy` reports this migration
        return False


def read_pending(database: str) -> list[Migration]:
    """Return the migrations that the database lacks in part or in whole, dependencies first."""
    history = History(connections[database])
    return [*_partly_applied(history), *_unapplied(history), *_abandoned(history)]


def _abandoned(history: History) -> Iterator[Migration]:
    """Yield the postponed operations that were deleted from the project while they waited.

    An operation counts as deleted if this release lacks it, but has a migration of the same app
    that was applied later.
    """
    rows = MigrationRecorder(history.connection).applied_migrations()
    unknown = history.unknown().intersection(rows) - {one.row for one in history.waiting()}
    known = [rows[key] for key in history.disk_migrations if key in rows]
    for row in (rows[key] for key in sorted(unknown) if key[0].startswith(ROW_PREFIX)):
        app, _, name = row.app.removeprefix(ROW_PREFIX).partition(".")
        if any(one.app == app and one.pk > row.pk for one in known):
            # Restoring the file is no remedy: after `migrate --prune`, Django would run it again.
            reason = (
                f"this release lacks its operation {row.name.rpartition(' #')[0]}. Once the old"
                " release is gone, do the postponed work by hand if you still want it. Then"
                f" delete the rows of django_migrations whose app is {row.app}"
            )
            yield Migration((app, name), obstacle=Wait(reason, needs_operator=True))


def _partly_applied(history: History) -> Iterator[Migration]:
    if not (waiting := history.waiting()):
        return
    unmanaged = (model for model in apps.get_models() if not model._meta.managed)
    mapped = _mapped_places((*unmanaged, *stored_models(apps, history.connection)))
    state = history.state()
    keys = list(dict.fromkeys(one.key for one in waiting))
    for key in keys:
        own = [one for one in waiting if one.key == key]
        needs = {one.key for one in history.with_needs(own, waiting)} - {key}
        follows = (history.ancestors(key).intersection(keys) | needs) - {key}
        kept = (
            mapped[place] for one in own for place in sorted(one.places(state)) if place in mapped
        )
        obstacle = _still_mapped(kept) or _overtaken(history, own)
        obstacle = obstacle or obstacle_of(history.connection, own, state)
        yield Migration(
            key,
            _release(own[0].migration),
            tuple(follows),
            tuple(sorted(needs)),
            obstacle,
            sets_not_null=any(one.is_not_null for one in own),
        )


def _mapped_places(models: Iterable[Any]) -> dict[Place, str]:
    found = {}
    for model in models:
        meta = model._meta
        found[Place(meta.db_table)] = meta.label
        found |= {Place(meta.db_table, one.column): str(one) for one in meta.local_concrete_fields}
    return found


def _still_mapped(names: Iterator[str]) -> Wait | None:
    # Django selects every field of a model, so all its queries would fail after the drop.
    if name := next(names, ""):  # mutant: mapped field
        return Wait(f"it removes {name}, which this release still has", needs_operator=True)
    return None


def _overtaken(history: History, operations: list[Postponed]) -> Wait | None:
    """Leave operations to a later release if that has changed their app since they began to wait.

    This release does not know the present tables. SQLite would rebuild them without their new
    columns, and a NOT NULL may have been overruled. Only a drop in PostgreSQL is always right.
    """
    if history.connection.vendor == "postgresql" and all(
        isinstance(one.operation, REMOVALS) for one in operations
    ):
        return None
    rows, first = history.applied_migrations, operations[0]
    for key in sorted(history.unknown()):
        if key[0] == first.key[0] and rows[key].pk > rows[first.row].pk:
            return Wait(f"it is left to the later release that has applied {'.'.join(key)}")
    return None


def _unapplied(history: History) -> Iterator[Migration]:
    unapplied = {key_of(migration): migration for migration in history.unapplied()}
    for key, migration in unapplied.items():
        if _is_left_by_syzygy(migration):
            needs = tuple(one for one in history.graph.forwards_plan(key)[:-1] if one in unapplied)
            obstacle = _still_mapped(_mapped_names(key[0], migration.operations))
            yield Migration(key, _release(migration), needs, needs, obstacle)
        elif router.allow_migrate(history.connection.alias, key[0]):
            yield Migration(key, is_post_deploy=False)


def _mapped_names(app: str, operations: list[Any]) -> Iterator[str]:
    for operation in operations:
        with suppress(LookupError):
            if isinstance(operation, migrations.SeparateDatabaseAndState):
                yield from _mapped_names(app, operation.database_operations)
            elif isinstance(operation, migrations.DeleteModel):
                yield apps.get_model(app, operation.name)._meta.label
            elif isinstance(operation, migrations.RemoveField):
                meta = apps.get_model(app, operation.model_name)._meta
                stored = (*meta.local_concrete_fields, *meta.local_many_to_many)
                yield from (str(field) for field in stored if field.name == operation.name)


def unattended(database: str, attended: Collection[str]) -> Wait | None:
    """Name an operation that waits in a database for which nobody calls `migrate_after_deploy`."""

    def rows(alias: str) -> set[tuple[Key, object]]:
        found = MigrationRecorder(connections[alias]).applied_migrations()
        return {(key, row.applied) for key, row in found.items() if key[0].startswith(ROW_PREFIX)}

    if connections[database].vendor not in VENDORS or not (own := rows(database)):
        return None
    keys = dict(own.difference(*map(rows, attended)))  # a replica has the rows of its primary
    for one in History(connections[database]).waiting():
        if one.row in keys:
            return Wait(
                f"the migration {one.migration} waits in the database {database!r}, because the"
                f" program does not call `migrate_after_deploy(node, {database!r})`",
                needs_operator=True,
            )
    return None


def fill_required(database: str) -> Wait | None:
    """Fill the rows with NULL in the fields that become required, and name one that has no default.

    This cannot wait for the bake time, because such rows may cause the errors that prolong it.
    """
    connection = connections[database]
    history = History(connection)
    state, final, waiting = history.state(), history.state(is_final=True), history.waiting()
    wait = None
    for index, one in enumerate(waiting):
        if not one.is_not_null or one.is_overruled(final) or _overtaken(history, [one]):
            continue
        follows_code = any(history.may_affect(code, one.key) for code in waiting[:index])
        if follows_code or not one.has_null(connection, state):
            continue
        with keeping_defaults(connection), ExitStack() as stack:
            limit_waits(connection, stack, "apply_start", one.migration)
            one.fill(connection.schema_editor(), excerpt(state, one.model))
        if not can_fill(one.operation.field):
            place = place_of(state.models[one.model], one.operation.name)
            reason = f"the migration {one.migration} waits, because some rows have NULL in {place}"
            wait = Wait(f"{reason}, which has no default. Fill those rows", needs_operator=True)
    return wait


def apply(database: str, key: Key) -> bool:
    """Apply what the database lacks of a migration. Return False if another process came first."""
    connection = connections[database]
    with migration_lock(connection) as is_held, ExitStack() as stack:
        # Without the lock, several members could apply the same data migration twice.
        if not is_held:  # mutant: migration lock
            return False
        history = History(connection)
        history.check_consistent_history(connection)
        if operations := [one for one in history.waiting() if one.key == key]:
            # This release would rebuild the table from its older models, and lose the newer
            # columns.
            if _overtaken(history, operations):  # mutant: newer table
                return False
            finish = history.finisher(operations)
            limit_waits(connection, stack, "apply_start", operations[0].migration)
            finish()
        # With a target that is applied, Django would take back all later migrations.
        elif key not in history.applied_migrations and not is_installed():
            executor = MigrationExecutor(connection, partial(limit_waits, connection, stack))
            executor.loader = history
            executor.migrate([key], plan=[(history.graph.nodes[key], False)])
    return True
