"""A database that only the caller's shell names keeps its data, and stops no test needlessly."""

import io
import json
import os
import shutil
import socket
import sqlite3
import sys
from contextlib import AsyncExitStack, chdir, closing, redirect_stdout
from itertools import product

import pytest

from peerupgrade.cli import main
from peerupgrade.testing.upgradetest.database.locations import refuse_inherited_data
from peerupgrade.testing.upgradetest.database.stand_ins import StandIns
from peerupgrade.testing.upgradetest.result import NotTestedError
from tests.testing.upgradetest.test_schemas import postgresql, sql, url  # noqa: F401 - fixtures
from tests.testing.upgradetest.test_verdicts import ADD, SHOP, commit, write

# The name of the variable appears nowhere, as when a library adds a prefix.
MIGRATE = """
import os, pathlib, sqlalchemy
with sqlalchemy.create_engine(os.environ["SHOP_" + "URL"]).begin() as db:
    for file in sorted(pathlib.Path("migrations").iterdir()):
        if not sqlalchemy.inspect(db).has_table(done := f"done_{file.stem}"):
            db.exec_driver_sql(file.read_text())
            db.exec_driver_sql(f"CREATE TABLE {done} (a int)")
"""
DATA = "CREATE TABLE note (a int); INSERT INTO note VALUES (1)"


def result_with(directory, files, *words, prepare=f"{sys.executable} migrate.py"):
    commit(directory, SHOP | files)
    write(directory, ADD)
    with chdir(directory), redirect_stdout(io.StringIO()) as output:  # mutants reach no subprocess
        main(["test-upgrade", "-o", "json", "--from", "main", "--prepare", prepare, *words])
    return json.loads(output.getvalue())


@pytest.mark.parametrize("reset", ["", pytest.param("true", marks=pytest.mark.trial)])
def test_unused_databases_are_left_alone(tmp_path, monkeypatch, reset):
    monkeypatch.delenv("CI", raising=False)
    sql(file := f"sqlite:///{tmp_path}/notes.db", DATA)
    monkeypatch.setenv("NOTES_URL", file)
    with socket.create_server(("127.0.0.1", 0)) as server:
        monkeypatch.setenv("REPORTS_URL", f"postgresql://127.0.0.1:{server.getsockname()[1]}/a")
        result = result_with(tmp_path / "shop", {}, "--env", "DB={data}/db", "--reset", reset)
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()
    assert result["verdict"] == "passed", result
    assert reset or result["tested"]["tables"] == ["item"]


@pytest.mark.parametrize(
    ("url", "has_data", "comment"),
    [
        pytest.param(*case, marks=() if case == ("postgresql", True, "") else pytest.mark.trial)
        for case in product(["sqlite", "postgresql"], [False, True], ["", "# SHOP_URL"])
    ],
    indirect=["url"],
)
def test_a_used_database_is_migrated_only_if_it_is_empty(
    tmp_path,
    monkeypatch,
    url,  # noqa: F811
    has_data,
    comment,
):
    sql(url, DATA if has_data else "CREATE TABLE note (a int)")
    monkeypatch.setenv("SHOP_URL", url)
    result = result_with(tmp_path / "shop", {"migrate.py": MIGRATE + comment})
    is_refused = has_data and url.startswith("postgresql")
    assert result["verdict"] == ("not_tested" if is_refused else "passed"), result
    assert not is_refused or "SHOP_URL has data" in result["failure"]["reason"]
    listing = "sqlite_master WHERE name" if "sqlite" in url[:6] else "pg_tables WHERE tablename"
    assert sql(url, f"SELECT count(*) FROM {listing} = 'item'") == [(0 if has_data else 1,)]


@pytest.mark.trial
def test_a_database_whose_address_is_in_the_code_is_refused(tmp_path, monkeypatch):
    sql(file := f"sqlite:///{tmp_path}/notes.db", DATA)
    monkeypatch.setenv("NOTES_URL", file)
    result = result_with(tmp_path / "shop", {"alembic.ini": f"sqlalchemy.url = {file}"})
    assert "NOTES_URL has data" in result["failure"]["reason"]


@pytest.mark.parametrize("in_pipeline", ["", "true"])
def test_a_database_with_data_gets_a_stand_in_or_is_refused(tmp_path, monkeypatch, in_pipeline):
    sql(file := f"sqlite:///{tmp_path}/notes.db", DATA)
    monkeypatch.setenv("NOTES_URL", file)
    monkeypatch.setenv("CI", in_pipeline)
    stand_ins = StandIns(tmp_path, AsyncExitStack())
    stand_ins.choose({}, lambda _: False, (), may_destroy=False)
    assert "NOTES_URL" in stand_ins.ignored
    with pytest.raises(NotTestedError, match="NOTES_URL has data in the table note"):
        stand_ins.choose({}, lambda text: text in file, (), may_destroy=False)


def test_a_database_that_cannot_be_read_is_refused(tmp_path, monkeypatch):
    (file := tmp_path / "notes.db").write_bytes(b"SQLite format 3\0" + b"damaged" * 99)
    monkeypatch.delenv("CI", raising=False)
    monkeypatch.setenv("NOTES_URL", f"sqlite:///{file}")
    with pytest.raises(NotTestedError, match="may have data"):
        refuse_inherited_data({}, {"NOTES_URL"})


@pytest.mark.skipif(not shutil.which("psql"), reason="needs psql")
@pytest.mark.parametrize("url", ["postgresql"], indirect=True)
def test_an_empty_database_needs_no_extra(url, monkeypatch):  # noqa: F811
    monkeypatch.delenv("CI", raising=False)
    monkeypatch.setitem(sys.modules, "peerupgrade.testing.upgradetest.database.servers", None)
    monkeypatch.setenv("SHOP_DB", f"{url}_not_created")
    refuse_inherited_data({})
    monkeypatch.setenv("SHOP_DB", f"{url}?schema=public")
    sql(url, 'CREATE TABLE "A b" (a int); CREATE TABLE alembic_version AS SELECT 1 AS version')
    refuse_inherited_data({})
    sql(url, 'INSERT INTO "A b" VALUES (1)')
    with pytest.raises(NotTestedError, match="has data in the table A b"):
        refuse_inherited_data({})


@pytest.mark.asyncio
async def test_the_commands_get_a_copy_of_a_file_with_data(tmp_path, monkeypatch):
    with closing(sqlite3.connect(tmp_path / "db")) as database:
        database.executescript("CREATE TABLE item AS SELECT 7")
    monkeypatch.setenv("DATABASE", str(tmp_path / "db"))
    async with AsyncExitStack() as stack:
        stand_ins = StandIns(tmp_path, stack)
        stand_ins.choose({}, lambda _: True, os.environ.keys() - {"DATABASE"}, may_destroy=False)
        given = (await stand_ins.open())["DATABASE"]
    assert not (tmp_path / "db").samefile(given)
