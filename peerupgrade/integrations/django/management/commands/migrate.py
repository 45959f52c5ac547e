"""`manage.py migrate`, with django-syzygy's options and an executor that postpones operations."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from functools import partial
from typing import Any

from django.core.management import CommandError
from django.core.management.commands import migrate as django_migrate
from django.db import connections
from django.db.migrations.recorder import MigrationRecorder
from syzygy import Stage
from syzygy.management.commands import migrate as syzygy_migrate

from peerupgrade.integrations.django.apps import APP
from peerupgrade.integrations.django.catalog import VENDORS
from peerupgrade.integrations.django.connections import migration_lock
from peerupgrade.integrations.django.executor import Executor
from peerupgrade.integrations.django.history import History
from peerupgrade.integrations.django.postponed import ROW_PREFIX


class _Migrate(django_migrate.Command):
    """The part that django-syzygy calls in one process, once `--quorum` is reached."""

    def handle(self, *args: Any, is_pre_deploy: bool, **options: Any) -> None:
        connection = connections[options["database"]]
        if is_pre_deploy and connection.vendor not in VENDORS:
            raise CommandError(
                f"{APP} supports PostgreSQL and SQLite, but not {connection.display_name}."
                ' Replace it by "syzygy" in INSTALLED_APPS.'
            )
        is_reading = options["plan"] or options["check_unapplied"]
        may_delete_lock = options["prune"] or options["migration_name"] == "zero"
        needs_lock = _waiting_rows(connection) and not (is_reading or may_delete_lock)
        original = django_migrate.MigrationExecutor  # Django offers no other way to replace it
        django_migrate.MigrationExecutor = partial(
            Executor, is_pre_deploy=is_pre_deploy, is_fake=options["fake"], warn=self._warn
        )
        try:
            with self._alone(connection) if needs_lock else nullcontext():
                super().handle(*args, **options)
        finally:
            django_migrate.MigrationExecutor = original
        if options["verbosity"]:
            self._list_waiting(connection)

    def _warn(self, line: str) -> None:
        self.stdout.write(line, self.style.WARNING)

    @contextmanager
    def _alone(self, connection: Any) -> Iterator[None]:
        """Keep the members of the cluster from running the waiting operations meanwhile."""
        while True:
            with migration_lock(connection) as is_held:
                if is_held:
                    yield
                    return
            self.stdout.write("Waiting for another process that is migrating.")
            time.sleep(2)

    def _list_waiting(self, connection: Any) -> None:
        if not (rows := _waiting_rows(connection)):
            return
        known = {one.row: str(one) for one in History(connection).waiting()}
        self.stdout.write("Postponed until the old release is gone:", self.style.MIGRATE_HEADING)
        for app, name in rows:
            foreign = f"{app.removeprefix(ROW_PREFIX)} ({name.rpartition(' #')[0]})"
            line = known.get((app, name), f"{foreign}, which only another release can run")
            self.stdout.write(f"  {line}")


class Command(syzygy_migrate.Command, _Migrate):
    """Django finds the command by this name."""

    def handle(self, *args: Any, **options: Any) -> None:
        """Run the command. django-syzygy must not trim the plan, so it is not told the stage."""
        is_pre_deploy = options.pop("stage") is Stage.PRE_DEPLOY
        super().handle(*args, stage=Stage.POST_DEPLOY, is_pre_deploy=is_pre_deploy, **options)


def _waiting_rows(connection: Any) -> list[tuple[str, str]]:
    rows = MigrationRecorder(connection).applied_migrations()
    return [row for row in rows if row[0].startswith(ROW_PREFIX)]
