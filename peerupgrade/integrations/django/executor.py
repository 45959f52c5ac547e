"""Lets Django's `migrate` work on a database in which operations wait."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import groupby
from typing import Any

from django.core.management import CommandError
from django.db import DatabaseError
from django.db.migrations import CreateModel
from django.db.migrations.executor import MigrationExecutor

from peerupgrade.integrations.django.defaults import keeping_defaults
from peerupgrade.integrations.django.hazards import how_to_move
from peerupgrade.integrations.django.history import History
from peerupgrade.integrations.django.operations import REMOVALS, denied_copies, is_noop, is_opaque
from peerupgrade.integrations.django.orphans import clear_orphans
from peerupgrade.integrations.django.planning import Deploy, PlannedHazard, plan_deploy
from peerupgrade.integrations.django.postponed import ROW_PREFIX, Postponed


class Executor(MigrationExecutor):
    """Postpones operations before a deploy. For plain `migrate`, it runs those that wait."""

    def __init__(
        self,
        connection: Any,
        progress: Any,
        *,
        is_pre_deploy: bool,
        is_fake: bool,
        warn: Callable[[str], None],
    ) -> None:
        super().__init__(connection, progress)
        self.loader = History(connection)
        self._is_pre_deploy, self._warn, self._deploy = is_pre_deploy, warn, Deploy()
        self._is_fake = is_fake  # Django does not pass `--fake` on if its own plan is empty

    def migration_plan(self, targets: Any, clean_start: bool = False) -> Any:
        """Return Django's plan. Before a deploy, postpone operations in it, and name its hazards.

        Raises:
            CommandError: The plan would break the old release.
        """
        plan = super().migration_plan(targets, clean_start)
        if clean_start or self._is_fake or not self._is_pre_deploy:
            return plan
        if any(is_backwards for _, is_backwards in plan):
            raise CommandError(
                "--pre-deploy cannot take migrations back. Roll the release back first, and then"
                " repeat this command without the option."
            )
        self._deploy = plan_deploy(self.loader, [migration for migration, _ in plan])
        if refused := [one for one in self._deploy.findings if one.is_refused]:
            raise CommandError("\n".join(_refusal(refused, self._deploy.hastened)))
        for line in dict.fromkeys(map(str, self._deploy.findings)):
            self._warn(line)
        return plan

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
            self.loader.finish(list(operations), self._announce)
            self.progress_callback("apply_success", migration)
            state = None
        reverted = {id(one) for step, is_back in plan if is_back for one in step.operations}
        if not fake and (waiting := [one for one in self.loader.waiting() if id(one) in reverted]):
            clear_orphans(self.connection, waiting, self.loader.state())
        with keeping_defaults(self.connection, self._deploy.tables):
            return super().migrate(targets, plan, state, fake, fake_initial)

    def _announce(self, migration: Any) -> None:
        self.progress_callback("apply_start", f"the rest of {migration}")

    def _due(self, targets: Any, plan: Any) -> list[Postponed]:
        if self._is_pre_deploy or any(is_backwards for _, is_backwards in plan):
            return self._deploy.early
        if self._is_fake or not (waiting := self.loader.waiting()):
            return []
        reached = {key for target in targets if target[1] for key in self.loader.ancestors(target)}
        return self.loader.with_needs((one for one in waiting if one.key in reached), waiting)

    def apply_migration(self, state: Any, migration: Any, **options: bool) -> Any:
        """Apply a migration, and explain its failure if it creates a table that is in use."""
        try:
            return super().apply_migration(state, migration, **options)
        except DatabaseError as error:
            # The plan cannot refuse this, because it works with --fake-initial or after some SQL.
            for one in migration.operations:
                table = one.options.get("db_table") if isinstance(one, CreateModel) else None
                if table in self._deploy.tables and f'"{table}" already exists' in str(error):
                    problem = f"{migration} creates the table {table}, which exists already."
                    raise CommandError(f"{problem} {how_to_move(table)}") from error
            raise

    def record_migration(self, migration: Any) -> None:
        """Record a migration, and delete the outdated rows that a failed attempt may have left."""
        waiting = [one.row[1] for one in migration.operations if isinstance(one, Postponed)]
        self._rows(migration).exclude(app=f"{ROW_PREFIX}{migration}", name__in=waiting).delete()
        super().record_migration(migration)

    def unapply_migration(self, state: Any, migration: Any, **options: bool) -> Any:
        """Take a migration back, so that none of its operations waits any longer."""
        state = super().unapply_migration(state, migration, **options)
        self._rows(migration).delete()
        return state

    def _rows(self, migration: Any) -> Any:
        names = [str(migration), *map(".".join, migration.replaces)]
        return self.recorder.migration_qs.filter(app__in=[ROW_PREFIX + name for name in names])


def _refusal(findings: list[PlannedHazard], hastened: list[Postponed]) -> Iterator[str]:
    yield "These operations would break the release that is running. Nothing was changed."
    for remedy, alike in groupby(findings, lambda one: one.hazard.remedy):
        yield from (*dict.fromkeys(f"  {one}" for one in alike), f"    {remedy}")
    if any(is_noop(one.operation) for one in findings):
        # `MIGRATION_STAGES_OVERRIDE` is not offered here, because it would let every other
        # installation skip the release, too.
        yield "Or stop the old release, and run plain `migrate`."
        return
    if denials := {one.hazard.denial for one in findings} - {""}:
        yield "Does that code copy the data? Read each migration that is named above. If none does,"
        yield "say so in your settings. The drop is then postponed, as for any other removal:"
        yield "  MIGRATION_DOES_NOT_COPY = ["
        yield from (f"      {one!r}," for one in sorted({*denied_copies(), *denials}))
        yield "  ]"
    yield "To run the operations as plain `migrate` would, and accept errors in the old release,"
    yield "add this to your settings:\n  from syzygy import Stage\n  MIGRATION_STAGES_OVERRIDE = {"
    yield from dict.fromkeys(f'      "{one.migration}": Stage.PRE_DEPLOY,' for one in findings)
    yield "  }"
    for one in hastened:
        if isinstance(one.operation, REMOVALS):
            yield f"That runs {one} at once, which erases its data."
    if denials or any(is_opaque(one.operation) for one in hastened):
        yield "Stop the old release first in that case, or a data migration misses its last writes."
