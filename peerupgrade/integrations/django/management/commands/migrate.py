"""`manage.py migrate`, with django-syzygy's options and an executor that postpones operations."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from importlib import import_module
from typing import Any

from django.apps import apps
from django.core.management import CommandError, find_commands, get_commands
from django.core.management.commands import migrate as django_migrate
from django.db import Error, connections
from django.db.migrations.recorder import MigrationRecorder
from django.db.models.signals import pre_migrate
from syzygy import Stage
from syzygy.management.commands import migrate as syzygy_migrate

from peerupgrade.core.model.names import escape_control_characters
from peerupgrade.integrations.django.apps import APP
from peerupgrade.integrations.django.catalog import VENDORS
from peerupgrade.integrations.django.connections import migration_lock
from peerupgrade.integrations.django.executor import Executor
from peerupgrade.integrations.django.history import History
from peerupgrade.integrations.django.obstacles import deploy_warnings
from peerupgrade.integrations.django.postponed import ROW_PREFIX
from peerupgrade.integrations.django.usage import Occasion

# The databases that this process has locked. A nested `migrate` must not wait for their locks.
_locked: set[object] = set()


class _Migrate(django_migrate.Command):
    """The part that django-syzygy calls in one process, once `--quorum` is reached."""

    def handle(self, *args: Any, is_pre_deploy: bool, is_now: bool, **options: Any) -> None:
        connection = connections[options["database"]]
        if is_pre_deploy and connection.vendor not in VENDORS:
            raise CommandError(
                f"{APP} supports PostgreSQL and SQLite, but not {connection.display_name}."
                ' Replace it by "syzygy" in INSTALLED_APPS.'
            )
        is_reading = options["plan"] or options["check_unapplied"]
        may_delete_lock = options["prune"] or options["migration_name"] == "zero"
        locks_row = bool(_waiting_rows(connection)) and not may_delete_lock
        needs_lock = (locks_row or connection.vendor == "postgresql") and not is_reading
        original = django_migrate.MigrationExecutor  # Django offers no other way to replace it
        executors = []
        occasion = Occasion(connection, is_pre_deploy=is_pre_deploy, is_now=is_now)

        def executor(*given: Any) -> Executor:
            settings = {"occasion": occasion, "is_fake": options["fake"]}
            executors.append(Executor(*given, **settings, warn=self._warn))
            return executors[-1]

        def check_executor(**_: object) -> None:
            if not executors and occasion.postpones:
                raise CommandError(
                    f"The command in {type(self).__module__} has its own MigrationExecutor, which"
                    " would postpone nothing. Let it use the executor of Django's `migrate`."
                )

        django_migrate.MigrationExecutor = executor
        pre_migrate.connect(check_executor)
        try:
            with self._alone(connection, locks_row=locks_row) if needs_lock else nullcontext():
                super().handle(*args, **options)
        finally:
            django_migrate.MigrationExecutor = original
            pre_migrate.disconnect(check_executor)
        if options["verbosity"]:
            self._list_waiting(connection, occasion)

    def _warn(self, line: str) -> None:
        self.stdout.write(escape_control_characters(line), self.style.WARNING)

    @contextmanager
    def _alone(self, connection: Any, *, locks_row: bool) -> Iterator[None]:
        """Keep other commands and the members of the cluster from migrating meanwhile."""
        database = tuple(connection.settings_dict[key] for key in ("HOST", "PORT", "NAME"))
        while database not in _locked:
            with ExitStack() as stack:
                try:
                    is_held = stack.enter_context(migration_lock(connection, locks_row=locks_row))
                except Error:
                    if locks_row:
                        raise
                    self._warn("No second connection can hold a lock, so run only one `migrate`.")
                    break
                if is_held:
                    _locked.add(database)
                    stack.callback(_locked.remove, database)
                    yield
                    return
            self.stdout.write("Waiting for another process that is migrating.")
            time.sleep(2)
        yield

    def _list_waiting(self, connection: Any, occasion: Occasion) -> None:
        if not (rows := _waiting_rows(connection)):
            return
        history = History(connection)
        known = {one.row: str(one) for one in history.waiting()}
        self.stdout.write("Postponed until the old release is gone:", self.style.MIGRATE_HEADING)
        for app, name in rows:
            foreign = f"{app.removeprefix(ROW_PREFIX)} ({name.rpartition(' #')[0]})"
            line = known.get((app, name), f"{foreign}, which only another release can run")
            self.stdout.write(f"  {line}")
        if explanation := occasion.explanation:
            self.stdout.write(explanation)
        for warning in deploy_warnings(connection, history.waiting(), history.state()):
            self._warn(warning)


class Command(syzygy_migrate.Command, _Migrate):
    """Django finds the command by this name."""

    def __new__(cls, *_args: Any, **_options: Any) -> Any:
        """Include the command of another app, because Django runs only that of the first app."""
        if cls is not Command or not (hidden := _hidden_command()):
            return super().__new__(cls)
        if issubclass(hidden, cls):
            return super().__new__(hidden)
        if not issubclass(hidden, django_migrate.Command):
            sys.stderr.write(
                f"The command in {hidden.__module__} is skipped. To run it together with that of"
                " peerupgrade, derive it from Django's `migrate`.\n"
            )
            return super().__new__(cls)
        # The other app's command becomes a base class, so that it cannot reach Django's command
        # without our executor.
        return super().__new__(type("Command", (cls, hidden), {"__module__": hidden.__module__}))

    def add_arguments(self, parser: Any) -> None:
        """Add the option `--now`."""
        super().add_arguments(parser)
        parser.add_argument(
            "--now",
            action="store_true",
            dest="is_now",
            help="Run every operation at once, including those that wait, even if a member of the"
            " cluster is running. Use it only once the old release is gone for good.",
        )

    def handle(self, *args: Any, **options: Any) -> None:
        """Run the command. django-syzygy must not trim the plan, so it is not told the stage."""
        is_pre_deploy = options.pop("stage") is Stage.PRE_DEPLOY
        if is_pre_deploy and options["is_now"]:
            raise CommandError("--pre-deploy postpones what --now runs at once. Give only one.")
        super().handle(*args, stage=Stage.POST_DEPLOY, is_pre_deploy=is_pre_deploy, **options)


def _hidden_command() -> Any:
    """Return the class of the command that the project would have without our app; or None."""
    if get_commands()["migrate"] != APP:
        return None
    for app in apps.get_app_configs():
        if app.name not in (APP, "syzygy") and "migrate" in find_commands(f"{app.path}/management"):
            found = import_module(f"{app.name}.management.commands.migrate").Command
            return None if found is django_migrate.Command else found
    return None


def _waiting_rows(connection: Any) -> list[tuple[str, str]]:
    rows = MigrationRecorder(connection).applied_migrations()
    return [row for row in rows if row[0].startswith(ROW_PREFIX)]
