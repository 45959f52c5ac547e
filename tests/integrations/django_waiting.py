"""What waits must do no harm. `test_django.py` runs these in a process of their own."""

import re
import shlex
import sys
import uuid
from enum import Enum
from functools import partial
from unittest import mock

import django
import pytest
from django.conf import settings
from django.core.checks import run_checks
from django.core.management import CommandError
from django.db import connection, models
from django.db import migrations as m
from django.db.migrations.state import ModelState
from django.db.models import CASCADE, F, Q
from django.forms import model_to_dict
from django.test import override_settings

from peerupgrade.integrations.django import pending
from peerupgrade.integrations.django.apps import APP
from peerupgrade.integrations.django.copies import Code
from tests.integrations.django_operations import (
    FIRST,
    LATE,
    NO_DEFAULT,
    NO_FAX,
    NOTHING,
    REQUIRED,
    add,
    items,
    update,
)
from tests.support import django_deploys as deploys
from tests.support.django_deploys import ID, sql, then

on_postgresql = pytest.mark.skipif(connection.vendor != "postgresql", reason="needs PostgreSQL")
NEW, COPY = add(models.TextField(null=True)), update(new=F("fax"))


@pytest.fixture(autouse=True)
def _clean():
    yield
    sql("DROP VIEW IF EXISTS report")
    deploys.wipe()
    connection.close()


def running(release=FIRST):
    assert not deploys.deploy(release)
    deploys.Program(release).insert()
    return release


def obstacle(release):
    with deploys.installed(release):
        return pending.read_pending("default")[0].obstacle.reason


def read_fax(item):
    return item.fax


THIS_MODULE, COLUMN = sys.modules[__name__], "fax"


class Column(models.TextChoices):
    OLD = "fax"


class Source(Enum):
    FIRST = 1

    def __init__(self, _):
        self.column = "fax"


class Helper:
    LIMIT = 5

    def __init__(self, apps):
        self.values = [one.fax for one in apps.get_model("club.Item").objects.all()]


def import_constants(rows, _):
    from tests.integrations.django_waiting import COLUMN, Column

    return rows.filter(name=COLUMN, kind=Column.OLD)


def import_helper(apps, _):
    from tests.integrations.django_waiting import Helper

    Helper(apps)


def import_helpers(apps, _):
    import club.helpers

    club.helpers.move(apps)


@pytest.mark.parametrize(
    ("code", "field", "may_read"),
    [
        (lambda rows, _: [read_fax(row) for row in rows], "fax", True),
        (lambda rows, _: [read_fax(row) for row in rows], "size", False),
        (partial(lambda row, _, name: row.filter(**{name: 1}), name="fax"), "fax", True),
        (lambda row, _: model_to_dict(row), "fax", True),
        (lambda row, _: row.__dict__, "fax", True),
        (lambda rows, _: rows.values(), "fax", True),
        (lambda rows, _: rows.values("size"), "fax", False),
        (lambda tag, _: tag.owned, "owner", True),
        (lambda tag, _: tag.item_set, "tags", True),
        (lambda tag, _: tag.owned, "", True),
        (lambda apps, _: apps.get_model("club.Item"), "", True),
        (lambda apps, _: apps.get_model("club.Tag").objects.create(n=uuid.uuid4()), "", False),
        (m.RunPython.noop, "fax", False),
        (lambda rows, _: rows.update(a=Column.OLD, b=list(Column), c=Helper.LIMIT), "size", False),
        (lambda rows, _: rows.update(a=THIS_MODULE.COLUMN, b=settings.OLD_COLUMN), "size", False),
        (lambda rows, _: rows.update(a=F(Source.FIRST.column)), "fax", True),
        (lambda row, _: Text.ONE.read(row), "fax", True),
        (import_constants, "size", False),
        (import_constants, "fax", True),
        (lambda rows, _: rows.update(a=F(Column.OLD)), "fax", True),
        (lambda rows, _: rows.update(a=F(settings.OLD_COLUMN)), "fax", True),
        (lambda apps, _: Helper(apps), "fax", True),
        (lambda apps, _: THIS_MODULE.Helper(apps), "fax", True),
        (import_helper, "fax", True),
        (import_helpers, "fax", True),
        ([('UPDATE club_item SET new = "fax" || %s', ["a"])], "fax", True),
        ("INSERT INTO archive SELECT * FROM club_item", "fax", True),
        ("SELECT move_everything()", "fax", True),
        ("UPDATE club_item SET size = size * 2", "fax", False),
        ("DROP INDEX by_fax; ALTER TABLE club_item DROP CONSTRAINT has_fax", "fax", False),
    ],
)
@override_settings(OLD_COLUMN="fax")
def test_which_code_may_copy(code, field, may_read):
    model = deploys.state_of(FIRST).models["club", "item"]
    operation = m.RunPython(code) if callable(code) else m.RunSQL(code)
    assert Code(operation).may_read(model, field, follows_app=True) == may_read


class Methods:
    column = property(lambda _: "fax")

    def read(self, item):
        return self._look(item)

    def _look(self, item):
        return item.fax

    @classmethod
    def first(cls, items):
        return items[0].fax


class Text(Methods, models.TextChoices):
    ONE = "one"


class Integer(Methods, models.IntegerChoices):
    ONE = 1


@pytest.mark.parametrize(
    "constant",
    [Text, Text.ONE, Integer.ONE]
    + [type(f"Own{kind.__name__}", (Methods, kind), {})() for kind in (str, tuple, dict)],
    ids=lambda constant: type(constant).__name__,
)
def test_the_methods_of_a_constant_may_copy_if_the_code_names_them(constant):
    model = deploys.state_of(FIRST).models["club", "item"]

    def may_read(code, field="fax"):
        return Code(m.RunPython(code)).may_read(model, field, follows_app=True)

    assert may_read(lambda row, _: constant.read(row))
    assert may_read(lambda rows, _: constant.first(rows))
    assert may_read(lambda rows, _: rows.update(new=F(constant.column)))
    assert not may_read(lambda row, _: (constant.read(row), constant.first([row])), "size")
    assert not may_read(lambda rows, _: rows.update(new=constant))


def test_a_name_is_not_taken_for_a_harmless_statement():
    assert Code(update(drop=F("comment"))).mentions("drop")
    assert Code(m.RunPython(lambda row, _: row.comment)).mentions("comment")


@pytest.mark.parametrize(
    ("release", "gone"),
    [
        (then(FIRST, NEW, COPY, NO_FAX), "club_item.fax"),
        (then(then(FIRST, NEW, COPY), NO_FAX, stage=LATE), "club_item.fax"),
        (then(then(FIRST, NEW), COPY, NO_FAX, stage=LATE), "club_item.fax"),
        (then(FIRST, m.RunSQL("SELECT n FROM club_label"), m.DeleteModel("Label")), "club_label"),
    ],
)
def test_a_removal_after_a_copy_is_refused_or_runs_at_once(release, gone):
    running()
    assert re.search(f"may copy the [a-z]+ {gone}", deploys.deploy(release))
    assert gone not in deploys.schema()


def test_a_removal_does_not_overtake_the_copy_of_an_earlier_deploy():
    both = running(then(then(running(), NEW), COPY, stage=LATE))
    with pytest.raises(CommandError, match="Deploy again once that has run"):
        deploys.migrate(then(both, NO_FAX), "--pre-deploy")


def test_a_method_of_the_model_may_copy():
    model = ModelState("club", "Item", [("fax", models.TextField())], bases=(Helper, models.Model))
    code = Code(m.RunPython(lambda apps, _: apps.get_model("club.Item").move()))
    assert code.may_read(model, "fax", follows_app=True)


def test_an_answer_covers_one_migration_and_one_column():
    release = then(then(running(), m.RunPython(import_helper)), NEW, COPY, NO_FAX)
    answers = ["club.m1: club_item.fax", "club.m2: club_item.size"]
    with override_settings(MIGRATION_DOES_NOT_COPY=answers):
        refusal = deploys.deploy(release)
    assert re.findall(r"The code in (\S+)", refusal) == ["club.m2"]
    assert all(repr(one) in refusal for one in answers)


@pytest.mark.parametrize(("old", "new"), [(0, 2), (0, 3), (1, 3)])
def test_no_release_that_moves_data_can_be_skipped(old, new):
    releases = [running(), then(then(FIRST, NEW), COPY, stage=LATE)]
    releases.append(then(then(releases[1], NOTHING), NOTHING, stage=LATE))
    releases.append(then(releases[2], NOTHING, NO_FAX))
    deploys.finish(running(releases[old]))
    with pytest.raises(CommandError, match="Deploy the release that added") as refusal:
        deploys.migrate(releases[new], "--pre-deploy")
    assert "Stage." not in str(refusal.value)
    for release in releases[old + 1 :]:
        assert "Stage." not in deploys.migrate(release, "--pre-deploy")
        deploys.finish(release)


@pytest.mark.parametrize("name", ["old", "new"])
@pytest.mark.parametrize(
    "change", [lambda name: m.AlterModelTable(name, "other"), lambda n: m.RenameField(n, "a", "b")]
)
def test_a_table_is_protected_while_two_models_have_it(name, change):
    def create(model):
        return m.CreateModel(model, [ID, ("a", models.TextField())], {"db_table": "shared"})

    both = then(running(then({}, create("Old"))), m.SeparateDatabaseAndState([], [create("New")]))
    with pytest.raises(CommandError, match=r"still uses the \w+ shared"):
        deploys.migrate(then(both, change(name)), "--pre-deploy")


@pytest.mark.parametrize("keeps_replaces", [True, False])
def test_a_removal_whose_file_was_deleted_is_reported(keeps_replaces):
    removal = running(then(running(), NO_FAX))
    with deploys.installed(FIRST):
        assert not pending.read_pending("default")
    operations = [one for migration in removal.values() for one in migration.operations]
    squash = partial(then, removal, *operations, dependencies=[])
    deploys.deploy(complete := squash(replaces=list(removal)))
    alone = dict([squash(replaces=list(removal) * keeps_replaces).popitem()])
    assert "RemoveField item fax" in obstacle(alone)
    deploys.finish(complete)
    assert "club_item.fax" not in deploys.schema()


def test_a_pruned_removal_stays_on_record_until_it_is_done_by_hand():
    removal = running(then(running(), NO_FAX))
    operations = [one for migration in removal.values() for one in migration.operations]
    squash = partial(then, removal, *operations, dependencies=[])
    deploys.deploy(squash(replaces=list(removal)))
    deploys.migrate(alone := dict([squash().popitem()]), "club", "--prune")
    advice = re.search(r"by hand.* delete the rows of (\w+) whose app is (\S+)", obstacle(alone))
    assert "restore" not in advice.string.lower()
    sql("ALTER TABLE club_item DROP fax")
    sql(f"DELETE FROM {advice[1]} WHERE app = '{advice[2]}'")
    assert deploys.recorded() == set(alone)
    deploys.Program(alone).work()


NOTE = then({}, m.CreateModel("Note", [ID, ("fax", models.TextField())]))


def with_moved_note(app, leave, arrive):
    create = m.CreateModel("Note", [ID, ("fax", models.TextField())], {"db_table": "club_note"})
    (arrival,) = then({}, arrive(create)).values()
    return then(NOTE, leave(m.DeleteModel("Note"))) | {(app, "m0"): arrival}


def only_in_state(operation):
    return m.SeparateDatabaseAndState([], [operation])


@pytest.mark.parametrize("app", ["before", "later"])
@pytest.mark.parametrize("is_renamed", [False, True])
def test_a_model_that_moves_to_another_app_is_told_to_keep_its_table(app, is_renamed):
    rows = deploys.Program(running(NOTE)).read()
    wrong = with_moved_note(app, lambda one: one, lambda one: one)  # as makemigrations writes it
    if is_renamed:
        rename = m.AlterModelTable("Note", f"{app}_note")
        wrong = then(NOTE, m.SeparateDatabaseAndState([rename], [m.DeleteModel("Note")]))
    with pytest.raises(CommandError, match='db_table="club_note", and use SeparateDatabase'):
        deploys.migrate(wrong, "--pre-deploy")
    right = with_moved_note(app, only_in_state, only_in_state)
    assert not deploys.deploy(right)
    deploys.finish(right)
    assert deploys.Program(right).read() == deploys.Program(NOTE).read() == rows


def test_a_model_leaves_its_app_in_a_later_release_than_its_field():
    removal, move = m.RemoveField("note", "fax"), only_in_state(m.DeleteModel("Note"))
    with pytest.raises(CommandError, match="Move this operation to a later release"):
        deploys.migrate(then(running(NOTE), removal, move), "--pre-deploy")
    deploys.finish(first := running(then(NOTE, removal)))
    assert not deploys.deploy(then(first, move))


def test_a_kept_default_leaves_a_column_that_becomes_unique():
    old = running(then(running(), add(models.IntegerField(default=7, null=True))))
    unique = m.AlterField("item", "new", models.IntegerField(default=7, null=True, unique=True))
    deploys.deploy(then(then(old, update(new=None)), unique))
    deploys.Program(FIRST).insert()
    assert not items(old).filter(new=7)


def check(condition):
    key = "condition" if django.VERSION >= (5, 1) else "check"
    return m.AddConstraint("item", models.CheckConstraint(name="guard", **{key: condition}))


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("rejects_null", [False, True])
def test_the_new_release_inserts_whenever_a_check_is_removed(rejects_null, is_late):
    old = running(
        then(FIRST, check(Q(fax__isnull=False) & Q(fax__gt="") if rejects_null else Q(fax__gt="")))
    )
    new = then(old, m.RemoveConstraint("item", "guard"), NO_FAX, stage=LATE if is_late else None)
    assert bool(deploys.roll_out(old, new)) == (rejects_null and is_late)
    deploys.finish(new)


def test_an_index_is_named_and_dropping_it_is_a_remedy():
    index = m.RunSQL("CREATE UNIQUE INDEX guard ON club_item (coalesce(fax, ''))")
    for release in (then(running(), index, NO_FAX), then(then(FIRST, index), NO_FAX)):
        with pytest.raises(CommandError, match="Drop the index guard"):
            deploys.migrate(release, "--pre-deploy")
    old = then(FIRST, index)
    assert not deploys.roll_out(old, then(old, m.RunSQL("DROP INDEX guard"), NO_FAX))


@on_postgresql
def test_the_checks_of_a_deleted_model_are_no_obstacle():
    old = running(then(FIRST, check(Q(owner__isnull=False))))
    new = then(old, m.RemoveField("item", "owner"), m.DeleteModel("Item"))
    assert not deploys.roll_out(old, new)


def test_a_table_that_is_dropped_by_hand_takes_its_own_relations_along():
    delete = [m.DeleteModel("Item")]
    deploys.finish(running(then(running(), m.SeparateDatabaseAndState(delete, delete), stage=LATE)))
    assert "club_item_tags" not in deploys.schema()


@pytest.mark.parametrize("removal", [NO_FAX, m.DeleteModel("Item")])
def test_a_view_holds_a_drop_back(removal):
    release = running(then(running(), removal))
    sql("CREATE VIEW report AS SELECT fax FROM club_item")
    assert "the view report depends on" in deploys.migrate(release, "--pre-deploy")
    for step in (deploys.finish, deploys.migrate):
        with pytest.raises(CommandError, match="the view report depends on"):
            step(release)
    assert sql("SELECT * FROM report")
    sql("DROP VIEW report")
    deploys.finish(release)


def test_other_objects_survive_what_waits():
    running()
    sql("CREATE VIEW report AS SELECT id FROM club_item")
    sql("CREATE INDEX by_hand ON club_item (size) WHERE size > 0")
    deploys.finish(running(then(FIRST, NO_FAX, REQUIRED)))
    assert sql("SELECT * FROM report")
    sql("DROP INDEX by_hand")


@on_postgresql
def test_a_published_column_is_left_to_an_operator():
    release = then(running(), NO_FAX)
    sql("CREATE PUBLICATION feed FOR TABLE club_item")
    assert "publication feed" in deploys.migrate(release, "--pre-deploy")
    assert "publication feed" in obstacle(release)
    deploys.migrate(release, *re.search("`manage.py migrate (.*?)`", obstacle(release)).groups())
    assert "club_item.fax" not in deploys.schema()


@on_postgresql
def test_a_role_that_may_not_drop_is_told_at_the_deploy():
    release = then(running(), NO_FAX)
    sql("CREATE ROLE web LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO web")
    assert "connects as web" in deploys.migrate(release, "--pre-deploy")
    sql("SET ROLE web")
    try:
        assert "the role web may not alter the table club_item" in obstacle(release)
    finally:
        sql("RESET ROLE")


def unused_token():
    sql("SELECT 1")
    return uuid.uuid4()


@pytest.mark.parametrize("token", [uuid.uuid4, unused_token])
def test_rows_of_the_old_release_get_their_own_tokens(token):
    optional = running(then(running(), add(models.UUIDField(null=True, default=token))))
    items(optional).all().delete()
    deploys.Program(FIRST).insert()
    required = running(then(optional, m.AlterField("item", "new", models.UUIDField(default=token))))
    deploys.Program(FIRST).insert()
    with deploys.installed(required):
        assert not pending.fill_required("default")
    assert len({item.new for item in items(required).all()} - {None}) == 6


def test_rows_get_their_own_tokens_if_an_override_makes_the_field_required_at_once():
    optional = running(then(running(), add(models.UUIDField(null=True))))
    required = then(optional, m.AlterField("item", "new", models.UUIDField(default=uuid.uuid4)))
    assert deploys.deploy(then(then(required, NOTHING, stage=LATE), update(fax="")))
    assert len({item.new for item in items(required).all()} - {None}) == 4


def test_a_placeholder_is_not_kept_for_a_token():
    token = m.AlterField("item", "new", models.TextField(default=uuid.uuid4))
    assert "no default that suits" in deploys.deploy(
        then(running(), add(models.TextField(default="")), token)
    )


def test_null_without_a_default_is_named_during_the_bake_time():
    release = running(then(running(), NO_DEFAULT))
    items(FIRST).update(size=None)
    with deploys.installed(release):
        assert "NULL in the column club_item.size" in pending.fill_required("default").reason


def test_a_field_comes_back_with_its_data_after_a_rollback():
    removal = then(running(), NO_FAX)
    before = deploys.Program(FIRST).read(), deploys.recorded()
    deploys.deploy(removal)
    again = then(removal, add(models.TextField(default=""), "fax"))
    with pytest.raises(CommandError, match="at once, which erases its data") as refusal:
        deploys.migrate(again, "--pre-deploy")
    assert "That command erases all columns and tables" in str(refusal.value)
    deploys.migrate(
        again, *shlex.split(re.search("`manage.py migrate (.*?)`", str(refusal.value))[1])
    )
    assert (deploys.Program(FIRST).read(), deploys.recorded()) == before


def relation(to, **options):
    return models.ForeignKey(f"club.{to}", CASCADE, related_name="+", **options)


def test_migrating_backwards_after_referenced_rows_were_deleted():
    note = m.CreateModel(
        "Note", [ID, ("of", relation("Item")), ("tags", models.ManyToManyField("club.Tag"))]
    )
    old = running(then(FIRST, note, m.AddField("label", "note", relation("Note", null=True))))
    before, labels = deploys.schema(), sql("SELECT count(*) FROM club_label")
    removals = [("note", "of"), ("label", "note"), ("item", "tags")]
    new = then(old, *(m.RemoveField(*one) for one in removals), m.DeleteModel("Note"))
    deploys.deploy(new)
    items(new).exclude(pk=sql("SELECT max(of_id) FROM club_note")[0][0]).delete()
    deploys.migrate(new, "club", "m1")
    assert (deploys.schema(), sql("SELECT count(*) FROM club_label")) == (before, labels)
    assert sql("SELECT count(*) FROM club_note") == [(1,)]


def test_migrating_backwards_deletes_no_row_of_the_new_release():
    new = then(running(), m.AlterUniqueTogether("item", set()), m.RemoveField("item", "owner"))
    deploys.deploy(new)
    deploys.state_of(new).apps.get_model("club.Tag").objects.all().delete()
    with pytest.raises(CommandError, match="club_item refer to no existing row in owner_id"):
        deploys.migrate(new, "club", "m0")
    assert sql("SELECT count(owner_id) FROM club_item") == [(2,)]


@on_postgresql
@pytest.mark.parametrize("stage", [None, LATE])
def test_a_kept_default_gives_way_to_a_new_type(stage):
    old = running(then(running(), add(models.TextField(default="7"))))
    retype = m.RunSQL('ALTER TABLE "club_item" ALTER COLUMN new TYPE integer USING new::integer')
    deploys.deploy(new := then(old, retype, stage=stage))
    deploys.finish(new)
    assert (7,) in sql("SELECT new FROM club_item")


def moved(source, target):
    return m.RemoveField(source, "n"), m.AddField(target, "n", models.IntegerField(default=1))


def test_a_field_moves_between_child_and_parent():
    up = then(FIRST, *moved("label", "tag"))
    down = then(up, *moved("tag", "label"))
    merged = then(down, m.DeleteModel("Label"), moved("label", "tag")[1])
    expected = deploys.plain_result([merged])
    for old, new in ((running(), up), (up, down)):
        assert not deploys.roll_out(old, new)
        deploys.finish(new)
    assert "needs club.m3 (Delete model Label)" in deploys.roll_out(down, merged)
    assert (deploys.schema(), deploys.recorded()) == expected


def test_a_model_can_become_unmanaged_and_managed_again():
    unmanaged = then(running(), m.AlterModelOptions("item", {"managed": False}))
    assert not deploys.roll_out(FIRST, unmanaged)
    assert not deploys.roll_out(FIRST, then(unmanaged, m.AlterModelOptions("item", {}), NO_FAX))


def test_a_removal_is_not_forgotten_when_its_model_becomes_unmanaged():
    release = then(running(), NO_FAX, m.AlterModelOptions("item", {"managed": False}))
    assert "Move this operation to a later release" in deploys.deploy(release)
    assert "club_item.fax" not in deploys.schema()


@pytest.mark.parametrize("is_one_migration", [True, False])
def test_the_work_grows_in_step_with_the_number_of_drops(is_one_migration):
    def models_built(count):
        deploys.wipe()
        names = [f"M{number}" for number in range(count)]
        release = running(
            then({}, *(m.CreateModel(one, [ID, ("fax", models.TextField())]) for one in names))
        )
        removals = [m.RemoveField(one, "fax") for one in names]
        for group in [removals] if is_one_migration else zip(removals):
            release = then(release, *group)
        deploys.deploy(release)
        with mock.patch.object(ModelState, "render", autospec=True, side_effect=ModelState.render):
            deploys.finish(release)
            return ModelState.render.call_count

    assert models_built(12) <= 4 * models_built(3)


OWN_COMMAND = """
from django.db.migrations import executor
from {}.management.commands import migrate
class Command(migrate.Command):
    def add_arguments(self, parser):
        super().add_arguments(parser)
        parser.add_argument("--greeting")
    def handle(self, *args, **options):
        {}
        super().handle(*args, **options)
        self.stdout.write(options["greeting"])
"""


def own_command(directory, monkeypatch, base, line=""):
    name = f"app{uuid.uuid4().hex}"
    (commands := directory / name / "management/commands").mkdir(parents=True)
    (commands / "migrate.py").write_text(OWN_COMMAND.format(base, line))
    monkeypatch.syspath_prepend(directory)
    return name


@pytest.mark.parametrize(
    ("base", "order"), [("django.core", 1), ("syzygy", 1), (APP, 1), (APP, -1)]
)
def test_the_command_of_the_project_runs_too(tmp_path, monkeypatch, base, order):
    release = then(running(), NO_FAX)
    with override_settings(
        INSTALLED_APPS=["club", APP, own_command(tmp_path, monkeypatch, base)][::order]
    ):
        assert not run_checks()
        assert deploys.migrate(release, "--pre-deploy", "--greeting=hello").count("hello") == 1
    assert "club_item.fax" in deploys.schema()
    assert deploys.recorded() > set(release)


def test_a_command_that_would_postpone_nothing_is_refused(tmp_path, monkeypatch):
    release = then(running(), NO_FAX)
    line = "migrate.MigrationExecutor = executor.MigrationExecutor"
    app = own_command(tmp_path, monkeypatch, "django.core", line)
    with (
        override_settings(INSTALLED_APPS=["club", APP, app]),
        pytest.raises(CommandError, match=app),
    ):
        deploys.migrate(release, "--pre-deploy")
    assert deploys.recorded() == set(FIRST)
