"""Deploys releases of Django migrations in this process, and uses the database as they would.

The reference is Django alone: its own command `migrate`, and the models that it builds from the
migrations of each release. A release is a dictionary from the key of a migration to its class.
"""

import datetime as dt
import io
import uuid
from contextlib import contextmanager
from copy import deepcopy
from itertools import count
from unittest import mock

from django.core.management import CommandError, call_command
from django.core.management.commands import migrate as django_migrate
from django.db import connection, migrations, models
from django.db.migrations.loader import MigrationLoader
from django.db.migrations.recorder import MigrationRecorder
from django.test import override_settings
from django.utils import timezone
from syzygy import Stage

from peerupgrade.integrations.django import pending

ID = ("id", models.AutoField(primary_key=True))
_numbers = count(1)
_VALUES = {
    models.BooleanField: lambda n: bool(n % 2),
    models.IntegerField | models.FloatField: lambda n: n % 32000,
    models.DecimalField: lambda n: n % 9,
    models.DateTimeField: lambda _: timezone.now(),
    models.DateField: lambda n: dt.date.fromordinal(700000 + n),
    models.TimeField: lambda _: dt.time(),
    models.DurationField: lambda n: dt.timedelta(seconds=n),
    models.UUIDField: lambda _: uuid.uuid4(),
    models.JSONField: lambda n: {"n": n},
    models.BinaryField: lambda n: b"%d" % n,
    models.GenericIPAddressField: lambda _: "127.0.0.1",
}


def then(release, /, *operations, **attributes):
    """Return a release with one more migration."""
    attributes = {"operations": operations, "dependencies": list(release)[-1:]} | attributes
    migration = type("Migration", (migrations.Migration,), attributes)
    return release | {("club", f"m{len(release)}"): migration}


def sql(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else None


@contextmanager
def installed(release):
    def load_disk(loader):
        loader.disk_migrations = {key: kind(key[1], key[0]) for key, kind in release.items()}
        loader.migrated_apps, loader.unmigrated_apps = {app for app, _ in release}, set()
        for migration in loader.disk_migrations.values():  # Django changes fields in place
            migration.operations = deepcopy(migration.operations)

    with mock.patch.object(MigrationLoader, "load_disk", load_disk):
        yield


def migrate(release, *words, command="migrate"):
    output = io.StringIO()
    with installed(release):
        call_command(command, *words, stdout=output, skip_checks=True)
    return output.getvalue()


def state_of(release):
    with installed(release):
        return MigrationLoader(None).project_state()


def deploy(release):
    """Run `migrate --pre-deploy`. Follow the advice of a refusal, and return that refusal or ""."""
    before = schema(), recorded()
    try:
        migrate(release, "--pre-deploy")
    except CommandError as error:
        refusal = str(error)
    else:
        return ""
    assert (schema(), recorded()) == before
    names = [name for name in map(".".join, release) if f'"{name}": Stage.PRE_DEPLOY' in refusal]
    with override_settings(MIGRATION_STAGES_OVERRIDE=dict.fromkeys(names, Stage.PRE_DEPLOY)):
        migrate(release, "--pre-deploy")
    return refusal


def finish(release, choose=lambda ready: ready[0]):
    """Run what waits as a member would, in any order that the migrations are said to allow."""
    with installed(release):
        announced = {one.key for one in pending.post_deploy_migrations("default")}
        while waiting := pending.read_pending("default"):
            chosen = choose([one for one in waiting if not one.needs])
            assert chosen.key in announced
            assert pending.apply("default", chosen.key)


def recorded():
    return set(MigrationRecorder(connection).applied_migrations())


def wipe():
    cascade = "CASCADE" if connection.vendor == "postgresql" else ""
    with connection.constraint_checks_disabled(), connection.cursor() as cursor:
        for table in connection.introspection.table_names():
            cursor.execute(f'DROP TABLE "{table}" {cascade}')


def schema():
    """Return the columns, indexes and constraints, without defaults and names of constraints."""
    found, look = {}, connection.introspection
    aspects = ("columns", "primary_key", "unique", "foreign_key", "check", "index")
    with connection.cursor() as cursor:
        for table in look.table_names():
            constraints = look.get_constraints(cursor, table).values()
            found[table] = sorted(str([one[aspect] for aspect in aspects]) for one in constraints)
            for column in look.get_table_description(cursor, table):
                found[f"{table}.{column.name}"] = column[1:7]
    return found


def plain_result(releases):
    """Return the schema and the records that Django alone arrives at, and empty the database."""
    wipe()
    for release in releases:
        migrate(release, command=django_migrate.Command())
    result = schema(), recorded()
    wipe()
    return result


class Program:
    """A release that uses all its models."""

    def __init__(self, release):
        every = state_of(release).apps.get_models()
        self.models = [one for one in every if one._meta.managed and not one._meta.proxy]

    def value(self, field):
        number = next(_numbers)
        for kind, make in _VALUES.items():
            if isinstance(field, kind):
                return make(number)
        return str(number)[-(field.max_length or 9) :]

    def _create(self, model, rows, depth=0):
        values = {}
        for field in model._meta.concrete_fields:
            if field.auto_created or isinstance(field, models.AutoField):
                continue
            if not field.is_relation:
                if not getattr(field, "generated", False):
                    values[field.name] = self.value(field)
            elif not field.null or not depth:
                values[field.name] = self._create(field.related_model, rows, depth + 1)
        rows.append(model._base_manager.create(**values))
        return rows[-1]

    def insert(self):
        """Insert rows with all their relations, and return each after those that it refers to."""
        rows = []
        for model in self.models * 2:
            row = self._create(model, rows)
            for field in model._meta.many_to_many:
                if field.remote_field.through._meta.auto_created:
                    getattr(row, field.name).add(self._create(field.related_model, rows, 1))
        return rows

    def read(self):
        """Return every value by its table, row and field."""
        found = {}
        for model in self.models:
            for name in (one.name for one in model._meta.many_to_many):
                pairs = model._base_manager.order_by().values_list("pk", name)
                found[model._meta.db_table, name] = set(pairs)
            for row in model._base_manager.order_by():
                for field in model._meta.concrete_fields:
                    found[model._meta.db_table, row.pk, field.name] = getattr(row, field.attname)
        return found

    def change(self, rows):
        """Update and then delete rows, which another release may have inserted."""
        own = {model._meta.db_table: model for model in self.models}
        for row in reversed(rows):
            if model := own.get(row._meta.db_table):
                for found in model._base_manager.order_by().filter(pk=row.pk):
                    found.save()
                    found.delete()

    def work(self):
        rows = self.insert()
        self.read()
        self.change(rows)


def roll_out(previous, release):
    """Deploy a release beside the previous one, and check both. Return the refusal, or ""."""
    old, new = Program(previous), Program(release)
    rows = old.insert()
    values = old.read()
    refusal = deploy(release)
    if not refusal:
        now = old.read()
        assert {key: now[key] for key, value in values.items() if value is not None} == {
            key: value for key, value in values.items() if value is not None
        }
        rows += old.insert()
        rows += new.insert()
        old.work()
    new.work()
    new.change(rows)
    return refusal
