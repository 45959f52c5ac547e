"""Generated histories of migrations. `test_django.py` runs them in a process of their own.

Each pull request edits the models, and Django or django-syzygy writes its migrations. The variable
SEEDS chooses the histories, as in "0-100".
"""

import os
import random
from contextlib import suppress
from itertools import count, pairwise

import django
import pytest
from django.core.management.color import no_style
from django.db import connection, migrations, models
from django.db.migrations.autodetector import MigrationAutodetector
from django.db.migrations.loader import MigrationLoader
from django.db.migrations.questioner import MigrationQuestioner
from django.db.migrations.state import ProjectState
from django.utils import timezone
from syzygy.autodetector import MigrationAutodetector as SyzygyAutodetector

from tests.support import django_deploys as deploys

django.setup()


@pytest.fixture(autouse=True)
def _disconnect():
    yield
    connection.close()


COLUMNS = [
    lambda: models.BooleanField(default=False),
    lambda: models.IntegerField(default=7, db_index=True),
    lambda: models.IntegerField(null=True),
    lambda: models.PositiveIntegerField(null=True, default=3),
    lambda: models.CharField(max_length=20, blank=True),
    lambda: models.CharField(max_length=20, default="it's 5"),
    lambda: models.CharField(max_length=20, null=True, unique=True),
    lambda: models.TextField(null=True),
    lambda: models.DateTimeField(default=timezone.now),
    lambda: models.JSONField(default=dict),
]
REQUIRED = [models.IntegerField, models.TextField, lambda: models.SlugField(unique=True)]


def changed(field, kind=None, **options):
    return (kind or type(field))(**field.deconstruct()[3] | options)


def save_every_row(apps, _):
    for model in apps.get_models():
        for row in model.objects.all():
            row.save()


class Author:
    """Edits models at random. Each edit returns operations that say what the models should be."""

    def __init__(self, seed):
        self.random, self.numbers, self.release = random.Random(seed), count(10), {}
        self.state, self.removed = ProjectState(), []
        # Under Django 4.2, django-syzygy itself writes invalid SQL for some of these defaults.
        self.uses_syzygy = seed % 3 == 2 and django.VERSION >= (5,)

    def name(self, prefix):
        return f"{prefix}{next(self.numbers)}"

    def fields(self, model, kind=models.Field):
        """Return at most one field that no index or constraint names."""
        options = model.options
        groups = [one.fields for one in (*options["indexes"], *options["constraints"])]
        used = {"id"}.union(*groups, *options.get("unique_together", ()))
        free = [
            one for one in model.fields.items() if one[0] not in used and isinstance(one[1], kind)
        ]
        return self.random.sample(free, min(1, len(free)))

    def relation(self, null):
        to = ".".join(self.random.choice(list(self.state.models)))
        kind = self.random.choice([models.ForeignKey, models.OneToOneField, models.ManyToManyField])
        options = (
            {} if kind is models.ManyToManyField else {"on_delete": models.CASCADE, "null": null}
        )
        return kind(to, related_name=self.name("r"), **options)

    def create_model(self, _):
        fields = [make() for make in self.random.sample(COLUMNS + REQUIRED, 4)]
        fields += [self.relation(null=False)] if self.state.models else []
        named = [(self.name("f"), field) for field in fields]
        yield migrations.CreateModel(
            self.name("M"), [("id", models.AutoField(primary_key=True)), *named]
        )

    def delete_model(self, model):
        if len(self.state.models) > 2:
            for other in self.state.models.values():
                for name, field in other.fields.items():
                    if (
                        field.is_relation
                        and field.remote_field.model.lower() == f"club.{model.name_lower}"
                    ):
                        yield migrations.RemoveField(other.name, name)
            yield migrations.DeleteModel(model.name)

    def add_field(self, model):
        yield migrations.AddField(model.name, self.name("f"), self.random.choice(COLUMNS)())

    def add_relation(self, model):
        yield migrations.AddField(model.name, self.name("f"), self.relation(null=True))

    def remove_field(self, model):
        for name, _ in self.fields(model):
            self.removed.append((model.name_lower, name))
            yield migrations.RemoveField(model.name, name)

    def switch_null(self, model):
        for name, field in self.fields(model, models.IntegerField | models.TextField):
            default = 1 if isinstance(field, models.IntegerField) else "1"
            yield migrations.AlterField(
                model.name, name, changed(field, null=not field.null, default=default)
            )

    def widen(self, model):
        for name, field in self.fields(model, models.CharField):
            yield migrations.AlterField(
                model.name, name, changed(field, max_length=field.max_length + 9)
            )

    def switch_index(self, model):
        if indexes := model.options["indexes"]:
            yield migrations.RemoveIndex(model.name, indexes[0].name)
        for name, _ in self.fields(model, models.IntegerField | models.CharField):
            yield migrations.AddIndex(model.name, models.Index(fields=[name], name=self.name("i")))

    def switch_unique(self, model):
        names = [name for name, _ in self.fields(model, models.IntegerField)]
        yield migrations.AlterUniqueTogether(model.name, {("id", name) for name in names})

    def rename_field(self, model):
        for name, _ in self.fields(model):
            yield migrations.RenameField(model.name, name, self.name("f"))

    def rename_model(self, model):
        yield migrations.RenameModel(model.name, self.name("M"))

    def retype(self, model):
        for name, field in self.fields(model, models.IntegerField):
            yield migrations.AlterField(
                model.name, name, changed(field, models.TextField, default="1")
            )

    def reuse_name(self, _):
        for model, name in self.removed[-1:]:
            if ("club", model) in self.state.models:
                self.removed.pop()
                field = self.random.choice([self.relation(null=True), COLUMNS[1]()])
                yield migrations.AddField(model, name, field)

    def _edit(self, edit):
        operations = list(edit(self.random.choice(list(self.state.models.values()) or [None])))
        for operation in operations:
            operation.state_forwards("club", self.state)
        return operations

    def _write(self, operations):
        attributes = {"operations": operations, "dependencies": list(self.release)[-1:]}
        migration = type("Migration", (migrations.Migration,), attributes)
        self.release = self.release | {("club", f"{len(self.release) + 1:04}_change"): migration}

    def pull_request(self, edits):
        for edit in edits:
            self._edit(edit)
        written = self._detect(MigrationAutodetector)
        if self.uses_syzygy:
            with suppress(ValueError):  # it cannot order the deletion of some related models
                written = self._detect(SyzygyAutodetector, style=no_style())
        for migration in written:
            self._write(migration.operations)

    def _detect(self, detector, **options):
        states = deploys.state_of(self.release), self.state.clone()
        questioner = MigrationQuestioner(specified_apps={"club"})
        with deploys.installed(self.release):
            graph = MigrationLoader(None).graph
        return detector(*states, questioner, **options).changes(graph).get("club", ())

    def next_release(self):
        """Return a release, and whether it has an edit that may be unsafe in any order."""
        safe = [self.create_model, self.delete_model, self.add_relation, self.widen]
        safe += [self.switch_index, self.switch_unique]
        safe += [self.add_field, self.remove_field, self.switch_null] * 3
        risky = [self.rename_field, self.rename_model, self.retype, self.reuse_name]
        is_risky = False
        for _ in range(self.random.randint(1, 3)):
            self.pull_request(self.random.choices(safe, k=self.random.randint(1, 3)))
            if self.random.random() < 0.15:
                is_risky = True
                self._write(self._edit(self.random.choice(risky)))
            if self.random.random() < 0.3:
                self._write([migrations.RunPython(save_every_row)])
            self.state = deploys.state_of(self.release)
            for model in self.state.models.values():  # a rename leaves lists, unlike a real model
                if groups := model.options.get("unique_together"):
                    model.options["unique_together"] = set(map(tuple, groups))
        return self.release, is_risky


@pytest.mark.parametrize("seed", range(*map(int, os.environ.get("SEEDS", "1-3").split("-"))))
def test_both_releases_work_and_the_schema_ends_as_with_plain_migrate(seed):
    author = Author(seed)
    author.pull_request([author.create_model] * 3)
    history = [({}, False), (author.release, False), *(author.next_release() for _ in range(5))]
    for key, migration in author.release.items():
        print(key[1], [one.describe() for one in migration.operations])
    expected = deploys.plain_result(release for release, _ in history)

    for (previous, _), (release, is_risky) in pairwise(history):
        print("deploying", max(release))
        refusal = deploys.roll_out(previous, release)
        assert is_risky or not refusal, refusal
        if author.random.random() < 0.5:  # otherwise, the next deploy comes within the bake time
            deploys.finish(release, author.random.choice)
            deploys.Program(release).work()
    deploys.migrate(author.release)
    assert (deploys.schema(), deploys.recorded()) == expected

    deploys.wipe()
    assert not deploys.deploy(author.release)
    assert (deploys.schema(), deploys.recorded()) == expected
    deploys.wipe()
