"""What the code of a release says about its migrations, columns and keys."""

from types import SimpleNamespace

import pytest

from peerupgrade.testing.upgradetest.database.schema import Table
from peerupgrade.testing.upgradetest.differences import is_migration
from peerupgrade.testing.upgradetest.forgotten import comparing_command, missing_columns
from peerupgrade.testing.upgradetest.source import Source
from tests.testing.upgradetest.test_command import result_of
from tests.testing.upgradetest.test_verdicts import commit, write


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("shop/migrations/note.py", "class Migration(migrations.Migration): ...", True),
        ("migrations/versions/ab_note.py", "down_revision = 'a'", True),
        ("migrations/002_fill.py", "def run(db): ...", True),
        ("migrations/note.js", "exports.up = knex => 1", True),
        ("db/migrate/20240101_note.rb", "class Note < ActiveRecord::Migration[7.0]", True),
        ("prisma/migrations/20240101_note/migration.sql", "", True),
        ("db/migration/R__views.sql", "CREATE VIEW a AS SELECT 1", True),
        ("services/migrations/jira.py", "class JiraMigration(Base): session.add(row)", False),
        ("services/migrations/v2/1password.py", "db.execute('INSERT INTO item')", False),
        ("services/migrations/export.sql", "SELECT * FROM item", False),
        ("web/pages/migration/index.ts", "export const title = 'Migrate your database'", False),
        ("services/migrations/office365.py", "def read(file): ...", False),
    ],
)
def test_a_folder_alone_makes_no_migration(tmp_path, name, text, expected):
    write(tmp_path, {name: text})
    assert is_migration(name, tmp_path / name) == expected


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        ("INSERT INTO carts VALUES (1)\nON CONFLICT (day, owner_id) DO NOTHING", True),
        ("insert(Cart).on_conflict_do_nothing(index_elements=[Cart.owner_id, Cart.day])", True),
        ("Cart.objects.bulk_create(rows, unique_fields=['owner', 'day'])", True),
        ("INSERT INTO carts VALUES (1) ON CONFLICT (day, owner_id, shop) DO NOTHING", False),
        ("carts; INSERT INTO visits VALUES (1) ON CONFLICT (day, owner_id) DO NOTHING", False),
        ('DELETE FROM "owners" WHERE id = 1', True),
        ("DELETE FROM carts; DELETE FROM owners", False),
    ],
)
def test_statements_that_rely_on_a_key(tmp_path, code, expected):
    write(tmp_path, {"app.py": code})
    source = Source(SimpleNamespace(top=tmp_path, directory=tmp_path))
    upserts = source.upserts_on("carts", ["day", "owner_id"])
    assert (upserts or source.deletes_only("owners", "carts")) == expected


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("rm db; cd a && A=1 alembic -c b upgrade head && seed", "cd a && A=1 alembic -c b check"),
        ("uv run flask --app a db upgrade -d b", "uv run flask --app a db check -d b"),
        (
            "./manage.py migrate --pre-deploy --settings=ci\n./serve",
            "./manage.py makemigrations --check --dry-run --noinput --settings=ci",
        ),
        ("pip install alembic --upgrade && make migrate", ""),
    ],
)
def test_the_comparison_repeats_no_other_step(command, expected):
    assert comparing_command(command) == expected


@pytest.mark.parametrize(
    ("code", "is_missing"),
    [
        ('run("INSERT INTO item (name, note) VALUES (1, 2)")', True),
        ('run("UPDATE item SET note = 1")', True),
        ('run("SELECT name, note FROM item")', True),
        ('run("SELECT rowid, name FROM item")', False),
        ('run("SELECT note FROM item"\n" JOIN other")', False),
        ('run("SELECT note FROM elsewhere")', False),
        ("class Item(Model):\n    note = models.TextField()", True),
        ("class Item(Model):\n    note = models.TextField(db_column='name')", False),
        ("class A(Base):\n    __tablename__ = 'item'\n    note = sa.Column(Text)", True),
        ("class Item(Base):\n    note = Column('name', Text)", False),
        ("class Item(Base):\n    note = Column(String(9), name='name')", False),
    ],
)
def test_only_a_plain_use_of_a_missing_column_counts(code, is_missing):
    tables = {"item": Table({"name": None}, set(), 0)}
    assert list(missing_columns(code, tables)) == [("item", "note")] * is_missing


# In both projects, the old release already has a column without a migration.
DJANGO = {
    "settings.py": """import os
INSTALLED_APPS = ["shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": os.environ["DB"]}}""",
    "shop/migrations/__init__.py": "",
    "shop/migrations/0001_initial.py": """from django.db import migrations, models as m
class Migration(migrations.Migration):
    operations = [migrations.CreateModel("Item", [("id", m.AutoField(primary_key=True)),
        ("name", m.TextField()), ("fax", m.TextField(null=True))])]""",
    "shop/models.py": """from django.db import models as m
class Item(m.Model):
    id = m.AutoField(primary_key=True)
    usual = m.TextField(null=True)
    name = m.TextField()
    fax = m.TextField(null=True)""",
}
ALEMBIC = {
    "alembic.ini": "[alembic]\nscript_location = db\nprepend_sys_path = .",
    "db/env.py": """import os, sqlalchemy, shop.models
from alembic import context
with sqlalchemy.create_engine("sqlite:///" + os.environ["DB"]).begin() as connection:
    context.configure(connection, target_metadata=shop.models.Item.metadata)
    context.run_migrations()""",
    "db/versions/a.py": """from alembic import op
revision, down_revision = "a", None
def upgrade(): op.execute("CREATE TABLE item (id integer, name text NOT NULL, fax text)")""",
    "shop/models.py": """from sqlalchemy import Column as C, Integer, Text, orm
class Item(orm.declarative_base()):
    __tablename__ = "item"
    id = C(Integer, primary_key=True)
    usual = C(Text)
    name = C(Text, nullable=False)
    fax = C(Text)""",
}


@pytest.mark.trial
@pytest.mark.parametrize(
    ("files", "prepare"),
    [
        (DJANGO, "django-admin migrate --pythonpath . --settings settings"),
        (ALEMBIC, "alembic upgrade head"),
    ],
)
@pytest.mark.parametrize(
    ("old", "new", "forgotten"),
    [
        (" fax =", " note =", "note"),
        (" name =", " title =", "title"),
        (" name =", " # name =", "name"),
        (" fax =", " # fax =", ""),
    ],
)
def test_the_migration_tool_finds_what_was_forgotten(tmp_path, files, prepare, old, new, forgotten):
    commit(tmp_path, files)
    write(tmp_path, {"shop/models.py": files["shop/models.py"].replace(old, new)})
    _, result = result_of(tmp_path, "--from", "main", "--env", "DB={data}/db", "--prepare", prepare)
    names = [one["name"] for one in result["findings"]]
    assert result["verdict"] == ("not_tested" if forgotten else "passed"), result
    assert names[-1:] == ([f"unmigrated item.{forgotten}"] if forgotten else [])
    assert "lacks a migration" not in str(result["not_tested"])


MANY = "m.ManyToManyField('shop.item', related_name='+', {})"
OWNER = "m.ForeignKey('shop.item', m.{}, related_name='{}')"
# A field in the old release and in the new one, and whether the database has to change for it.
FIELD_CHANGES = {
    "help": ("m.TextField()", "m.TextField('Label', help_text='?', blank=True)", False),
    "choice": ("m.IntegerField()", "m.IntegerField(choices=[(1, 'one')], default=1)", False),
    "mail": ("m.CharField(max_length=254)", "m.EmailField()", False),
    "upload": ("m.FileField()", "m.FileField(upload_to='new')", False),
    "indexed": ("m.IntegerField()", "m.IntegerField(db_index=True)", False),
    "owner": (OWNER.format("CASCADE", "a"), OWNER.format("PROTECT", "b"), False),
    "tags": (MANY.format(""), MANY.format("blank=True"), False),
    "links": (MANY.format(""), MANY.format("db_table='links'"), True),
    "longer": ("m.CharField(max_length=5)", "m.CharField(max_length=9)", True),
    "optional": ("m.TextField()", "m.TextField(null=True)", True),
    "single": ("m.TextField()", "m.TextField(unique=True)", True),
    "moved": ("m.TextField()", "m.TextField(db_column='elsewhere')", True),
    "signed": ("m.PositiveIntegerField()", "m.IntegerField()", True),
    "filled": ("m.IntegerField()", "m.IntegerField(db_default=1)", True),
}


def test_a_forgotten_migration_counts_only_if_it_would_change_the_database(tmp_path):
    def models(release):
        fields = (f"\n    {name} = {one[release]}" for name, one in FIELD_CHANGES.items())
        return DJANGO["shop/models.py"] + "".join(fields)

    first = "shop/migrations/0001_initial.py"
    fields = "".join(f"({name!r}, {one[0]}), " for name, one in FIELD_CHANGES.items())
    migration = DJANGO[first].replace('("name"', fields + '("name"')
    commit(tmp_path, DJANGO | {"shop/models.py": models(0), first: migration})
    new = models(1).replace("fax = m.TextField(", "telefax = m.TextField(db_column='fax', ")
    new += "\nclass Cart(m.Model): ...\nclass View(m.Model):\n    class Meta: managed = False"
    write(tmp_path, {"shop/models.py": new})
    prepare = "django-admin migrate --pythonpath . --settings settings"
    _, result = result_of(tmp_path, "--from", "main", "--env", "DB={data}/db", "--prepare", prepare)
    expected = {f"unmigrated item.{name}" for name, one in FIELD_CHANGES.items() if one[2]}
    assert {one["name"] for one in result["findings"]} == {*expected, "unmigrated Cart"}, result


@pytest.mark.trial
def test_a_migration_that_an_installed_package_lacks_is_no_finding(tmp_path):
    packaged = {f"lib/site-packages/{name}": text for name, text in DJANGO.items()}
    models = "lib/site-packages/shop/models.py"
    commit(tmp_path, packaged)
    write(tmp_path, {models: packaged[models].replace("AutoField", "BigAutoField")})
    prepare = "django-admin migrate --pythonpath lib/site-packages --settings settings"
    _, result = result_of(tmp_path, "--from", "main", "--env", "DB={data}/db", "--prepare", prepare)
    assert result["verdict"] == "passed", result
    assert "lacks a migration" not in str(result["not_tested"])
