"""Each change of a schema, on each database. The old release's own statements are the reference."""

import getpass
import sqlite3
import subprocess
from contextlib import closing, suppress
from itertools import product
from uuid import uuid4

import pytest
import sqlalchemy as sa

from peerupgrade.testing.upgradetest.database.changes import changed_definitions, lost_rows
from peerupgrade.testing.upgradetest.database.keys import changed_keys
from peerupgrade.testing.upgradetest.database.locations import (
    named_in,
    read_database,
    refuse_inherited_data,
)
from peerupgrade.testing.upgradetest.database.schema import UniqueKey
from peerupgrade.testing.upgradetest.database.sqlite import read_sqlite
from peerupgrade.testing.upgradetest.result import NotTestedError
from tests.integrations.sql.conftest import Project
from tests.support.ports import free_port
from tests.support.postgres import IS_INSTALLED, postgres
from tests.support.programs import program
from tests.support.waiting import wait_until

SERVERS = "postgresql mysql"
ALL = f"sqlite {SERVERS}"
KIND = "a varchar(9) CHECK (a IN ({}))".format
# The columns before and after, what the old release writes to `a`, the finding, and the databases.
CHANGES = [
    ("a int", "a int", "1", "", ALL),
    ("a int", "b int", "1", "dropped t.a", ALL),
    ("a int", "a int, b int", "1", "", ALL),
    ("a int", "a int, b int NOT NULL", "1", "required t.b", ALL),
    ("a int", "a int, b int NOT NULL DEFAULT NULL", "1", "required t.b", "sqlite postgresql"),
    ("a int", "a int, b int NOT NULL DEFAULT 0", "1", "", ALL),
    ("a int", "a int, b varchar(9) NOT NULL DEFAULT ''", "1", "", ALL),
    ("a int", "a int, b int GENERATED ALWAYS AS (a + 1) STORED NOT NULL", "1", "", ALL),
    ("a int", "a int, b serial", "1", "", SERVERS),
    ("a int", "a int, b int GENERATED ALWAYS AS IDENTITY", "1", "", "postgresql"),
    ("a int", "a int, b integer NOT NULL PRIMARY KEY", "1", "", "sqlite"),
    ("a int", "a int, b integer NOT NULL PRIMARY KEY", "1", "required t.b", SERVERS),
    ("a int, b int NOT NULL DEFAULT 0", "a int, b int NOT NULL", "1", "required t.b", ALL),
    ("a int", "a int NOT NULL DEFAULT 0", "NULL", "not-null t.a", ALL),
    ("a int NOT NULL", "a int", "1", "", ALL),
    ("a int", "a bigint", "2147483647", "", ALL),
    ("a int", "a numeric(12, 2)", "2147483647", "", ALL),
    ("a bigint", "a int", "2147483648", "narrowed t.a", SERVERS),
    ("a int", "a int unsigned", "-1", "narrowed t.a", "mysql"),
    ("a int", "a text", "1", "narrowed t.a", ALL),
    ("a text", "a int", "'01'", "narrowed t.a", ALL),
    ("a varchar(3)", "a varchar(9)", "'tea'", "", ALL),
    ("a varchar(3)", "a text", "'tea'", "", ALL),
    ("a text", "a varchar(2)", "'tea'", "narrowed t.a", SERVERS),
    ("a longtext", "a text", "repeat('a', 70000)", "narrowed t.a", "mysql"),
    ("a numeric(6, 2)", "a numeric(6, 1)", "1.25", "narrowed t.a", SERVERS),
    ("a numeric(6, 2)", "a numeric(6, 3)", "1000", "narrowed t.a", SERVERS),
    ("a double precision", "a numeric(30, 2)", "0.125", "narrowed t.a", SERVERS),
    ("a numeric(6, 2)", "a double precision", "0.1", "narrowed t.a", SERVERS),
    ("a timestamp", "a date", "'2020-01-01 10:00'", "narrowed t.a", SERVERS),
    ("a timestamp", "a timestamptz", "'2020-01-01 10:00'", "narrowed t.a", "postgresql"),
    ("a json", "a jsonb", "'[1]'", "", "postgresql"),
    ("a int[]", "a bigint[]", "'{1}'", "", "postgresql"),
    (KIND("'x', 'y'"), KIND("'x', 'y', 'z'"), "'y'", "", ALL),
    (KIND("'x', 'y'"), KIND("'x'"), "'y'", "narrowed t.a", ALL),
    (KIND("'x', 'y', 'z'"), KIND("'x', 'z'"), "'y'", "narrowed t.a", ALL),
    ("a enum('x', 'y')", "a enum('x')", "'y'", "narrowed t.a", "mysql"),
    ("a two", "a one", "'y'", "narrowed t.a", "postgresql"),
    ("a one", "a two", "'x'", "", "postgresql"),
    ("a two", "a text", "'x'", "", "postgresql"),
]


@pytest.fixture(scope="module")
def postgresql():
    if not IS_INSTALLED:
        pytest.skip("needs PostgreSQL")
    with postgres() as url:
        yield url


@pytest.fixture(scope="module")
def mysql(tmp_path_factory):
    def answers():
        with suppress(sa.exc.OperationalError):
            return sql(url, "SELECT 1")

    port, data = free_port(), tmp_path_factory.mktemp("mysql")
    url = f"mysql+pymysql://root@127.0.0.1:{port}/mysql"
    command = [
        program("mysql"),
        "--no-defaults",
        f"--user={getpass.getuser()}",
        f"--datadir={data}",
    ]
    subprocess.run([*command, "--initialize-insecure"], check=True)
    options = ["--bind-address=127.0.0.1", f"--port={port}", "--socket=socket", "--mysqlx=OFF"]
    with subprocess.Popen([*command, *options, f"--tmpdir={data.parent}"]) as server:
        try:
            wait_until(answers)
            yield url
        finally:
            server.kill()


@pytest.fixture(params=["sqlite", "postgresql", pytest.param("mysql", marks=pytest.mark.trial)])
def url(request, tmp_path):
    if request.param == "sqlite":
        return f"sqlite:///{tmp_path}/db"
    server, name = request.getfixturevalue(request.param), f"d{uuid4().hex}"
    sql(server, f"CREATE DATABASE {name}")
    return f"{server.rpartition('/')[0]}/{name}"


def sql(url, statements):
    engine = sa.create_engine(url, poolclass=sa.NullPool, isolation_level="AUTOCOMMIT")
    with engine.connect() as connection:
        for statement in statements.split(";"):
            result = connection.exec_driver_sql(statement)
        return result.all() if result.returns_rows else None


def read(url):
    (location,) = named_in({"DATABASE_URL": url})
    return read_database(location)


def found(before, after):
    findings = (
        *changed_definitions(before, after),
        *changed_keys(before, after),
        *lost_rows(before, after),
    )
    return {one.name: one.level for one in findings}


def test_a_change_fails_exactly_if_it_breaks_the_old_release(url):
    def deploy(columns, value):
        sql(url, f"DROP TABLE IF EXISTS t; CREATE TABLE t ({columns})")
        schema = read(url)
        try:
            return schema, sql(url, f"INSERT INTO t (a) VALUES ({value}); SELECT a FROM t")
        except sa.exc.DBAPIError:
            return schema, None

    dialect, wrong = sa.make_url(url).get_backend_name(), []
    if dialect == "postgresql":
        sql(url, "CREATE TYPE one AS ENUM ('x'); CREATE TYPE two AS ENUM ('x', 'y')")
    for old, new, value, finding, dialects in CHANGES:
        if dialect in dialects:
            (before, served), (after, served_now) = deploy(old, value), deploy(new, value)
            assert served, old
            assert (served != served_now) == bool(finding), new
            failures = [name for name, level in found(before, after).items() if level == "failure"]
            if ", ".join(failures) != finding:
                wrong.append((old, new, failures))
    assert wrong == []


UNIQUE_KEYS = {  # each with the target of an upsert that needs it
    ")": None,
    ", PRIMARY KEY (a))": "(a)",
    ", UNIQUE (a, b))": "(a, b)",
    "); CREATE UNIQUE INDEX one ON t (a)": "(a)",
    "); CREATE UNIQUE INDEX one ON t (b, a)": "(a, b)",
    "); CREATE UNIQUE INDEX one ON t (a) WHERE b IS NULL": "(a) WHERE b IS NULL",
    '); CREATE UNIQUE INDEX "(two)" ON t ("a") where ("b" is  null)': "(a) WHERE b IS NULL",
    "); CREATE UNIQUE INDEX one ON t (a) WHERE b > 0": "(a) WHERE b > 0",
    "); CREATE UNIQUE INDEX one ON t (abs(a))": "(abs(a))",
    "); CREATE UNIQUE INDEX two ON t (ABS(a) DESC)": "(abs(a))",
    "); CREATE UNIQUE INDEX one ON t (coalesce(a, b))": "(coalesce(a, b))",
}


def outcome(url, statements):
    with suppress(sa.exc.DBAPIError):
        return sql(url, statements)


@pytest.mark.parametrize("url", ["sqlite", "postgresql"], indirect=True)
def test_a_unique_key_is_missed_exactly_if_an_upsert_fails(url):
    keys = UNIQUE_KEYS | ({} if "sqlite" in url else {", UNIQUE (a) DEFERRABLE)": None})
    upsert = "INSERT INTO t VALUES (1, 1) ON CONFLICT {} DO NOTHING; SELECT 1".format
    schemas, working = {}, {}
    for key in keys:
        sql(url, f"DROP TABLE IF EXISTS t; CREATE TABLE t (a integer, b integer{key}")
        schemas[key] = read(url)
        working[key] = {one for one in set(keys.values()) if one and outcome(url, upsert(one))}
    for old, new in product(filter(keys.get, keys), keys):
        is_named = any(name.startswith("not-unique") for name in found(schemas[old], schemas[new]))
        assert is_named == (keys[old] not in working[new]), (old, new)


def test_a_delete_rule_is_named_exactly_if_a_delete_ends_differently(url):
    key = ", FOREIGN KEY (a) REFERENCES p (a)"
    keys = [key, *(f"{key} ON DELETE {rule}" for rule in ("RESTRICT", "CASCADE", "SET NULL"))]
    enforce = "PRAGMA foreign_keys = on;" if "sqlite" in url else ""
    schemas, left = {}, {}
    for one in [*keys, ""]:
        sql(url, f"CREATE TABLE p (a int PRIMARY KEY); CREATE TABLE c (a int{one})")
        sql(url, "INSERT INTO p VALUES (1); INSERT INTO c VALUES (1)")
        schemas[one] = read(url)
        left[one] = outcome(url, f"{enforce} DELETE FROM p; SELECT a FROM c")
        sql(url, "DROP TABLE c; DROP TABLE p")
    for old, new in product(keys, schemas):
        is_only_loosened = left[old] is None and not new
        differs = left[old] != left[new] and not is_only_loosened
        assert list(found(schemas[old], schemas[new])) == ["on-delete c.a"] * differs, (old, new)


def test_tables_rows_and_constraints(url):
    sql(url, "CREATE TABLE t (a int); INSERT INTO t VALUES (1), (2)")
    for change, expected in {
        "CREATE INDEX plain ON t (a)": {},
        "CREATE UNIQUE INDEX single ON t (a)": {"constrained t": "warning"},
        "CREATE TABLE c (a int, FOREIGN KEY (a) REFERENCES t (a))": {"constrained c": "warning"},
        "DELETE FROM t WHERE a = 1": {"emptied t": "warning"},
        "DELETE FROM t": {"emptied t": "failure"},
        "ALTER TABLE c RENAME TO d": {"dropped c": "failure"},
        "ALTER TABLE t RENAME TO u; CREATE VIEW t AS SELECT * FROM u": {},
    }.items():
        before = read(url)
        sql(url, change)
        assert expected.items() <= found(before, read(url)).items(), change
        assert expected or "failure" not in found(before, read(url)).values(), change


def test_only_an_inherited_database_with_data_is_refused(url, monkeypatch):
    monkeypatch.delenv("CI", raising=False)
    monkeypatch.setenv("SHOP_DB", f"{url}_not_created")
    refuse_inherited_data({})
    monkeypatch.setenv("SHOP_DB", f"{url}?schema=public")
    sql(url, "CREATE TABLE t (a int); CREATE TABLE alembic_version AS SELECT 1 AS version")
    refuse_inherited_data({})
    sql(url, "INSERT INTO t VALUES (1)")
    refuse_inherited_data({"SHOP_DB": url})
    with pytest.raises(NotTestedError, match="SHOP_DB has data in the table t"):
        refuse_inherited_data({"OTHER": ""})


def test_an_unreadable_database_is_refused_outside_a_pipeline(postgresql, monkeypatch):
    monkeypatch.setenv("SHOP_DB", postgresql.replace("postgres@", "nobody:hidden@"))
    monkeypatch.setenv("CI", "true")
    refuse_inherited_data({})
    monkeypatch.delenv("CI")
    with pytest.raises(NotTestedError, match="may have data") as raised:
        refuse_inherited_data({})
    assert "hidden" not in str(raised.value)


@pytest.mark.parametrize("url", ["sqlite", "postgresql"], indirect=True)
@pytest.mark.parametrize("column", ["integer", "integer NOT NULL"])
@pytest.mark.parametrize(
    "operation",
    [
        'replace_column("account", "euros", "cents", up="euros * 100", down="cents / 100")',
        'remove_column("account", "euros", default="0")',
    ],
)
def test_the_operations_for_alembic_raise_no_alarm(url, tmp_path, column, operation):
    project = Project(tmp_path, url)
    project.begin(column)
    before = read(url)
    project.change(operation)
    assert read(url) != before
    assert found(before, read(url)) == {}


def test_every_unique_key_of_an_sqlite_table_is_read(tmp_path):
    with closing(sqlite3.connect(tmp_path / "db")) as database:
        database.executescript("""
            CREATE TABLE t (id integer PRIMARY KEY, A UNIQUE, b, c);
            CREATE INDEX plain ON t (b);
            CREATE UNIQUE INDEX pair ON t (c, b) WHERE ("C" > 0);
            CREATE UNIQUE INDEX computed ON t (a, /* ) */ COALESCE([b], 'X') DESC);
        """)
    assert read_sqlite(tmp_path / "db").tables["t"].unique_keys == {
        UniqueKey(("id",)),
        UniqueKey(("a",)),
        UniqueKey(("b", "c"), "c > 0"),
        UniqueKey(("a", "coalesce(b, 'X')")),
    }
