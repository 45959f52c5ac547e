"""Migrations that people write by hand. `test_django.py` runs these in a process of their own."""

import uuid
from unittest import mock

import django
import pytest
from django.core.management import CommandError
from django.db import IntegrityError, connection, models
from django.db import migrations as m
from django.db.models import CASCADE, F
from django.test import override_settings
from syzygy import Stage
from syzygy import operations as syzygy

from peerupgrade.integrations.django import pending
from tests.support import django_deploys as deploys
from tests.support.django_deploys import ID, then

django.setup()


@pytest.fixture(autouse=True)
def _disconnect():
    yield
    connection.close()


LATE = Stage.POST_DEPLOY
PARENT = models.OneToOneField(
    "club.Tag", CASCADE, parent_link=True, primary_key=True, auto_created=True
)
FIRST = then(
    {},
    m.CreateModel("Tag", [ID]),
    m.CreateModel(
        "Label", [("tag_ptr", PARENT), ("n", models.IntegerField())], bases=("club.tag",)
    ),
    m.CreateModel(
        "Item", [ID, ("fax", models.TextField()), ("size", models.IntegerField(null=True))]
    ),
    m.AddField("item", "tags", models.ManyToManyField("club.Tag")),
    m.AddField("item", "owner", models.ForeignKey("club.Tag", CASCADE, related_name="owned")),
    m.AlterUniqueTogether("item", {("owner", "size")}),
)
NO_FAX = m.RemoveField("item", "fax")
NOTHING = m.RunPython(m.RunPython.noop)
UNIQUE = m.AddConstraint("item", models.UniqueConstraint(fields=["fax"], name="one_fax"))
REQUIRED = m.AlterField("item", "size", models.IntegerField(default=5), preserve_default=False)
NO_DEFAULT = m.AlterField("item", "size", models.IntegerField(db_index=True))


def add(field, name="new", **options):
    return m.AddField("item", name, field, **options)


def items(release):
    return deploys.state_of(release).apps.get_model("club.Item").objects


def update(**values):
    return m.RunPython(lambda apps, _: apps.get_model("club.Item").objects.update(**values))


def read_items(apps, _):
    assert all(item.fax.count() == 0 for item in apps.get_model("club.Item").objects.all())


NOTE = m.CreateModel(
    "Note", [ID, ("of", models.ForeignKey("club.Item", CASCADE, related_name="fax"))]
)
SAFE = {
    "one-off default": then(
        FIRST, add(models.TextField(default="5% 'a'"), preserve_default=False), NO_FAX
    ),
    "time of creation": then(FIRST, add(models.DateTimeField(auto_now_add=True))),
    "not atomic": then(FIRST, add(models.IntegerField(default=1)), NO_FAX, atomic=False),
    "ordered": then(FIRST, m.AlterOrderWithRespectTo("item", "owner")),
    "child model": then(FIRST, m.DeleteModel("Label")),
    "child model, field by field": then(
        FIRST, m.RemoveField("label", "tag_ptr"), m.DeleteModel("Label")
    ),
    "field becomes reverse relation": then(FIRST, NO_FAX, NOTE, m.RunPython(read_items)),
    "field becomes relation": then(
        FIRST,
        NO_FAX,
        add(models.ForeignKey("club.Label", CASCADE, null=True, related_name="+"), "fax"),
    ),
    "other code and remove": then(FIRST, add(models.TextField(null=True)), update(new=""), NO_FAX),
    "rename with db_column": then(
        FIRST,
        m.AlterField("item", "fax", models.TextField(db_column="fax")),
        m.RenameField("item", "fax", "telefax"),
    ),
    "rename with db_table": then(
        FIRST,
        m.RenameModel("Label", "Badge"),
        m.RemoveField("badge", "n"),
        m.AddField("badge", "rank", models.IntegerField(default=1)),
        m.AlterModelTable("badge", "club_label"),
    ),
    "staged by hand": then(
        FIRST,
        m.SeparateDatabaseAndState(
            [m.AlterField("item", "fax", models.TextField(null=True))], [NO_FAX]
        ),
    ),
    "behind a late constraint": then(
        then(FIRST, UNIQUE, stage=LATE), add(models.IntegerField(default=1))
    ),
    "late as a whole": then(
        FIRST, m.AlterUniqueTogether("item", set()), m.RemoveField("item", "owner"), stage=LATE
    ),
    "renamed in the advised order": then(
        then(FIRST, m.AlterField("item", "fax", models.TextField(default="", db_column="fax"))),
        m.RenameField("item", "fax", "telefax"),
    ),
    "written by django-syzygy": then(
        then(FIRST, syzygy.AddField("item", "new", models.IntegerField(default=1))),
        syzygy.PostAddField("item", "new", models.IntegerField(default=1)),
    ),
}
NAMED = {
    "may copy": then(FIRST, add(models.TextField(null=True)), update(new=F("fax")), NO_FAX),
    "uses the table club_item_tags": then(
        FIRST, m.RenameModel("Item", "Thing"), m.AlterModelTable("thing", "club_item")
    ),
    "uses the table club_label": then(
        FIRST, m.RenameModel("Label", "Badge"), m.CreateModel("Label", [ID])
    ),
    'db_column="fax". To rename': then(FIRST, m.RenameField("item", "fax", "telefax")),
    'db_table="club_item"': then(FIRST, NO_FAX, m.RenameModel("Item", "Thing")),
    "another type": then(FIRST, m.AlterField("item", "size", models.TextField(null=True))),
    "no default that suits": then(FIRST, add(models.UUIDField(default=uuid.uuid4))),
    "nothing unique": then(
        then(FIRST, add(models.IntegerField(default=0)), update(new=F("id"))),
        m.AlterField("item", "new", models.IntegerField(unique=True)),
    ),
    "needs club.m1 (Remove field fax": then(
        then(FIRST, NO_FAX), add(models.IntegerField(default=1), "fax")
    ),
    "Either way erases the removed values. To rename": then(
        FIRST, NO_FAX, add(models.TextField(null=True, db_column="fax"))
    ),
    "Use another name": then(
        FIRST, add(models.TextField(default="")), NO_FAX, m.RenameField("item", "new", "fax")
    ),
    "needs club.m1 (Delete model": then(
        then(FIRST, m.DeleteModel("Item")), m.CreateModel("Item", [ID])
    ),
    "let this migration wait, too": then(then(FIRST, NOTHING, stage=LATE), update(size=1)),
    "needs club.m1 (Raw Python": then(then(FIRST, NOTHING, stage=LATE), UNIQUE),
    "needs club.m1 (Create constraint": then(
        then(FIRST, UNIQUE, stage=LATE), m.RemoveConstraint("item", "one_fax")
    ),
}


@pytest.mark.parametrize("name", SAFE | NAMED)
def test_a_release_is_safe_or_named(name):
    release = (SAFE | NAMED)[name]
    expected = deploys.plain_result([release])
    deploys.deploy(FIRST)
    refusal = deploys.roll_out(FIRST, release)
    assert name in refusal if name in NAMED else not refusal
    deploys.finish(release, lambda ready: ready[-1])
    assert (deploys.schema(), deploys.recorded()) == expected


def test_a_replaced_primary_key_is_not_taken_for_a_rename():
    deploys.wipe()
    deploys.deploy(FIRST)
    key = m.AlterField("item", "fax", models.TextField(primary_key=True))
    with pytest.raises(CommandError, match="Keep the old primary key"):
        deploys.migrate(then(FIRST, m.RemoveField("item", "id"), key), "--pre-deploy")


@pytest.fixture
def old():
    deploys.wipe()
    deploys.deploy(FIRST)
    program = deploys.Program(FIRST)
    program.insert()
    return program


def test_the_plan_names_everything_and_changes_nothing(old):
    before = deploys.schema(), deploys.recorded()
    release = then(FIRST, UNIQUE, NOTHING, m.RemoveField("item", "tags"))
    plan = deploys.migrate(release, "--pre-deploy", "--plan")
    for text in ("duplicates into club_item (fax)", "not examined", "After the deploy: Remove"):
        assert text in plan
    assert (deploys.schema(), deploys.recorded()) == before


def test_what_waits_is_taken_back_with_its_data(old):
    before = deploys.schema(), deploys.recorded(), old.read()
    release = then(FIRST, NO_FAX, m.RemoveField("item", "tags"), m.DeleteModel("Label"), REQUIRED)
    deploys.deploy(release)
    assert "only another release can run" in deploys.migrate(FIRST, "--pre-deploy")
    with pytest.raises(CommandError, match="cannot take migrations back"):
        deploys.migrate(release, "--pre-deploy", "club", "m0")
    deploys.migrate(release, "club", "m0")
    assert (deploys.schema(), deploys.recorded(), old.read()) == before


@pytest.mark.parametrize("atomic", [True, False])
def test_a_failed_deploy_leaves_nothing_due_and_can_be_repeated(old, atomic):
    broken = then(FIRST, NO_FAX, m.RunPython(lambda *_: 1 / 0), atomic=atomic)
    with pytest.raises(ZeroDivisionError):
        deploys.deploy(broken)
    with deploys.installed(broken):
        assert not any(one.is_post_deploy for one in pending.read_pending("default"))
    assert not deploys.roll_out(FIRST, then(FIRST, NO_FAX, atomic=atomic))


def test_a_required_field_gets_its_default_before_and_after_the_deploy(old):
    release = then(then(FIRST, REQUIRED), m.AlterField("item", "size", models.BigIntegerField()))
    for step in (deploys.deploy, deploys.finish):
        items(FIRST).update(size=None)
        step(release)
        assert {item.size for item in items(release).all()} == {5}


@pytest.mark.parametrize("atomic", [True, False])
def test_null_without_a_default_stops_the_deploy_as_it_stops_plain_migrate(old, atomic):
    items(FIRST).update(size=None)
    before = deploys.schema(), deploys.recorded()
    release = then(FIRST, NO_DEFAULT, atomic=atomic)
    with pytest.raises(IntegrityError):
        deploys.migrate(then(FIRST, NO_DEFAULT))
    with pytest.raises(CommandError, match=r"NULL in the column club_item\.size"):
        deploys.migrate(release, "--pre-deploy")
    assert (deploys.schema(), deploys.recorded()) == before
    assert not deploys.deploy(then(then(FIRST, update(size=1)), NO_DEFAULT, atomic=atomic))


@pytest.mark.parametrize(
    "earlier", [then(FIRST, REQUIRED), then(FIRST, update(size=5), stage=LATE)]
)
def test_null_that_a_waiting_operation_will_fill_stops_no_deploy(old, earlier):
    deploys.deploy(earlier)
    items(FIRST).update(size=None)
    release = then(earlier, NO_DEFAULT)
    assert not deploys.deploy(release)
    deploys.finish(release)
    assert {item.size for item in items(release).all()} == {5}


def test_the_last_rows_of_the_old_release_do_not_share_a_token(old):
    optional = then(FIRST, add(models.UUIDField(null=True)))
    release = then(optional, m.AlterField("item", "new", models.UUIDField(default=uuid.uuid4)))
    assert not deploys.deploy(optional) + deploys.deploy(release)
    items(optional).update(new=None)
    deploys.finish(release)
    assert len({item.new for item in items(release).all()}) == 2


def test_late_code_sees_the_data_that_later_migrations_remove_or_fill(old):
    def count_tags(apps, _):
        for tag in apps.get_model("club.Tag").objects.all():
            tag.item_set.filter(size=None).update(size=1)

    items(FIRST).update(size=None)
    late = then(FIRST, m.RunPython(count_tags), stage=LATE)
    release = then(late, m.RemoveField("item", "tags"), REQUIRED)
    assert not deploys.deploy(release)
    old.work()
    deploys.finish(release, lambda ready: ready[-1])
    assert {item.size for item in items(release).all()} == {1}


def test_a_late_removal_of_a_constraint_keeps_old_upserts_working(old):
    release = then(FIRST, m.AlterUniqueTogether("item", set()), stage=LATE)
    assert not deploys.deploy(release)
    rows, fields = items(FIRST), {"unique_fields": ["owner", "size"], "update_fields": ["fax"]}
    duplicate = rows.model(fax="new", **rows.values("owner_id", "size")[0])
    rows.bulk_create([duplicate], update_conflicts=True, **fields)
    assert (rows.count(), rows.filter(fax="new").count()) == (2, 1)


def test_waiting_is_a_remedy_for_a_reused_name(old):
    removal = then(FIRST, NO_FAX)
    reuse = then(removal, add(models.IntegerField(default=1), "fax"))
    deploys.deploy(removal)
    with pytest.raises(CommandError, match="Deploy again once that has run"):
        deploys.migrate(reuse, "--pre-deploy")
    deploys.finish(removal)
    assert not deploys.roll_out(removal, reuse)


def test_a_release_does_not_finish_what_a_later_one_has_overtaken(old):
    required = then(FIRST, REQUIRED)
    later = then(required, m.AlterField("item", "size", models.IntegerField(null=True)))
    deploys.deploy(later)
    with deploys.installed(required):
        assert "club.m2" in pending.read_pending("default")[0].obstacle.reason
        assert not pending.apply("default", ("club", "m1"))
    deploys.finish(later)
    assert items(later).update(size=None)


SQUASHES = [1, 2] if django.VERSION >= (6,) else [1]  # earlier ones cannot squash a squash


@pytest.mark.parametrize("times", SQUASHES)
def test_a_removal_survives_being_squashed(old, times):
    removal = then(FIRST, NO_FAX)
    deploys.deploy(removal)
    operations = [one for migration in removal.values() for one in migration.operations]
    squashed = then(removal, *operations, replaces=list(removal), dependencies=[])
    if times == 2:
        squashed = then(squashed, *operations, replaces=list(squashed)[-1:], dependencies=[])
    release = then(squashed, add(models.IntegerField(default=1)))
    assert not deploys.roll_out(FIRST, release)
    deploys.finish(release)
    assert "club_item.fax" not in deploys.schema()


def test_a_removal_of_a_failed_attempt_is_forgotten_once_its_migration_is_corrected(old):
    def fail(*_):
        raise ZeroDivisionError

    failing = then(FIRST, NO_FAX, add(models.IntegerField(null=True)), atomic=False)
    with mock.patch.object(m.AddField, "database_forwards", fail), pytest.raises(ZeroDivisionError):
        deploys.deploy(failing)
    assert deploys.recorded() > set(FIRST)
    corrected = then(FIRST, add(models.IntegerField(null=True)), atomic=False)
    deploys.deploy(corrected)
    assert deploys.recorded() == set(corrected)


def test_it_takes_over_a_migration_that_django_syzygy_has_left(old):
    removal = then(FIRST, m.RemoveField("item", "tags"))
    with override_settings(INSTALLED_APPS=["club", "syzygy"]):
        deploys.migrate(removal, "--pre-deploy")
    assert deploys.recorded() == set(FIRST)
    release = then(removal, add(models.IntegerField(default=1)))
    assert not deploys.roll_out(FIRST, release)
    deploys.finish(release)
    assert "club_item_tags" not in deploys.schema()


def test_work_that_was_done_by_hand_can_be_struck_off(old):
    release = then(FIRST, m.RemoveField("item", "tags"))
    deploys.deploy(release)
    assert "club.m1 (Remove field tags" in deploys.migrate(release, "--fake")
    with connection.cursor() as cursor:
        cursor.execute("DROP TABLE club_item_tags")
        cursor.execute("DELETE FROM django_migrations WHERE app = 'peerupgrade:club.m1'")
    deploys.migrate(release)
    assert deploys.recorded() == set(release)
