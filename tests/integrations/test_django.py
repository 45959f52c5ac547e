"""The Django project in `tests/examples/club`, and its way through three changes under load."""

import asyncio
import os
import shutil
import sqlite3
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import psycopg
import pytest

from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.support.deploys import edit, python, under_load, why_says
from tests.support.guide import programs
from tests.support.postgres import IS_INSTALLED, postgres
from tests.support.waiting import WAIT_S, until_in_thread

EXAMPLE = Path(__file__).parents[1] / "examples/club"
MIGRATE, SERVE = "manage.py migrate --pre-deploy", "-m gunicorn wsgi --bind 127.0.0.1:{port} -w 2"
# The first deploy and a rollback must end within the bake time, even on a busy machine.
BAKE_S = 45  # every other setting has its default
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
MEMBER = "import sys, wsgi; print('ready'); sys.stdin.read()"  # it ends when its input is closed


@pytest.fixture
def postgresql(monkeypatch):
    if not IS_INSTALLED:
        pytest.skip("apt install postgresql")
    with postgres() as url:
        place = {"HOST": "127.0.0.1", "PORT": str(urlsplit(url).port)}
        for name, value in (place | {"USER": "postgres", "DATABASE": "postgres"}).items():
            monkeypatch.setenv(f"PG{name}", value)
        yield


@pytest.fixture
def sqlite(monkeypatch):
    monkeypatch.delenv("PGDATABASE", raising=False)


def test_the_example_follows_the_guide_and_passes_its_tests(tmp_path, sqlite):
    home = shutil.copytree(EXAMPLE, tmp_path / "club")
    assert programs()["cluster"].endswith((home / "cluster.py").read_text())
    assert "Ran 2 tests" in python(home, "manage.py", "test", PEERUPGRADE_STANDALONE="true")


def test_the_guide_makes_any_command_a_member(tmp_path, sqlite):
    home = shutil.copytree(EXAMPLE, tmp_path / "club")
    (home / "member.py").write_text(programs()["member"])
    command = ("shell", "-c", "from cluster import node; assert node.is_running")
    python(home, "member.py", *command, PEERUPGRADE_STANDALONE="true")


# The first command stays in its migration until another one has come as far as it can.
MEETING = """
import pathlib, time
from django.db import migrations

def meet(*_):
    pathlib.Path(f"inside-{time.time_ns()}").touch()
    while len(list(pathlib.Path().glob("inside-*"))) < 2 and "Waiting" not in open("log").read():
        time.sleep(0.02)

class Migration(migrations.Migration):
    run_before = [("club", "0001_initial")]
    operations = [migrations.RunPython(meet)]
"""
NESTED = """
from django.core.management import call_command
from django.db.models.signals import post_migrate

def again(**_):
    post_migrate.disconnect(again)
    call_command("migrate")

post_migrate.connect(again)
call_command("migrate")
"""


def test_commands_wait_for_each_other_but_not_for_themselves(tmp_path, postgresql):
    home = shutil.copytree(EXAMPLE, tmp_path / "club")
    (home / "club/migrations/meeting.py").write_text(MEETING)
    command = [sys.executable, "-u", *MIGRATE.split()]
    with (home / "log").open("a") as log, ThreadPoolExecutor(3) as pool:
        run = partial(subprocess.call, cwd=home, stdout=log, timeout=WAIT_S)
        assert list(pool.map(run, [command] * 3)) == [0, 0, 0]
        assert len(list(home.glob("inside-*"))) == 1
        assert run([sys.executable, "manage.py", "shell", "-c", NESTED]) == 0


@pytest.mark.parametrize("atomic", [True, pytest.param(False, marks=pytest.mark.trial)])
def test_a_deploy_gives_way_to_a_long_reader_and_tries_again(tmp_path, postgresql, atomic):
    home = shutil.copytree(EXAMPLE, tmp_path / "club")
    with psycopg.connect() as reader:
        # This role cannot open the second connection for the lock, and must be able to do without.
        reader.execute("CREATE ROLE owner LOGIN CONNECTION LIMIT 1")
        reader.execute("GRANT ALL ON SCHEMA public TO owner")
        reader.commit()
        python(home, *MIGRATE.split(), PGUSER="owner")
        reader.execute("ALTER ROLE owner CONNECTION LIMIT -1")
        reader.commit()
        add_migration(home, "RemoveField('player', 'fax')", f"atomic = {atomic}")
        reader.execute("SELECT * FROM club_player")
        with subprocess.Popen(
            [sys.executable, "-u", *MIGRATE.split()], cwd=home, **PIPES
        ) as deploy:
            gave_way = any("Trying again" in line for line in deploy.stdout)
            reader.rollback()
            assert (gave_way, "Postponed" in deploy.stdout.read()) == (True, True)
    assert deploy.returncode == 0


def add_migration(home, operation, attribute=""):
    """Write the next migration of the example."""
    last = max(home.glob("club/migrations/0*.py")).stem
    name = f"{int(last[:4]) + 1:04}_change"
    (home / f"club/migrations/{name}.py").write_text(
        "from django.db import migrations, models\n"
        f"class Migration(migrations.Migration):\n    dependencies = [('club', {last!r})]\n"
        f"    operations = [migrations.{operation}]\n    {attribute}\n"
    )


@pytest.mark.asyncio
async def test_plain_migrate_removes_nothing_that_a_member_may_use(tmp_path, sqlite):
    home = shutil.copytree(EXAMPLE, tmp_path / "club")

    def has(column):
        with closing(sqlite3.connect(home / "club.sqlite3")) as database:
            return column in {one[1] for one in database.execute("PRAGMA table_info(club_player)")}

    def scene(store):
        variables = {"PEERUPGRADE_STORE": store, "PEERUPGRADE_QUARANTINE_S": "0"}
        migrate = partial(python, home, "manage.py", "migrate", **variables)
        add_migration(home, "AddField('player', 'a', models.TextField(null=True))")
        migrate()
        member = [sys.executable, "-uc", MEMBER]
        with subprocess.Popen(member, cwd=home, env=os.environ | variables, **PIPES) as old:
            assert old.stdout.readline() == "ready\n"
            assert "--now" in migrate("club", "0001", succeeds=False)
            add_migration(home, "RemoveField('player', 'fax')")
            assert "the cluster 'shop' is running on" in migrate()
            assert has("fax")
            migrate("--now")
            assert not has("fax")
        add_migration(home, "RemoveField('player', 'pager')")
        assert "PEERUPGRADE_STORE is not set" in python(home, "manage.py", "migrate")
        assert has("pager")
        migrate()
        assert not has("pager")

    async with EmbeddedServer(tmp_path / "store") as store:
        await asyncio.to_thread(scene, store.url)


def run_in_example(tmp_path, *modules, is_in_memory=False, **variables):
    home = shutil.copytree(EXAMPLE, tmp_path / "club")
    if is_in_memory:  # thousands of commits would wait for the disk
        edit(home / "settings.py", "club.sqlite3", ":memory:")
    tests = [Path(__file__).with_name(f"django_{module}.py") for module in modules]
    options = ("--tb=short", "-pno:cacheprovider", f"--basetemp={tmp_path / 'cases'}")
    python(home, "-m", "pytest", *tests, *options, DJANGO_SETTINGS_MODULE="settings", **variables)


@pytest.mark.parametrize(
    ("module", "database"),
    [
        ("cases", "postgresql"),
        ("values", "postgresql"),
        pytest.param("waiting", "postgresql", marks=pytest.mark.trial),
        pytest.param("fills", "postgresql", marks=pytest.mark.trial),
        pytest.param("waiting", "sqlite", marks=pytest.mark.trial),
        pytest.param("cases", "sqlite", marks=pytest.mark.trial),
        pytest.param("operations", "sqlite", marks=pytest.mark.trial),
        pytest.param("operations", "postgresql", marks=pytest.mark.trial),
        pytest.param("histories", "postgresql", marks=pytest.mark.trial),
    ],
)
def test_the_cases(module, database, tmp_path, request):
    request.getfixturevalue(database)
    run_in_example(tmp_path, module)


def test_the_rules_of_a_deploy_on_sqlite(tmp_path, sqlite):
    run_in_example(tmp_path, "plans", "waiting", "fills", "operations", is_in_memory=True)


@pytest.mark.trial(bulk=True)
@pytest.mark.parametrize("database", ["postgresql", "sqlite"])
@pytest.mark.parametrize("module", ["histories", "values"])
@pytest.mark.parametrize("seeds", ["0-10", "10-20", "20-30", "30-40"])
def test_many_generated_histories(module, database, seeds, tmp_path, request):
    request.getfixturevalue(database)
    run_in_example(tmp_path, module, SEEDS=seeds)


# --- three changes under load ---------------------------------------------------------------------


def pull_request(base, directory, old, new="", *, change=""):
    """Change the model as the guide says, and run the project's tests."""
    home = shutil.copytree(base, directory, ignore=shutil.ignore_patterns("__pycache__"))
    edit(home / "club/models.py", old, new)
    python(home, "manage.py", "makemigrations", PEERUPGRADE_STANDALONE="true")
    if change:
        edit(home / "cluster.py", "]))", f"{change!r}, ]))")
        post_deploy = max(home.glob("club/migrations/0*.py"))
        edit(post_deploy, "    dependencies", f"    release = {change!r}\n    dependencies")
    python(home, "manage.py", "test", PEERUPGRADE_STANDALONE="true")
    return home


def without_peerupgrade(directory):
    home = shutil.copytree(EXAMPLE, directory)
    (home / "cluster.py").unlink()
    edit(home / "wsgi.py", "from cluster import node")
    edit(home / "wsgi.py", "node.start_in_thread()")
    edit(home / "settings.py", '"cluster.middleware"')
    return home


def columns(database="postgres"):
    """Return the default of each column of the players."""
    query = "SELECT column_name, column_default FROM information_schema.columns"
    with psycopg.connect(dbname=database) as connection:
        return dict(connection.execute(f"{query} WHERE table_name = 'club_player'"))


async def three_changes(platform, before, adoption, no_pager, ranks):
    await platform.deploy(before)
    await platform.deploy(adoption)
    await why_says("remove_player_fax waits")
    await until_in_thread(lambda: "fax" not in columns(), BAKE_S + WAIT_S)

    await platform.deploy(no_pager)
    await platform.deploy(adoption)  # a rollback within the bake time
    daemon = platform.spawn(adoption, "manage.py", "leader")
    await platform.deploy(no_pager)
    await asyncio.sleep(BAKE_S + 3)
    assert "pager" in columns()  # the old daemon reads it
    with psycopg.connect() as report:  # a long transaction must not make the requests wait
        report.execute("SELECT * FROM club_player")
        await platform.stop(daemon)
        await asyncio.sleep(BAKE_S)
        await why_says("lock timeout")
        await platform.serves_more()
    await until_in_thread(lambda: "pager" not in columns())
    late = await asyncio.to_thread(python, adoption, "wsgi.py", succeeds=False)
    assert "RefusedError" in late

    await platform.deploy(ranks)
    assert columns()["rank"] == "1"  # for the rows that the previous release inserts
    await platform.deploy(no_pager)
    await platform.serves_more()


@pytest.mark.trial
@pytest.mark.asyncio
async def test_three_changes_in_a_row_under_load(tmp_path, postgresql, monkeypatch):
    before = without_peerupgrade(tmp_path / "0")
    adoption = pull_request(EXAMPLE, tmp_path / "1", 'fax = models.TextField(default="")')
    no_pager = pull_request(
        adoption, tmp_path / "2", 'pager = models.TextField(default="")', change="no-pager"
    )
    rank = "rank = models.IntegerField(default=1)\n    points ="
    ranks = pull_request(no_pager, tmp_path / "3", "points =", rank)

    async with EmbeddedServer(tmp_path / "store") as store, under_load(MIGRATE, SERVE) as platform:
        monkeypatch.setenv("PEERUPGRADE_STORE", store.url)
        monkeypatch.setenv("PEERUPGRADE_BAKE_S", str(BAKE_S))
        await three_changes(platform, before, adoption, no_pager, ranks)

    with psycopg.connect(autocommit=True) as connection:
        connection.execute("CREATE DATABASE laptop")
    laptop = {"PGDATABASE": "laptop", "PEERUPGRADE_STANDALONE": "true"}
    python(ranks, "manage.py", "migrate", **laptop)
    assert columns("laptop") == columns() | {"rank": None}
    for branch in (ranks, adoption):
        python(branch, "wsgi.py", **laptop)
