"""Lets Django's `migrate` work on a database in which operations wait."""

from __future__ import annotations

from collections.abc import Callable
from itertools import groupby
from typing import Any, TypeVar

from django.core.management import CommandError
from django.db import DatabaseError
from django.db.migrations import CreateModel
from django.db.migrations.executor import MigrationExecutor

from peerupgrade.integrations.django.defaults import keeping_defaults
from peerupgrade.integrations.django.hazards import how_to_move
from peerupgrade.integrations.django.history import History, key_of
from peerupgrade.integrations.django.lock_waits import LockWaits
from peerupgrade.integrations.django.orphans import clear_orphans
from peerupgrade.integrations.django.planning import Deploy, plan_deploy
from peerupgrade.integrations.django.postponed import ROW_PREFIX, Postponed
from peerupgrade.integrations.django.refusals import refusal_of
from peerupgrade.integrations.django.schema import schema_of
from peerupgrade.integrations.django.usage import Occasion

_T = TypeVar("_T")


class Executor(MigrationExecutor):
    """Postpones operations while the old release may run. Otherwise it runs those that wait.

    Args:
        connection: The connection to the database.
        progress: Django's callback for the progress.
        occasion: Says whether the old release may be running.
        is_fake: Whether the command has `--fake`. Django does not pass that on for an empty plan.
        warn: Prints a line.
    """

    def __init__(
        self,
        connection: Any,
        progress: Any,
        *,
        occasion: Occasion,
        is_fake: bool,
        warn: Callable[[str], None],
    ) -> None:
        super().__init__(connection, progress)
        self.loader = History(connection)
        self._occasion, self._is_fake, self._warn = occasion, is_fake, warn
        self._deploy = Deploy()
        self._unrecorded: Any = None  # the migration that is being applied

    def migration_plan(self, targets: Any, clean_start: bool = False) -> Any:
        """Return Django's plan. Before a deploy, postpone operations in it, and name its hazards.

        Raises:
            CommandError: The plan would break the old release.
        """
        plan = super().migration_plan(targets, clean_start)
        if clean_start or self._is_fake or not plan or not self._occasion.postpones:
            return plan
        migrations = [migration for migration, _ in plan]
        if any(is_backwards for _, is_backwards in plan):
            self._check_revert(migrations)
            return plan
        self._deploy = plan_deploy(self.loader, migrations)
        if self._deploy.refused:
            lines = (
                *refusal_of(self._deploy, self.connection, migrations),
                self._occasion.explanation,
            )
            raise CommandError("\n".join(filter(None, lines)))
        for line in dict.fromkeys(map(str, self._deploy.findings)):
            self._warn(line)
        return plan

    def _check_revert(self, reverted: list[Any]) -> None:
        if self._occasion.is_pre_deploy:
            raise CommandError(
                "--pre-deploy cannot take migrations back. Roll the release back first, and then"
                " repeat this command without the option."
            )
        before, after = (
            schema_of(self.loader.state(without=left_out).apps, self.connection)
            for left_out in ((), reverted)
        )
        lost = sorted(before.places.keys() - after.places.keys())
        tables = [one for one in lost if not one.column and one.table in before.tables]
        columns = [one for one in lost if one.column and one.table in after.tables]
        if names := [*map(str, tables), *map(str, columns)]:
            raise CommandError(
                f"Taking these migrations back would remove {' and '.join(names)}, but"
                f" {self._occasion.why_in_use}. Nothing was changed. Roll the release back first,"
                " and then repeat this command with --now."
            )

    def migrate(
        self,
        targets: Any,
        plan: Any,
        state: Any = None,
        fake: bool = False,
        fake_initial: bool = False,
    ) -> Any:
        """Run the waiting operations that are due now, and then the plan."""
        for migration, operations in groupby(self._due(targets, plan), lambda one: one.migration):
            finish = self.loader.finisher(list(operations))
            self.progress_callback("apply_start", f"the rest of {migration}")
            self._limit_waits(migration, finish)
            self.progress_callback("apply_success", migration)
            state = None
        reverted = {id(one) for step, is_back in plan if is_back for one in step.operations}
        if not fake and (waiting := [one for one in self.loader.waiting() if id(one) in reverted]):
            clear_orphans(self.connection, waiting, self.loader.state())
        with keeping_defaults(self.connection, self._deploy.tables):
            return super().migrate(targets, plan, state, fake, fake_initial)

    def _due(self, targets: Any, plan: Any) -> list[Postponed]:
        if self._is_fake or not (waiting := self.loader.waiting()):
            return []
        if self._occasion.postpones or any(is_backwards for _, is_backwards in plan):
            return self._deploy.early
        reached = {key for target in targets if target[1] for key in self.loader.ancestors(target)}
        return self.loader.with_needs((one for one in waiting if one.key in reached), waiting)

    def apply_migration(self, state: Any, migration: Any, **options: bool) -> Any:
        """Apply a migration, and explain its failure if it creates a table that is in use."""
        self._unrecorded = migration
        try:
            # Django changes the state in place, so each attempt needs its own.
            apply = super().apply_migration
            return self._limit_waits(migration, lambda: apply(state.clone(), migration, **options))
        except DatabaseError as error:
            # The plan cannot refuse this, because it works with --fake-initial or after some SQL.
            for one in migration.operations:
                table = one.options.get("db_table") if isinstance(one, CreateModel) else None
                if table in self._deploy.tables and f'"{table}" already exists' in str(error):
                    problem = f"{migration} creates the table {table}, which exists already."
                    raise CommandError(f"{problem} {how_to_move(table)}") from error
            raise
        finally:
            self._unrecorded = None

    def record_migration(self, *args: Any, **options: Any) -> None:
        """Record a migration, and delete the outdated rows that a failed attempt may have left.

        The arguments differ between releases of Django. Django 6 also calls this to take one back.
        """
        if (migration := self._unrecorded) is not None:
            waiting = [one.row[1] for one in migration.operations if isinstance(one, Postponed)]
            self._rows(migration).exclude(app=f"{ROW_PREFIX}{migration}", name__in=waiting).delete()
        super().record_migration(*args, **options)

    def unapply_migration(self, state: Any, migration: Any, **options: bool) -> Any:
        """Take a migration back, so that none of its operations waits any longer."""
        unapply = super().unapply_migration
        state = self._limit_waits(migration, lambda: unapply(state, migration, **options))
        self._rows(migration).delete()
        return state

    def _limit_waits(self, migration: Any, work: Callable[[], _T]) -> _T:
        if self._is_fake or not self._occasion.may_be_serving:
            return work()
        return LockWaits(self.connection, migration, self._warn).run(work)

    def _rows(self, migration: Any) -> Any:
        names = map(".".join, [key_of(migration), *self.loader.replaced_by(migration)])
        return self.recorder.migration_qs.filter(app__in=[ROW_PREFIX + name for name in names])
