"""A database that only the files of a release name is never migrated."""

import socket
import sys

import pytest

from peerupgrade.testing.upgradetest.database.written import is_given, written_urls
from tests.testing.upgradetest.test_schemas import sql
from tests.testing.upgradetest.test_shell import DATA, result_with

ENV = """
import os, sqlalchemy as sa
from alembic import context
written = context.config.get_main_option("sqlalchemy.url")
with sa.create_engine({}).begin() as connection:
    context.configure(connection=connection)
    context.run_migrations()
"""
FIRST = """
from alembic import op
revision, down_revision = "first", None
def upgrade(): op.execute("CREATE TABLE item (a int)")
"""
GIVEN = ("--env", "DATABASE_URL=sqlite:///{data}/db")
SERVED = ("--run", f"{sys.executable} -m http.server -b 127.0.0.1 {{port}}", "--check", "true")


def with_alembic(directory, url, choice, *words, options="", prepare=""):
    files = {
        "alembic.ini": f"[alembic]\nscript_location = db\nsqlalchemy.url = {url}\n",
        "db/env.py": ENV.format(choice),
        "db/versions/first.py": FIRST,
        "migrate.sh": f"{sys.executable} -m alembic upgrade head",
    }
    prepare = prepare or f"{sys.executable} -m alembic {options}upgrade head"
    return result_with(directory, files, *GIVEN, *words, prepare=prepare)


@pytest.mark.parametrize("is_used", [True, False], ids=["used", "a mere default"])
def test_the_server_in_alembic_ini_is_never_contacted(tmp_path, is_used):
    choice = "written" if is_used else "os.environ['DATABASE_URL']"
    with socket.create_server(("127.0.0.1", 0)) as server:
        url = f"postgresql+psycopg://me@127.0.0.1:{server.getsockname()[1]}/a?connect_timeout=2"
        result = with_alembic(tmp_path / "shop", url, choice)
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()
    assert ("tried the database in alembic.ini" in str(result)) == is_used, result
    assert is_used or result["tested"]["tables"] == ["item"]
    assert url in (tmp_path / "shop/alembic.ini").read_text()


def test_a_written_database_is_used_once_it_is_given(tmp_path):
    url = f"sqlite:///{tmp_path}/spare.db"
    with_alembic(tmp_path / "shop", url, "written", "--env", f"SPARE_URL={url}")
    assert b"CREATE TABLE item" in (tmp_path / "spare.db").read_bytes()


def test_a_file_outside_the_copy_is_replaced(tmp_path):
    sql(url := f"sqlite:///{tmp_path}/own.db", DATA)
    before = (tmp_path / "own.db").read_bytes()
    assert with_alembic(tmp_path / "shop", url, "written")["tested"]["tables"] == ["item"]
    assert (tmp_path / "own.db").read_bytes() == before


def test_a_check_does_not_go_on_without_the_tables_of_the_old_release(tmp_path):
    hidden = f"'sqlite://', creator=lambda: __import__('sqlite3').connect('{tmp_path}/own.db')"
    result = with_alembic(tmp_path / "shop", "", hidden, *SERVED)
    assert "which the test was not given" in result["failure"]["reason"]
    assert result["stages"][0]["result"] == "failed"


@pytest.mark.parametrize("prepare", ["", "sh migrate.sh"], ids=["direct", "script"])
def test_alembic_is_asked_for_a_url_that_is_built_from_parts(tmp_path, prepare):
    with socket.create_server(("127.0.0.1", 0)) as server:
        parts = f"host='127.0.0.1', port={server.getsockname()[1]}, database='own'"
        url = f"sa.URL.create('postgresql+psycopg', {parts}, query=dict(connect_timeout='2'))"
        result = with_alembic(tmp_path / "shop", "", url, prepare=prepare)
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()
    assert "would migrate the database own" in result["failure"]["reason"]


def test_an_absolute_path_into_the_project_is_refused(tmp_path):
    result = with_alembic(
        tmp_path / "shop", "", "written", options=f"-c {tmp_path}/shop/alembic.ini "
    )
    assert "absolute path" in result["failure"]["reason"]


def test_django_is_asked_for_its_database_before_it_migrates(tmp_path):
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{tmp_path}/own.db"}
    files = {"own.py": f"DATABASES = {{'default': {database}}}"}
    prepare = f"{sys.executable} -m django migrate --settings own"
    result = result_with(tmp_path / "shop", files, *GIVEN, prepare=prepare)
    assert "would migrate the database" in result["failure"]["reason"]
    assert not (tmp_path / "own.db").exists()


MANAGE = """
import os
from django.core.management import execute_from_command_line
os.environ.setdefault("DJANGO_SETTINGS_MODULE", "usual")
execute_from_command_line()
"""
USUAL = """
import os
INSTALLED_APPS = ["django.contrib.contenttypes"]
given, own = (
    dict(ENGINE="django.db.backends.sqlite3", NAME=name)
    for name in (os.environ["DATABASE_URL"].removeprefix("sqlite:///"), "{own}")
)
DATABASES = {databases}
"""


@pytest.mark.parametrize(
    ("databases", "script", "problem"),
    [
        ("dict(default=own)", "{} manage.py migrate", "would migrate"),
        ("dict(default=given, b=own)", "{} manage.py migrate --database b", "would migrate"),
        ("dict(default=given)", "{} manage.py migrate --settings other", "would migrate"),
        ("os.environ['A'] and dict(default=own)", "A=1 {} manage.py migrate", "does not say"),
        ("dict(default=given)", "{} manage.py migrate", ""),
    ],
)
def test_django_is_asked_although_a_script_calls_it(tmp_path, databases, script, problem):
    files = {
        "manage.py": MANAGE,
        "usual.py": USUAL.format(own=tmp_path / "own.db", databases=databases),
        "other.py": "from usual import *\nDATABASES = dict(default=own)",
        "migrate.sh": script.format(sys.executable),
    }
    words = (*GIVEN, "--reset", "sh migrate.sh") if problem else GIVEN
    result = result_with(tmp_path / "shop", files, *words, prepare="sh migrate.sh")
    assert problem in result["failure"]["reason"] if problem else result["tested"]["tables"]
    assert not (tmp_path / "own.db").exists()


@pytest.mark.parametrize(
    ("text", "is_found"),
    [
        ('URL = "postgresql://me:secret@localhost/shop"', True),
        ("url: mysql+pymysql://127.0.0.1:3306/shop?charset=utf8", True),
        ("DB=postgres:///shop", True),
        ('f"postgresql://{user}@{host}/shop"', False),
        ('f"postgresql://localhost/shop_{name}"', False),
        ('"postgresql://localhost/shop_" + name', False),
        ('"sqlite:///relative.db"', False),
    ],
)
def test_only_a_complete_url_is_replaced(tmp_path, text, is_found):
    (tmp_path / "settings").write_text(text)
    assert bool(list(written_urls(tmp_path))) == is_found


def test_a_database_is_given_with_any_driver_and_user():
    given = ["x", "postgres://other@127.0.0.1:5432/shop"]
    assert is_given("postgresql+psycopg://me@localhost/shop", given)
    assert is_given("server://:5433/shop", ["postgresql:///shop?host=/run&port=5433"])
    assert not is_given("postgresql+psycopg://me@localhost:5433/shop", given)
