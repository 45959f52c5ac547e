"""Code that fills a new field or drops an old one. `test_django.py` runs these in a process."""

import re
import sys
import uuid
from pathlib import Path
from textwrap import dedent

import pytest
from django.apps import apps as real_apps
from django.contrib.auth.hashers import make_password
from django.core.management import CommandError, call_command
from django.db import connection, models
from django.db import migrations as m
from django.db.models import CASCADE, F
from django.test import override_settings
from syzygy import Stage

from peerupgrade import RefusedError
from peerupgrade.integrations.django.admission import check_deploy
from tests.integrations.django_operations import (
    FIRST,
    LATE,
    NO_DEFAULT,
    NO_FAX,
    NOTHING,
    SQUASHES,
    add,
    items,
    update,
)
from tests.integrations.django_waiting import COPY, NEW, Helper, _clean, running  # noqa: F401
from tests.support import django_deploys as deploys
from tests.support.django_deploys import ID, then

Player = real_apps.get_model("club.Player")
THIS_MODULE = sys.modules[__name__]
BY_SQL = m.RunSQL("UPDATE club_item SET new = fax")


def refusal_of(release):
    before = deploys.schema(), deploys.recorded()
    with pytest.raises(CommandError) as refusal:
        deploys.migrate(release, "--pre-deploy")
    assert (deploys.schema(), deploys.recorded()) == before
    return str(refusal.value)


def pasted(refusal, name):
    """Return the first block of settings with this name, as a context manager."""
    block = re.search(rf"(?ms)^  {name} = .*?^  [\]}}]", refusal)[0]
    exec(dedent(block), {"Stage": Stage}, settings := {})
    return override_settings(**settings)


def each(change):
    def run(apps, _):
        for row in apps.get_model("club.Item").objects.all():
            change(row)
            row.save()

    return m.RunPython(run)


def give_token(row):
    """This says fax and size, but reads neither."""
    row.new = f"{row.pk}-{uuid.uuid4()}"


def seed(apps):
    apps.get_model("club.Tag").objects.create()


def move_owner(row):
    row.new.add(row.owner)


def run_file(_, editor):
    if (file := Path("fill.sql")).exists():
        editor.execute(file.read_text())


def seed_item(apps, _):
    owner = apps.get_model("club.Tag").objects.create()
    apps.get_model("club.Item").objects.get_or_create(fax="1", owner=owner, defaults={"new": "a"})


def name_in_sentence(apps, _):
    apps.get_model("club.Item").objects.filter(fax="a new one").delete()


def cut_names(apps, _):
    target, source = "new fax".split()  # noqa: SIM905
    apps.get_model("club.Item").objects.update(**{target: F(source)})


def insert_copies(apps, _):
    for row in (rows := apps.get_model("club.Item").objects).all():
        rows.create(new=row.fax)


RELATION = add(models.ManyToManyField("club.Tag", related_name="+"))
FILLS = {
    "in one migration": then(FIRST, NEW, COPY),
    "in two migrations": then(then(FIRST, NEW), COPY),
    "by SQL": then(FIRST, NEW, BY_SQL),
    "by a helper class": then(FIRST, NEW, m.RunPython(lambda apps, _: Helper(apps))),
    "by a command": then(FIRST, NEW, m.RunPython(lambda *_: call_command("check"))),
    "by SQL in a file": then(FIRST, NEW, m.RunPython(run_file)),
    "by names that are cut out": then(FIRST, NEW, m.RunPython(cut_names)),
    "into new rows": then(FIRST, NEW, m.RunPython(insert_copies)),
    "by a condition": then(FIRST, NEW, m.RunSQL("UPDATE club_item SET new = 'big' WHERE size > 9")),
    "from another table": then(
        FIRST, NEW, m.RunSQL("UPDATE club_item SET new = (SELECT max(n) FROM club_label)")
    ),
    "into a many-to-many field": then(FIRST, RELATION, each(move_owner)),
}
VERIFIED = add(models.BooleanField(default=False), "fax_verified")
HARMLESS = {
    "a constant": then(FIRST, NEW, update(new="none")),
    "a constant under a similar name": then(FIRST, VERIFIED, update(fax_verified=True)),
    "a constant row": then(FIRST, NEW, m.RunPython(seed_item)),
    "the name in a sentence": then(FIRST, NEW, m.RunPython(name_in_sentence)),
    "a command without a new field": then(FIRST, m.RunPython(lambda *_: call_command("check"))),
    "a token": then(FIRST, NEW, each(give_token)),
    "a password": then(FIRST, NEW, each(lambda row: row.__setattr__("new", make_password(None)))),
    "old columns only": then(FIRST, NEW, update(fax=F("size"))),
    "code before the field": then(FIRST, m.RunPython(lambda apps, _: Helper(apps)), NEW),
    "a function of another module": then(
        FIRST, NEW, m.RunPython(lambda apps, _: THIS_MODULE.seed(apps))
    ),
    "another model that is imported": then(
        FIRST, NEW, m.RunPython(lambda *_: Player.objects.none())
    ),
    "a field of that name in another model": then(
        FIRST, add(models.IntegerField(null=True), "n"), m.RunSQL("UPDATE club_label SET n = n + 1")
    ),
    "a new table": then(
        FIRST,
        m.CreateModel("Note", [ID, ("a", models.TextField())]),
        m.AddField("note", "b", models.TextField(null=True)),
        m.RunSQL("UPDATE club_note SET b = a"),
    ),
    "a relation through a model": then(
        FIRST,
        m.CreateModel(
            "Link",
            [ID, *((one, models.ForeignKey(f"club.{one}", CASCADE)) for one in ("item", "label"))],
        ),
        add(models.ManyToManyField("club.Label", through="club.Link", related_name="+")),
        m.RunPython(lambda apps, _: Helper(apps)),
    ),
    "with consent": then(FIRST, NEW, COPY, stage=Stage.PRE_DEPLOY),
}


@pytest.mark.parametrize("name", FILLS)
def test_filling_a_new_column_from_others_is_refused_but_not_in_a_new_database(name):
    running()
    assert re.search(r"It may fill the \w+ club_item.new from", refusal_of(FILLS[name]))
    deploys.wipe()
    assert not deploys.deploy(FILLS[name])


def test_a_copy_between_fields_of_one_name_is_refused():
    running()
    down = m.RunSQL(
        "UPDATE club_item SET n = (SELECT n FROM club_label WHERE tag_ptr_id = owner_id)"
    )
    side = m.RunSQL(
        "UPDATE club_tag SET fax = (SELECT fax FROM club_item WHERE owner_id = club_tag.id)"
    )
    for model, name, copy in (("item", "n", down), ("tag", "fax", side)):
        release = then(FIRST, m.AddField(model, name, models.TextField(null=True)), copy)
        assert f"It may fill the column club_{model}.{name}" in refusal_of(release)


@pytest.mark.parametrize("name", HARMLESS)
def test_other_code_beside_a_new_column_is_accepted(name):
    running()
    assert not deploys.deploy(HARMLESS[name])


@pytest.mark.parametrize("is_package", [False, True])
@pytest.mark.parametrize("is_split", [False, True])
def test_the_safe_form_of_the_refusal_misses_no_write(is_split, is_package):
    required = m.AlterField("item", "new", models.TextField())
    first, rest = (then(FIRST, NEW), [COPY]) if is_split else (FIRST, [NEW, COPY, required])
    running()
    refusal, attributes = refusal_of(then(first, *rest)), {}
    assert refusal.index("needs the filled values") < refusal.index("add three lines")
    if not is_package:
        exec(
            dedent(re.search(r" +stage = .*\n.*", refusal[refusal.index("class M") :])[0]),
            {"Stage": Stage},
            attributes,
        )
        assert f'changes=[..., "{attributes["release"]}"]' in refusal
    release = then(first, *rest, **attributes)
    with pasted(refusal, "MIGRATION_STAGES_OVERRIDE") if is_package else override_settings():
        assert not deploys.roll_out(FIRST, release)
        deploys.Program(FIRST).insert()
        deploys.finish(release)
        removal = then(release, NO_FAX)
        assert not deploys.deploy(removal)
        written = sorted(items(FIRST).values_list("fax", flat=True))
        deploys.finish(removal)
    assert sorted(items(removal).values_list("new", flat=True)) == written


def test_no_safe_form_is_shown_that_would_postpone_the_new_column():
    both = m.RunSQL(["ALTER TABLE club_item ADD new text", BY_SQL.sql], state_operations=[NEW])
    refusal = refusal_of(then(running(), both))
    assert "a migration that adds no column" in refusal
    assert "add three lines" not in refusal


def test_code_that_copies_nothing_is_accepted_with_the_printed_setting():
    release = then(running(), NEW, m.RunPython(lambda apps, _: Helper(apps)), NO_FAX)
    with pasted(refusal_of(release), "MIGRATION_DOES_NOT_COPY"):
        assert not deploys.roll_out(FIRST, release)


def test_a_trigger_keeps_the_new_column_filled():
    trigger = [
        "CREATE TRIGGER fill AFTER INSERT ON club_item"
        " BEGIN UPDATE club_item SET new = NEW.fax WHERE id = NEW.id; END"
    ]
    if connection.vendor == "postgresql":
        trigger = [
            "CREATE OR REPLACE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql"
            " AS $$ BEGIN NEW.new := NEW.fax; RETURN NEW; END $$",
            "CREATE TRIGGER fill BEFORE INSERT ON club_item FOR EACH ROW EXECUTE FUNCTION fill()",
        ]
    release = running(then(running(), NEW, m.RunSQL(trigger), COPY))
    deploys.Program(FIRST).insert()
    assert not items(release).filter(new=None)


NOTES = m.CreateModel("Note", [ID, ("text", models.TextField())])


@pytest.mark.parametrize(
    ("addition", "copy", "removal"),
    [
        (NEW, COPY, NO_FAX),
        (NOTES, m.RunSQL("INSERT INTO club_note (text) SELECT fax FROM club_item"), NO_FAX),
        (NEW, m.RunSQL("UPDATE club_item SET new = n FROM club_label"), m.DeleteModel("Label")),
    ],
)
def test_a_copy_of_an_earlier_deploy_stops_the_removal_until_it_is_confirmed(
    addition, copy, removal
):
    copied = running(then(running(then(running(), addition)), copy))
    refusal = refusal_of(release := then(copied, removal))
    assert "The code in club.m2 may have filled" in refusal
    with pasted(refusal, "MIGRATION_STAGES_OVERRIDE"):
        assert "Postponed" in deploys.migrate(release, "--pre-deploy")


@pytest.mark.parametrize(
    "earlier",
    [
        then(then(then(FIRST, NEW), COPY), COPY, stage=LATE),
        then(then(FIRST, NEW), m.RunPython(lambda apps, _: Helper(apps))),
        then(FIRST, update(size=1, fax="")),
        then(then(FIRST, NEW, COPY), m.RemoveField("item", "new")),
    ],
    ids=["repeated late", "not searchable", "no younger field", "copy is gone"],
)
def test_other_applied_code_stops_no_removal(earlier):
    assert not deploys.deploy(then(running(earlier), NO_FAX))


@pytest.mark.parametrize(
    ("statement", "place"),
    [
        ('ALTER TABLE "club_item" DROP COLUMN "fax"', "column club_item.fax"),
        ("-- unused\nALTER TABLE club_item DROP fax;", "column club_item.fax"),
        ("DROP TABLE IF EXISTS club_label", "table club_label"),
    ],
)
def test_sql_that_drops_what_the_old_release_uses_is_refused(statement, place):
    assert f"still uses the {place}" in refusal_of(then(running(), m.RunSQL(statement)))
    assert not deploys.roll_out(FIRST, then(FIRST, m.RunSQL(statement), stage=LATE))


def test_the_advice_for_sql_that_drops_a_required_column_lets_both_releases_insert():
    drop = m.RunSQL("ALTER TABLE club_item DROP fax")
    refusal = refusal_of(then(running(), drop))
    assert "Replace the SQL by RemoveField" in refusal
    assert "POST_DEPLOY" not in refusal
    release = then(FIRST, NO_FAX)
    assert not deploys.roll_out(FIRST, release)
    for one in (FIRST, release):
        deploys.Program(one).insert()


def test_sql_may_drop_what_an_earlier_release_has_stopped_using():
    unused = then(running(), m.SeparateDatabaseAndState([], [NO_FAX]))
    assert not deploys.deploy(unused)
    assert not deploys.deploy(then(unused, m.RunSQL("ALTER TABLE club_item DROP fax")))


@pytest.mark.parametrize("times", SQUASHES)
def test_a_squashed_copy_waits_as_its_original_does(times):
    parts = then(then(FIRST, NEW), COPY, stage=LATE)
    squashed = then(parts, NEW, COPY, replaces=list(parts)[1:], dependencies=list(FIRST))
    if times == 2:
        squashed = then(squashed, NEW, COPY, replaces=list(squashed)[-1:], dependencies=list(FIRST))
    release = then(squashed, add(models.TextField(null=True), "later"))
    running()
    assert not deploys.deploy(release)
    deploys.Program(FIRST).insert()
    deploys.finish(release)
    assert not items(release).filter(new=None)
    assert not deploys.deploy(then(release, NO_FAX))


@pytest.mark.parametrize(
    ("release", "problem"),
    [
        (then(then(FIRST, NOTHING, stage=LATE), NOTHING, NO_FAX), "It needs club.m1"),
        (then(FIRST, NO_DEFAULT), "some rows have NULL"),
    ],
)
def test_a_release_whose_migrate_is_refused_may_not_start(release, problem):
    items(running()).update(size=None)
    assert problem in refusal_of(release)
    with deploys.installed(release), pytest.raises(RefusedError, match=problem):
        check_deploy("default")
    with deploys.installed(then(FIRST, NO_FAX)):
        check_deploy("default")
