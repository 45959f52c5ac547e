"""Generated histories in which both releases write, and every accepted value must be found again.

A fact is something that users know about an item, whichever column holds it at the moment. An
operator skips some releases, and follows the ways on that a refusal prints. The
variable SEEDS chooses the histories. `test_django.py` runs them in a process of their own.
"""

import os
import random
import re
import uuid
from contextlib import suppress
from itertools import count
from textwrap import dedent

import django
import pytest
from django.core.management import CommandError
from django.db import DatabaseError, connection, models
from django.db import migrations as m
from django.test import override_settings
from syzygy import Stage

from tests.support import django_deploys as deploys
from tests.support.django_deploys import ID, sql, then

django.setup()

NOTHING = m.RunPython(m.RunPython.noop)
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

    def __init__(self, author, *, may_break=False):
        self.migrations, self.facts = author.migrations, dict(author.facts)
        self.tokens, self.has_view = list(author.tokens), author.has_view
        self.may_break = may_break
        self.items = deploys.state_of(self.migrations).apps.get_model("club.Item").objects


def number():
    return models.IntegerField(default=0, db_index=True)


def count_fields(apps, _):
    """This copies nothing, but a search for names cannot know that."""
    return len(apps.get_model("club.Item")._meta.fields)


class Author:
    """Each edit takes a fact and its column, and yields the releases that it needs."""

    def __init__(self, seed):
        self.random, self.tokens, self.has_view = random.Random(seed), [], False
        self.names = (f"f{first}{second}" for first in "qx" for second in "abcdefghijklm")
        self.facts = {name: [name] for _, name in zip(range(7), self.names, strict=False)}
        self.copies, self.may_wait = set(), set()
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
        self.copies.add((f"club.m{len(self.migrations)}", old))
        return self.random.choice(self.ways_to_copy(old, new))

    def ways_to_copy(self, old, new):
        def at_once(apps, _):
            apps.get_model("club.Item").objects.update(**{new: models.F(old)})

        def one_by_one(apps, _):
            for item in apps.get_model("club.Item").objects.all():
                setattr(item, new, getattr(item, old))
                item.save()

        by_sql = m.RunSQL(f"UPDATE club_item SET {new} = {old}")
        return [m.RunPython(at_once), m.RunPython(one_by_one), by_sql]

    def drop(self, column):
        operations = [m.RemoveField("item", column)]
        if connection.vendor == "postgresql" and (self.has_view or self.random.random() < 0.3):
            create = m.RunSQL("CREATE VIEW report AS SELECT * FROM club_item")
            operations = [m.RunSQL("DROP VIEW IF EXISTS report"), *operations, create]
            self.has_view = True
        self.write(*operations)

    def perhaps_write_harmless_code(self):
        if self.random.random() < 0.6:
            self.write(m.RunPython(count_fields))

    def remove(self, fact, old):
        del self.facts[fact]
        self.perhaps_write_harmless_code()
        self.drop(old)
        yield Release(self)

    def move_at_once(self, fact, old):
        self.facts[fact] = [new := next(self.names)]
        self.write(m.AddField("item", new, number()))
        self.perhaps_write_harmless_code()
        for stage in self.random.choice([[None], [Stage.POST_DEPLOY], [None, Stage.POST_DEPLOY]]):
            self.write(self.copy(old, new), stage=stage)
        self.drop(old)
        yield Release(self, may_break=True)

    def move_as_the_guide_says(self, fact, old):
        self.facts[fact] = [old, new := next(self.names)]
        self.write(m.AddField("item", new, number()))
        self.write(self.copy(old, new), stage=Stage.POST_DEPLOY)
        yield Release(self)
        yield from self.switch(fact, old, new)

    def move_without_a_stage(self, fact, old):
        """The author adds the field and fills it in one migration, as with Django alone."""
        self.facts[fact] = [old, new := next(self.names)]
        self.may_wait.add(f"m{len(self.migrations)}")
        self.write(m.AddField("item", new, number()), self.copy(old, new))
        yield Release(self)
        yield from self.switch(fact, old, new)

    def move_through_another_column(self, fact, old):
        """The author forgets that the second copy has to wait, too."""
        self.facts[fact] = [old, between := next(self.names), new := next(self.names)]
        self.write(*(m.AddField("item", name, number()) for name in (between, new)))
        self.write(self.copy(old, between), stage=Stage.POST_DEPLOY)
        self.may_wait.add(f"m{len(self.migrations)}")
        self.write(self.copy(between, new))
        yield Release(self)
        yield from self.switch(fact, old, new)

    def switch(self, fact, old, new):
        self.facts[fact] = [new, old]
        self.write(NOTHING)
        self.write(NOTHING, stage=Stage.POST_DEPLOY)
        yield Release(self)
        self.facts[fact] = [new]
        self.write(NOTHING)
        self.drop(old)
        yield Release(self)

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
        chosen = self.random.sample(edits * 2, 3)
        chosen += [self.move_through_another_column, self.move_without_a_stage]
        for edit in self.random.sample(chosen, 5):
            fact = self.random.choice(list(self.facts))
            yield from edit(fact, self.facts[fact][0])


class Users:
    """They remember every write that a release has accepted."""

    def __init__(self, seed):
        self.random, self.numbers, self.accepted = random.Random(seed), count(1), {}
        self.shared_tokens = set()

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

    def save_again(self, release):
        """Load and save items, which spreads an outdated value. The others still need the copy."""
        some = release.items.filter(pk__in=[key for key in self.accepted if key % 3])
        for read, *others in release.facts.values():
            some.update(**dict.fromkeys(others, models.F(read)))

    def check(self, release):
        rows = {row["id"]: row for row in release.items.values()}
        for fact, (column, *_) in release.facts.items():
            found = {key: row[column] for key, row in rows.items()}
            assert found == {key: facts[fact] for key, facts in self.accepted.items()}
        for name in set(release.tokens) - self.shared_tokens:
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


class Operator:
    """Knows which migrations really copy, and otherwise only what a refusal says."""

    def __init__(self, seed, is_patient):
        author, self.users, self.is_patient = Author(seed), Users(seed), is_patient
        self.history, self.copies = list(author.history()), author.copies
        self.running, self.settings = self.history[0], {}
        self.may_wait = author.may_wait

    def refusal_of(self, release):
        try:
            with override_settings(**self.settings):
                attended(lambda one: deploys.migrate(one, "--pre-deploy"), release)
        except CommandError as error:
            return str(error)
        return ""

    def paste(self, refusal, name):
        block = re.search(rf"(?ms)^  {name} = .*?^  [\]}}]", refusal)[0]
        exec(dedent(block), {"Stage": Stage}, self.settings)

    def follow(self, refusal, new):
        """Take a way on, and return its name. The patient operator keeps the old release well."""
        named = set(re.findall(r"code in (\S+) may copy the column club_item\.(\w+)", refusal))
        applied, doubted = set(map(".".join, deploys.recorded())), {one[1] for one in named}
        assert named >= {one for one in self.copies if one[1] in doubted and one[0] not in applied}
        following = self.history[self.history.index(self.running) + 1]
        rule = re.search(r"Drop the (\w+) (\w+)", refusal)
        if rule and (self.is_patient or "Nothing was changed" not in refusal):
            drop = "DROP INDEX" if rule[1] == "index" else "ALTER TABLE club_item DROP CONSTRAINT"
            sql(f"{drop} {rule[2]}")
            return "drop the rule"
        filling = re.findall(r"(?m)^  club\.(\w+) .*It may fill.*\n.*put `(.*?)`", refusal)
        for name, line in filling:
            if name in self.may_wait:
                exec(f"edited.{line}", {"Stage": Stage, "edited": new.migrations["club", name]})
                return "safe form"
        if self.is_patient:
            for name, line in re.findall(r"(?m)^  club\.(\w+) .*\n.*too, with `(.*?)`", refusal):
                if name in self.may_wait:
                    exec(f"edited.{line}", {"Stage": Stage, "edited": new.migrations["club", name]})
                    return "wait, too"
            if "Deploy again once that has run" in refusal:
                attended(deploys.finish, self.running)
                return "wait"
            is_copy = {f"club.{name}" for name, _ in filling} & dict(self.copies).keys()
            if "MIGRATION_DOES_NOT_COPY" in refusal and not (is_copy or named & self.copies):
                self.paste(refusal, "MIGRATION_DOES_NOT_COPY")
                return "answer"
            if following is not new:
                self.deploy(following)
                return "skip nothing"
            assert new.may_break, refusal
        # Like plain `migrate`, this gives one token to all rows if it adds and requires the field.
        self.users.shared_tokens |= set(re.findall(r"club_item\.(\w+) has no default", refusal))
        if "MIGRATION_STAGES_OVERRIDE" in refusal:
            self.paste(refusal, "MIGRATION_STAGES_OVERRIDE")
            # Even without a stop, a write must fail if its column is dropped right after its copy.
            must_stop = "Stop the old release first" in refusal and "It needs" in refusal
            return "stop" if must_stop else "accept errors"
        assert "stop the old release, and run plain `migrate`" in refusal
        attended(deploys.migrate, new)
        self.users.shared_tokens |= set(new.tokens) - set(self.running.tokens)  # as Django alone
        return "stop"

    def deploy(self, new):
        users, ways = self.users, []
        users.write(self.running)
        while refusal := self.refusal_of(new):
            assert len(ways) < 15, f"the advice never ends: {refusal}"
            users.write(self.running)
            ways.append(self.follow(refusal, new))
            print(f"followed: {ways[-1]}")
        for release in [new] if "stop" in ways else [self.running, new] * 2:
            may_fail = release is not new and "accept errors" in ways
            users.write(release, may_fail=may_fail)
            with suppress(DatabaseError if may_fail else ()):
                users.save_again(release)
        users.check(new)
        self.running = new


@pytest.mark.parametrize("is_patient", [True, False])
@pytest.mark.parametrize("seed", range(*map(int, os.environ.get("SEEDS", "0-2").split("-"))))
def test_every_accepted_write_is_found_in_the_end(seed, is_patient):
    operator, chance = Operator(seed, is_patient), random.Random(seed).random
    first, *between, last = operator.history
    deploys.deploy(first.migrations)
    for new in [*(one for one in between if chance() < 0.7), last]:
        operator.deploy(new)
        if new is last or chance() < 0.6:
            attended(deploys.finish, new)
            operator.users.write(new)
            operator.users.check(new)
    assert deploys.recorded() == set(last.migrations)
    for name in operator.may_wait if is_patient else ():
        assert last.migrations["club", name].stage is Stage.POST_DEPLOY


@pytest.mark.parametrize("is_skipped", [False, True])
@pytest.mark.parametrize("kind", range(3), ids=["at once", "one by one", "by SQL"])
def test_a_copy_that_is_told_to_wait_too_misses_no_write(kind, is_skipped):
    """The second copy reads what the first one fills. Only the author can take this way on."""
    author, users = Author(0), Users(0)
    old, between, last = next(iter(author.facts)), next(author.names), next(author.names)
    running = Release(author)
    deploys.migrate(running.migrations)
    users.write(running)

    author.facts[old] = [old, between]
    author.write(m.AddField("item", between, number()))
    author.write(author.ways_to_copy(old, between)[kind], stage=Stage.POST_DEPLOY)
    if not is_skipped:
        running = Release(author)
        deploys.migrate(running.migrations, "--pre-deploy")

    author.facts[old] = [old, between, last]
    author.write(m.AddField("item", last, number()))
    copy = author.ways_to_copy(between, last)[kind]
    with pytest.raises(CommandError) as refusal:
        deploys.migrate(then(author.migrations, copy), "--pre-deploy")
    users.write(running)
    line = re.search("let this migration wait, too, with `(.*?)`", str(refusal.value))[1]
    exec(line, {"Stage": Stage}, attributes := {})
    author.write(copy, **attributes)

    new = Release(author)
    deploys.migrate(new.migrations, "--pre-deploy")
    for release in [new, running] * 2:
        users.write(release)
        users.check(running)
        users.check(new)
    deploys.finish(new.migrations, choose=lambda ready: ready[-1])
    users.write(new)
    author.facts[old] = [last]
    users.check(Release(author))
    assert deploys.recorded() == set(new.migrations)
