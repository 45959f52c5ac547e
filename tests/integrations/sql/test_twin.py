"""`replace_column` on generated tables, with the database's own ALTER TABLE as the reference.

Three databases get the same writes. One is changed by peerupgrade, its twin by plain statements,
and the third not at all. The new release must read what the twin has, and the old release what the
third has. An example ends equal to its twin, refused and unaltered, or waiting with all its values.
"""

import re
from collections import Counter
from contextlib import ExitStack
from random import Random

import pytest
import sqlalchemy as sa
from sqlalchemy.exc import IntegrityError

from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql.columns import batches
from tests.integrations.sql.conftest import Project
from tests.integrations.sql.twin_examples import Example

OLD, NEW = 0, 1
COLUMNS = ("was", "now")
CATALOG = {
    "sqlite": [
        """SELECT name, lower(type), "notnull", dflt_value, pk FROM pragma_table_info('item')""",
        """SELECT "unique", partial, (SELECT group_concat(name) FROM pragma_index_info(list.name))
            FROM pragma_index_list('item') AS list""",
        "SELECT name, sql FROM sqlite_master WHERE type = 'trigger'",
    ],
    "postgresql": [
        """SELECT attname, format_type(atttypid, atttypmod), attcollation::regcollation::text,
                attnotnull, pg_get_expr(adbin, adrelid)
            FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
            WHERE attrelid = 'item'::regclass AND attnum > 0 AND NOT attisdropped""",
        """SELECT indisunique, indisvalid, split_part(pg_get_indexdef(indexrelid), ' ON ', 2)
            FROM pg_index WHERE indrelid = 'item'::regclass""",
        "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'item'::regclass",
        "SELECT tgname, tgenabled FROM pg_trigger",
        "SELECT proname FROM pg_proc WHERE pronamespace = 'public'::regnamespace",
    ],
}
SESSIONS = ["RESET ALL", "SET timezone = 'Asia/Tokyo'", "SET session_replication_role = replica"]


class Database:
    def __init__(self, url, stack):
        options = {"prepare_threshold": None} if "postgresql" in url else {}
        engine = sa.create_engine(
            url, poolclass=sa.NullPool, isolation_level="AUTOCOMMIT", connect_args=options
        )
        self.dialect, self.run = engine.name, stack.enter_context(engine.connect()).exec_driver_sql
        is_file = self.dialect == "sqlite"
        self.run(
            "PRAGMA synchronous = OFF"
            if is_file
            else "DROP SCHEMA public CASCADE; CREATE SCHEMA public"
        )

    def accepts(self, statement, session):
        if self.dialect == "postgresql":
            statement = f"{session}; {statement}; RESET ALL"
        try:
            self.run(statement)
        except IntegrityError:
            return False
        return True

    def rows(self, column):
        value = f"quote({column})" if self.dialect == "sqlite" else f"{column}::text"
        rows = self.run(f"SELECT id, {value}, shelf, updated_at FROM item ORDER BY id")
        return [tuple(row) for row in rows]

    def catalog(self):
        self.run("SELECT * FROM item").all()  # SQLite then notices a new schema
        return [sorted(map(str, self.run(query))) for query in CATALOG[self.dialect]]


class Trial:
    def __init__(self, seed, project, real, twin, unchanged):
        self.random, self.project = Random(seed), project
        self.real, self.twin, self.unchanged = real, twin, unchanged
        self.example, self.twin_side = Example(real.dialect, self.random), OLD

    def everywhere(self, statement):
        for database in (self.real, self.twin, self.unchanged):
            database.run(statement)

    def write(self, *releases, is_dropped=False):
        random, example = self.random, self.example
        for _ in range(random.randint(3, 12)):
            release, number, shelf = (
                random.choice(releases),
                random.randint(1, 9),
                random.randint(1, 4),
            )
            values = random.choice(example.values + example.lost * (release == OLD))
            row = f"VALUES ({number}, {shelf}, (SELECT * FROM clock)"
            insert = f"INSERT INTO item (id, shelf, updated_at, {{0}}) {row}, {{1}})"
            statement = random.choice(
                [
                    *[insert] * 3,
                    *[f"UPDATE item SET {{0}} = {{1}} WHERE id = {number}"] * 2,
                    f"{insert} ON CONFLICT (id) DO UPDATE SET {{0}} = excluded.{{0}}",
                    f"INSERT INTO item (id, shelf, updated_at) {row})",
                    f"UPDATE item SET shelf = {shelf}, {{0}} = {{0}} WHERE id = {number}",
                    f"DELETE FROM item WHERE id = {number}",
                ]
            )
            if release == NEW and values[NEW] in dict(example.lost).values():
                continue  # it may change nothing, and then rightly leaves the lost value in place
            if (
                release == NEW
                and values[NEW] == "NULL"
                and example.has_default
                and "INSERT" in statement
                and not is_dropped
            ):
                continue  # a limit in the guide: the row gets the default
            sides = {self.real: release, self.twin: self.twin_side, self.unchanged: OLD}
            session = random.choice(SESSIONS)
            answers = [
                database.accepts(statement.format(COLUMNS[side], values[side]), session)
                for database, side in sides.items()
            ]
            assert len(set(answers)) == 1, (statement, values, answers)
            self.everywhere("UPDATE clock SET tick = tick + 1")

    def check_old_values(self):
        def rows(database):  # a division gives 12.50 for 12.5
            text = str(database.rows("was"))
            return re.sub(r"\.0+'|(\.\d*?)0+'", r"\1'", text) if self.example.kind.up else text

        assert rows(self.real) == rows(self.unchanged)

    def check_unchanged(self):
        assert self.real.catalog() == self.unchanged.catalog()
        self.check_old_values()

    def expand(self):
        project = self.project
        project.add("first", "SELECT 1")
        project.upgrade()
        if self.random.random() < 0.5:  # the column then stays unfilled
            project.given["connect"] = project.engine.begin
        project.change(self.example.call())
        project.given["connect"] = project.engine.connect

    def run(self):
        example, project, real = self.example, self.project, self.real
        for statement in example.schema:
            self.everywhere(statement)
        self.write(OLD)
        try:
            self.expand()
        except ConfigError:
            assert not example.is_plain
            self.write(OLD)
            self.check_unchanged()
            return "refused"
        for statement in example.plain_change():
            self.twin.run(statement)
        self.twin_side = NEW
        self.write(OLD)
        project.upgrade()
        self.write(OLD, NEW)
        assert real.rows("now") == self.twin.rows("now")
        self.check_old_values()
        if self.random.random() < 0.1:
            project.alembic("downgrade", "first")
            self.check_unchanged()
            project.upgrade()
        return self.contract()

    def contract(self):
        example, project, real = self.example, self.project, self.real
        for statement in example.late:
            real.run(statement)
        lost = (f"SELECT 1 FROM item WHERE was = {old}" for old, _ in example.lost)
        must_wait = example.late or any(self.unchanged.run(query).all() for query in lost)
        before = real.catalog()
        project.finish()
        self.write(NEW, is_dropped=not must_wait)
        assert real.rows("now") == self.twin.rows("now")
        if must_wait:
            assert real.catalog() == before
            self.check_old_values()
            return "waits"
        assert real.catalog() == self.twin.catalog()
        if self.random.random() < 0.3:
            project.alembic("downgrade", "first")
            self.check_unchanged()
        return "equal"


@pytest.fixture(scope="module")
def databases(server):
    engine = sa.create_engine(server, poolclass=sa.NullPool, isolation_level="AUTOCOMMIT")
    with engine.connect() as connection:
        for name in "abc":
            connection.exec_driver_sql(f"CREATE DATABASE {name} TEMPLATE template0 ENCODING UTF8")
            connection.exec_driver_sql(f"ALTER DATABASE {name} SET timezone = 'UTC'")
    return [server.removesuffix("postgres") + name for name in "abc"]


@pytest.mark.parametrize(
    ("dialect", "seeds"),
    [
        ("sqlite", range(20)),
        ("postgresql", range(10)),
        *(
            pytest.param(dialect, range(n, n + 125), marks=pytest.mark.trial(bulk=True))
            for n in range(10, 1010, 125)
            for dialect in ("sqlite", "postgresql")
        ),
    ],
    ids=lambda value: f"from {value.start}" if isinstance(value, range) else value,
)
def test_a_change_ends_like_its_twin(dialect, seeds, request, tmp_path, monkeypatch):
    monkeypatch.setattr(batches, "ROWS", 3)
    outcomes, failures = Counter(), []
    for seed in seeds:
        (directory := tmp_path / str(seed)).mkdir()
        files = [f"sqlite:///{directory}/{name}" for name in "abc"]
        urls = files if dialect == "sqlite" else request.getfixturevalue("databases")
        with ExitStack() as stack:
            trial = Trial(
                seed, Project(directory, urls[0]), *(Database(url, stack) for url in urls)
            )
            try:
                outcomes[trial.run()] += 1
            except Exception as error:  # noqa: BLE001 - all of them are raised below
                error.add_note(f"seed {seed}: {trial.example.call()} {trial.example.schema[1:]}")
                failures.append(error)
    print(dialect, dict(outcomes), f"{len(failures)} failed")
    if failures:
        raise ExceptionGroup("examples differ from their twins", failures)
    assert outcomes.keys() == {"equal", "refused", "waits"}
