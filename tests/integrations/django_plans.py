"""What `migrate --pre-deploy` warns of. `test_django.py` runs these in a process of their own."""

import pytest
from django.core.management import CommandError
from django.db import connection, models
from django.db import migrations as m
from django.db.models import CASCADE, Q

from peerupgrade.integrations.django.operations import labels, overlap, subjects
from tests.integrations.django_waiting import check
from tests.support import django_deploys as deploys
from tests.support.django_deploys import ID, then


@pytest.fixture(autouse=True)
def _clean():
    yield
    deploys.wipe()
    connection.close()


def plan(field, operation):
    """Return the plan for an operation on a deployed model that has this field, named "value"."""
    old = then({}, m.CreateModel("Tag", [ID]), m.CreateModel("Item", [ID, ("value", field)]))
    deploys.migrate(old)
    return deploys.migrate(then(old, operation), "--pre-deploy", "--plan")


def altered(old, new):
    return plan(old, m.AlterField("item", "value", new))


def decimal(digits, places):
    return models.DecimalField(max_digits=digits, decimal_places=places)


def reference(model):
    return models.ForeignKey(f"club.{model}", CASCADE, db_column="value")


@pytest.mark.parametrize(
    ("wide", "narrow"),
    [
        (models.CharField(max_length=9), models.CharField(max_length=8)),
        (models.TextField(max_length=5), models.CharField(max_length=8)),
        (models.PositiveBigIntegerField(), models.PositiveIntegerField()),
        (models.IntegerField(), models.PositiveIntegerField()),
        (decimal(5, 2), decimal(5, 3)),
        (decimal("5", "2"), decimal(5, 3)),
        (models.CharField(max_length="30"), models.CharField(max_length=8)),
    ],
)
def test_only_a_narrowed_column_gets_a_warning(wide, narrow):
    assert "no longer fits the column club_item.value" in altered(wide, narrow)
    deploys.wipe()
    assert "The old release" not in altered(narrow, wide)


def test_a_relation_has_the_room_of_the_key_that_it_refers_to():
    assert "The old release" not in altered(reference("Tag"), models.IntegerField())


def test_a_number_that_becomes_a_relation_gets_a_warning():
    assert "refers to club_tag" in altered(models.IntegerField(), reference("Tag"))


def test_a_relation_to_another_model_is_refused():
    with pytest.raises(CommandError, match="refers to club_item"):
        altered(reference("Tag"), reference("Item"))


def test_a_new_check_gets_a_warning():
    assert "rows that violate guard" in plan(models.IntegerField(), check(Q(value__gt=0)))


def test_a_database_that_is_not_supported_is_named(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(connection, "vendor", "oracle")
        patch.setattr(connection, "display_name", "Oracle")
        with pytest.raises(CommandError, match="but not Oracle"):
            deploys.migrate({}, "--pre-deploy")


def test_operations_keep_the_names_that_databases_have_stored():
    removal = m.RemoveField("Item", "Fax")
    assert list(labels([removal, m.DeleteModel("Tag"), m.RunSQL(""), removal])) == [
        "RemoveField item fax #1",
        "DeleteModel tag #1",
        "RunSQL #1",
        "RemoveField item fax #2",
    ]


@pytest.mark.parametrize(
    ("operation", "depends"),
    [
        (m.RenameField("item", "phone", "fax"), True),
        (m.AddIndex("item", models.Index(fields=["-fax"], name="by_fax")), True),
        (m.AlterUniqueTogether("item", {("fax", "size")}), True),
        (m.RenameModel("Item", "Thing"), True),
        (m.RemoveField("item", "size"), False),
        (m.AddField("tag", "fax", reference("Item")), False),
    ],
)
def test_which_operations_depend_on_a_waiting_removal_however_they_are_wrapped(operation, depends):
    waiting, wrap = subjects(m.RemoveField("item", "fax"), "club"), m.SeparateDatabaseAndState
    for written in (operation, wrap([operation], []), wrap([], [operation])):
        assert overlap(subjects(written, "club"), waiting) == depends
