"""Generated histories in which both releases write, and every accepted value must be found again.

A fact is something that users know about an item, whichever column holds it at the moment. The
variable SEEDS chooses the histories. `test_django.py` runs them in a process of their own.
"""

import os
import random
import uuid
from itertools import count, pairwise

import django
import pytest
from django.core.management import CommandError
from django.db import DatabaseError, connection, models
from django.db import migrations as m
from syzygy import Stage

from tests.support import django_deploys as deploys
from tests.support.django_deploys import ID, sql, then

django.setup()

GUARDS = [
    "CREATE UNIQUE INDEX guard_{0} ON club_item ({0}) WHERE {0} >= 0",
    "CREATE UNIQUE INDEX guard_{0} ON club_item (coalesce({0}, 0))",
    "ALTER TABLE club_item ADD CHECK ({0} > 0)",
    "ALTER TABLE club_item ADD CHECK ({0} IS NOT NULL AND {0} > 0)",
]


@pytest.fixture(autouse=True)
def _clean():
    deploys.wipe()
    yield
    deploys.wipe()
    connection.close()


class Release:
    """It writes each fact to all its columns, and reads the first of them."""

    def __init__(self, author, *, may_be_refused=False, must_finish=False):
        self.migrations, self.facts = author.migrations, dict(author.facts)
        self.tokens, self.has_view = list(author.tokens), author.has_view
        self.may_be_refused, self.must_finish = may_be_refused, must_finish
        self.items = deploys.state_of(self.migrations).apps.get_model("club.Item").objects


def number():
    return models.IntegerField(default=0, db_index=True)


class Author:
    """Each edit takes a fact and its column, and yields the releases that it needs."""

    def __init__(self, seed):
        self.random, self.tokens, self.has_view = random.Random(seed), [], False
        self.names = (f"f{first}{second}" for first in "qx" for second in "abcdefghijklm")
        self.facts = {name: [name] for _, name in zip(range(7), self.names, strict=False)}
        self.guarded = self.random.sample(list(self.facts), 4)
        guards = GUARDS if connection.vendor == "postgresql" else GUARDS[:2]
        self.migrations = then(
            {},
            m.CreateModel("Item", [ID, *((name, number()) for name in self.facts)]),
            *(m.RunSQL(self.random.choice(guards).format(name)) for name in self.guarded),
        )

    def write(self, *operations, **attributes):
        self.migrations = then(self.migrations, *operations, **attributes)

    def copy(self, old, new):
        def at_once(apps, _):
            apps.get_model("club.Item").objects.update(**{new: models.F(old)})

        def one_by_one(apps, _):
            for item in apps.get_model("club.Item").objects.all():
                setattr(item, new, getattr(item, old))
                item.save()

        by_sql = m.RunSQL(f"UPDATE club_item SET {new} = {old}")
        return self.random.choice([m.RunPython(at_once), m.RunPython(one_by_one), by_sql])

    def drop(self, column):
        operations = [m.RemoveField("item", column)]
        if connection.vendor == "postgresql" and (self.has_view or self.random.random() < 0.3):
            create = m.RunSQL("CREATE VIEW report AS SELECT * FROM club_item")
            operations = [m.RunSQL("DROP VIEW IF EXISTS report"), *operations, create]
            self.has_view = True
        self.write(*operations)

    def remove(self, fact, old):
        del self.facts[fact]
        self.drop(old)
        yield Release(self, may_be_refused=old in self.guarded)

    def move_at_once(self, fact, old):
        self.facts[fact] = [new := next(self.names)]
        self.write(m.AddField("item", new, number()))
        for stage in self.random.choice([[None], [Stage.POST_DEPLOY], [None, Stage.POST_DEPLOY]]):
            self.write(self.copy(old, new), stage=stage)
        self.drop(old)
        yield Release(self, may_be_refused=True)

    def move_as_the_guide_says(self, fact, old):
        self.facts[fact] = [old, new := next(self.names)]
        self.write(m.AddField("item", new, number()))
        self.write(self.copy(old, new), stage=Stage.POST_DEPLOY)
        yield Release(self, must_finish=True)
        self.facts[fact] = [new, old]
        yield Release(self)
        self.facts[fact] = [new]
        self.drop(old)
        yield Release(self, may_be_refused=old in self.guarded)

    def add_token(self, *_):
        name = next(self.names)
        self.write(m.AddField("item", name, models.UUIDField(null=True)))
        yield Release(self)
        self.write(m.AlterField("item", name, models.UUIDField(default=uuid.uuid4)))
        self.tokens.append(name)
        yield Release(self)

    def history(self):
        yield Release(self)
        edits = [self.remove, self.move_at_once, self.move_as_the_guide_says, self.add_token]
        for edit in self.random.sample(edits * 2, 5):
            fact = self.random.choice(list(self.facts))
            yield from edit(fact, self.facts[fact][0])


class Users:
    """They remember every write that a release has accepted."""

    def __init__(self, seed):
        self.random, self.numbers, self.accepted = random.Random(seed), count(1), {}

    def write(self, release, *, may_fail=False):
        for key in (None, None, self.random.choice([None, *self.accepted])):
            facts = {fact: next(self.numbers) for fact in release.facts}
            try:
                item = release.items.get(pk=key) if key else release.items.model()
                vars(item).update({one: facts[f] for f in facts for one in release.facts[f]})
                item.save()
            except DatabaseError:
                if not may_fail:
                    raise
            else:
                self.accepted[item.pk] = facts

    def check(self, release):
        rows = {row["id"]: row for row in release.items.values()}
        for fact, (column, *_) in release.facts.items():
            found = {key: row[column] for key, row in rows.items()}
            assert found == {key: facts[fact] for key, facts in self.accepted.items()}
        for name in release.tokens:
            tokens = [row[name] for row in rows.values() if row[name]]
            assert len(set(tokens)) == len(tokens)
        if release.has_view:
            assert sql("SELECT count(*) FROM report") == [(len(rows),)]


def attended(step, release):
    """Take a step. If a view is said to be in the way, replace it as an operator would."""
    try:
        return step(release.migrations)
    except CommandError as error:
        if "view report" not in str(error):
            raise
    sql("DROP VIEW report; CREATE VIEW report AS SELECT id FROM club_item")
    return step(release.migrations)


@pytest.mark.parametrize("seed", range(*map(int, os.environ.get("SEEDS", "0-2").split("-"))))
def test_every_accepted_write_is_found_in_the_end(seed):
    history, users = list(Author(seed).history()), Users(seed)
    deploys.deploy(history[0].migrations)
    for old, new in pairwise(history):
        users.write(old)
        refusal = attended(deploys.deploy, new)
        assert new.may_be_refused or not refusal, refusal
        for release in (old, new, old, new):
            users.write(release, may_fail=release is old and bool(refusal))
        users.check(new)
        if new.must_finish or new is history[-1] or users.random.random() < 0.6:
            attended(deploys.finish, new)
            users.write(new)
            users.check(new)
    assert deploys.recorded() == set(history[-1].migrations)
