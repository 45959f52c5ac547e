"""Lets a release leave an SQL database in one state of a change, together with its cluster.

It runs like `fill_states`, with the database's URL for SQLAlchemy as a further argument. The files
of the project become a part of the sample. `tests/integrations/sql/test_stored.py` opens it.
"""

import asyncio
import sys
import threading
from pathlib import Path

import sqlalchemy as sa
from alembic import command
from alembic.config import Config

from peerupgrade.integrations.alembic import Schema
from tests.releases.fill_states import Cluster, run

ROWS, BATCH = 10, 5
STATES = {}

ENV = """from alembic import context

from peerupgrade.integrations import alembic_commands

alembic_commands.setup()
with context.config.attributes["connect"]() as connection:
    context.configure(connection=connection)
    with context.begin_transaction():
        context.run_migrations()
"""
REVISION = """import sqlalchemy as sa
from alembic import op

revision, down_revision = {name!r}, {parent!r}
{top}
def upgrade():
    {code}
"""
HELPERS = "from peerupgrade.integrations.alembic import remove_column, replace_column\n"
MIGRATION = """from django.db import migrations, models

class Migration(migrations.Migration):
    {}
"""
DJANGO_FILES = {
    "__init__.py": "",
    "models.py": """from django.db import models

class Player(models.Model):
    name = models.TextField()
    points = models.IntegerField(default=0)
""",
    "migrations/__init__.py": "",
    "migrations/0001_initial.py": MIGRATION.format(
        """operations = [migrations.CreateModel("Player", [
        ("id", models.AutoField(primary_key=True)),
        ("name", models.TextField()),
        ("points", models.IntegerField(null=True)),
        ("fax", models.TextField(null=True)),
    ])]"""
    ),
}
SECOND_MIGRATION = MIGRATION.format(
    """release = "2.0"
    dependencies = [("club", "0001_initial")]
    operations = [
        migrations.AlterField("player", "points", models.IntegerField(default=0)),
        migrations.RemoveField("player", "fax"),
    ]"""
)


def state(leave):
    """Register a function that leaves a state. Samples have its name, so never reuse a name."""
    STATES[leave.__name__] = leave
    return leave


def write(directory, files):
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def execute(url, statement):
    with sa.create_engine(url, poolclass=sa.NullPool).begin() as connection:
        result = connection.exec_driver_sql(statement)
        return list(map(tuple, result)) if result.returns_rows else None


# --- Alembic --------------------------------------------------------------------------------------


class Project:
    """The revisions of a table of accounts."""

    def __init__(self, cluster, url):
        self.directory, self.url, self.head = Path(cluster.directory) / "alembic", url, None
        write(self.directory, {"env.py": ENV})

    def add(self, name, *lines, top=""):
        code = "\n    ".join(f"op.execute({one!r})" if one[0].isupper() else one for one in lines)
        text = REVISION.format(name=name, parent=self.head, top=top, code=code)
        write(self.directory, {f"versions/{name}.py": text})
        self.head = name

    def upgrade(self, connect="begin"):
        engine = sa.create_engine(self.url, poolclass=sa.NullPool)
        config = Config(attributes={"connect": getattr(engine, connect)})
        config.set_main_option("script_location", str(self.directory))
        command.upgrade(config, "head")


def fill_cents(connection, after, _limit):
    """Fill one batch of the column `cents`."""
    first = after or 0
    if first >= ROWS:
        return None
    where = f"id > {first} AND id <= {first + BATCH}"
    connection.exec_driver_sql(f"UPDATE account SET cents = euros * 100 WHERE {where}")
    return first + BATCH


def with_schema(cluster, url, backfill=fill_cents, installed="2.0"):
    """Add the only node of the cluster, with the revisions and the backfill of 2.0."""
    node = cluster.add("a", installed, bootstrap_expect=1)
    schema = Schema(node, url, f"{cluster.directory}/alembic")
    schema.backfill("2.0", name="fill_cents")(backfill)
    return node


async def _form(cluster):
    cluster.add("a", bootstrap_expect=1)
    await cluster.start()
    await cluster.reaches("1.0")


async def _begin_change(cluster, url, *, pauses=False):
    """Form the cluster at 1.0, and write the revisions with which 2.0 replaces euros by cents."""
    project = Project(cluster, url)
    rows = ", ".join(f"({number}, 'owner', {number})" for number in range(1, ROWS + 1))
    project.add(
        "first",
        "CREATE TABLE account (id integer PRIMARY KEY, owner text, euros integer)",
        "CREATE INDEX ix_wealth ON account (owner, euros)",
        f"INSERT INTO account VALUES {rows}",
    )
    project.upgrade()
    await _form(cluster)
    if pauses:
        await cluster.operate("data", "pause", "--reason", "night")
    await cluster.stop()
    label = 'release, phase = "2.0", "{}"\n'.format
    expand = 'op.add_column("account", sa.Column("cents", sa.Integer))'
    project.add("cents", expand, top=label("expand"))
    contract = ('op.drop_index("ix_wealth")', 'op.drop_column("account", "euros")')
    project.add("no_euros", *contract, top=label("contract"))
    return project


@state
async def open_expansion(cluster, url):
    """`alembic upgrade head` has added the column and marked the contraction. No node has 2.0."""
    (await _begin_change(cluster, url)).upgrade()


@state
async def half_backfill(cluster, url):
    """The node has added the column, and was killed before the second batch of the backfill."""
    await _begin_change(cluster, url)
    is_halfway = threading.Event()

    def fill_half(connection, after, limit):
        if after:
            is_halfway.set()
            threading.Event().wait()
        return fill_cents(connection, after, limit)

    with_schema(cluster, url, fill_half)
    cluster.starting = asyncio.create_task(cluster.start())
    await asyncio.to_thread(is_halfway.wait, 100)
    assert is_halfway.is_set()


@state
async def due_contraction(cluster, url):
    """The cluster acts at 2.0, which has changed the cents of account 1. `data pause` is set."""
    await _begin_change(cluster, url, pauses=True)
    with_schema(cluster, url)
    await cluster.start()
    await cluster.reaches("2.0", "acting")
    execute(url, "UPDATE account SET cents = 150 WHERE id = 1")
    await cluster.stop()


def _replace_column(cluster, url, connect):
    project = Project(cluster, url)
    project.add(
        "first",
        "CREATE TABLE account (id integer PRIMARY KEY, euros integer NOT NULL, fax text)",
        "INSERT INTO account (id, euros) VALUES (1, 7)",
        "CREATE INDEX ix_euros ON account (euros)",
    )
    project.upgrade()
    project.add(
        "cents",
        "replace_column('account', 'euros', 'weeks', up='euros / 7', down='weeks * 7')",
        "remove_column('account', 'fax')",
        top=f'{HELPERS}release, phase = "cents", "expand"\n',
    )
    project.upgrade(connect)


@state
async def replaced_column(cluster, url):
    """`alembic upgrade head` has run `replace_column` and `remove_column`."""
    _replace_column(cluster, url, "connect")


@state
async def replaced_column_in_a_transaction(cluster, url):
    """The same, with an `env.py` that has begun a transaction of its own."""
    _replace_column(cluster, url, "begin")


# --- Django ---------------------------------------------------------------------------------------


def set_up_django(directory, url):
    """Configure Django for the apps that the file `apps` in a directory names."""
    import django
    from django.conf import settings

    url = sa.make_url(url)
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": url.database}
    if url.host:
        place = {"HOST": url.host, "PORT": url.port, "USER": url.username}
        database |= {"ENGINE": "django.db.backends.postgresql", **place}
    sys.path.insert(0, str(directory))
    settings.configure(
        INSTALLED_APPS=(directory / "apps").read_text().split(),
        DATABASES={"default": database},
        DEFAULT_AUTO_FIELD="django.db.models.AutoField",
    )
    django.setup()


def _pre_deploy(directory, url):
    from django.core.management import call_command

    write(directory / "club", DJANGO_FILES)
    write(directory, {"apps": "club peerupgrade.integrations.django"})
    set_up_django(directory, url)
    call_command("migrate")
    execute(url, "INSERT INTO club_player (name, points, fax) VALUES ('ann', 7, '555')")
    write(directory / "club", {"migrations/0002_no_fax.py": SECOND_MIGRATION})
    call_command("migrate", "--pre-deploy")
    execute(url, "INSERT INTO club_player (name, fax) VALUES ('bob', '556')")  # by 1.0


@state
async def postponed_migration(cluster, url):
    """`migrate --pre-deploy` has postponed a drop and a NOT NULL. No node has 2.0."""
    await _form(cluster)
    await cluster.stop()
    await asyncio.to_thread(_pre_deploy, Path(cluster.directory), url)


@state
async def due_migration(cluster, url):
    """The cluster acts at 2.0, and only `data pause` keeps that migration from running."""
    from peerupgrade.integrations.django import migrate_after_deploy

    await postponed_migration(cluster, url)
    node = cluster.add("a", bootstrap_expect=1)
    migrate_after_deploy(node)
    await cluster.start()
    await cluster.operate("data", "pause", "--reason", "night")
    await cluster.install("2.0", "acting")
    await cluster.stop()


if __name__ == "__main__":
    if len(sys.argv) == 1:
        print(*STATES)
    else:
        run(STATES[sys.argv[1]], Cluster(*sys.argv[2:4]), sys.argv[4])
