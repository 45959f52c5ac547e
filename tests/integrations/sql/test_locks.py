"""A change of a column gives way to the application."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

import pytest

from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql import contractions, table_locks
from peerupgrade.integrations.sql.columns import batches, filling
from peerupgrade.integrations.sql.fence import Fence
from tests.support.waiting import wait_until

pytestmark = pytest.mark.parametrize("dialect", ["postgresql"])

RENAME = "replace_column('account', 'euros', 'balance')"
PERSON = "CREATE TABLE person (id int PRIMARY KEY, name text)"
TITLE = "replace_column('person', 'name', 'title')"
ROWS = "INSERT INTO account SELECT n, n FROM generate_series(2, {}) n".format
PATIENTLY = "SET lock_timeout = '20s';"  # only so that a failure ends


@pytest.fixture
def background(monkeypatch):
    monkeypatch.setattr(table_locks, "_PAUSE_S", 0.1)
    with ThreadPoolExecutor(4) as threads:
        yield threads.submit


@contextmanager
def requests(project, background, statements, clients=1):
    def client():
        with project.engine.connect() as connection:
            while not done.is_set():
                connection.exec_driver_sql(PATIENTLY + statements)
                connection.commit()

    done = threading.Event()
    running = [background(client) for _ in range(clients)]
    try:
        yield
    finally:
        done.set()
    for one in running:
        one.result()


@pytest.mark.parametrize("connect", ["connect", "begin"])
@pytest.mark.parametrize("command", ["one revision", "two revisions", "downgrade"])
def test_no_table_stays_locked_while_another_is_awaited(project, background, connect, command):
    project.begin("integer", PERSON)
    if command == "two revisions":
        project.add("plain", "ALTER TABLE account ADD note text")
    project.add("cents", RENAME, TITLE, expand="cents")
    run = project.upgrade
    if command == "downgrade":
        run()
        run = partial(project.alembic, "downgrade", "first")
    project.given["connect"] = getattr(project.engine, connect)
    with project.engine.begin() as report:
        report.exec_driver_sql("SELECT * FROM person")
        running = background(run)
        wait_until(lambda: project.sql("SELECT 1 FROM pg_locks WHERE NOT granted"))
        project.sql(f"{PATIENTLY} UPDATE account SET euros = 8")
    running.result()
    assert ("balance" in project.columns()) == (command != "downgrade")


@pytest.mark.parametrize("setup", ["labels", "no labels", "own transactions"])
def test_a_hand_written_revision_gives_way_and_is_repeated(project, background, setup, monkeypatch):
    monkeypatch.setattr(table_locks, "_HAND_WRITTEN_S", 0.2)
    project.begin("integer", PERSON)
    Fence("shop").create(project.engine)
    project.given["options"]["transaction_per_migration"] = setup == "own transactions"
    project.add("note", "ALTER TABLE account ADD note text")
    label = {} if setup == "no labels" else {"expand": "cents"}
    project.add("age", "ALTER TABLE person ADD age int", **label)
    with project.engine.begin() as report:
        report.exec_driver_sql("SELECT * FROM person")
        running = background(project.upgrade)
        wait_until(lambda: project.sql("SELECT 1 FROM pg_locks WHERE NOT granted"))
        project.sql(f"{PATIENTLY} UPDATE account SET euros = 8; SELECT * FROM person")
    running.result()
    assert project.sql("SELECT note, age FROM account, person") == []


def test_requests_that_use_the_tables_in_the_opposite_order(project, background):
    project.begin("integer", PERSON)
    both = "SELECT FROM person; SELECT pg_sleep(0.05 + random() / 20); SELECT FROM account"
    with requests(project, background, both, clients=4):
        project.change(RENAME, TITLE)
        project.finish()
    assert project.columns() == {"balance", "fax"}


def test_a_later_revision_runs_without_our_lock_but_with_its_search_path(project):
    project.begin()
    project.add("cents", "SET LOCAL search_path = public, chosen", RENAME, expand="cents")
    locks = "SELECT count(*) FROM pg_locks WHERE relation = 'account'::regclass"
    project.add("later", f"CREATE TABLE seen AS SELECT ({locks}), current_setting('search_path')")
    project.upgrade()
    assert project.sql("TABLE seen") == [(0, "public, chosen")]


@pytest.mark.trial
def test_autovacuum_gives_way(project):
    slow = "autovacuum_vacuum_cost_limit = 1, autovacuum_vacuum_cost_delay = 100"
    padding = "UPDATE account SET fax = repeat('x', 500)"
    project.begin("integer", f"ALTER TABLE account SET ({slow})", ROWS(20_000), padding)
    with project.engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
        connection.exec_driver_sql("ALTER SYSTEM SET autovacuum_naptime = 1")
        connection.exec_driver_sql("SELECT pg_reload_conf()")
    for step in (partial(project.change, RENAME), project.finish):
        wait_until(
            lambda: project.sql(
                "SELECT 1 FROM pg_stat_progress_vacuum WHERE relid = 'account'::regclass"
            )
        )
        step()
    assert project.columns() == {"balance", "fax"}


def test_a_downgrade_fills_without_a_lock_and_can_be_interrupted(project, monkeypatch):
    def write_and_crash(_seconds):
        project.sql(f"{PATIENTLY} UPDATE account SET balance = 8 WHERE id = 1")
        raise InterruptedError

    project.begin("integer NOT NULL", ROWS(1500))
    project.change(RENAME, PERSON)
    project.append("def downgrade(): op.drop_table('person')")
    project.finish()
    with monkeypatch.context() as patched:
        patched.setattr(filling.fill, "__defaults__", (write_and_crash,))
        with pytest.raises(InterruptedError):
            project.alembic("downgrade", "first")
    project.alembic("downgrade", "first")
    assert project.sql("SELECT * FROM account WHERE euros <> id") == [(1, None, 8)]


def test_a_downgrade_with_the_reverse_call_can_use_the_old_column(project):
    project.begin()
    project.change(RENAME)
    back = "replace_column('account', 'balance', 'euros')"
    project.append(f"def downgrade(): {back}; op.execute('UPDATE account SET fax = euros')")
    project.finish()
    project.alembic("downgrade", "first")
    assert project.sql("TABLE account") == [(1, "7", 7)]


def test_a_fill_in_the_callers_transaction_ends_if_somebody_waits(project, background, monkeypatch):
    project.begin("integer", ROWS(3000))
    project.add("cents", RENAME, expand="cents")
    project.add("later", "UPDATE account SET fax = balance WHERE id = 1")
    project.given["connect"] = project.engine.begin
    monkeypatch.setattr(table_locks, "_HOLD_S", 0)
    monkeypatch.setattr(batches, "ROWS", 1)
    with (
        requests(project, background, "SELECT FROM account LIMIT 1"),
        pytest.raises(ConfigError, match=r"engine\.connect"),
    ):
        project.upgrade()
    assert project.columns() == {"euros", "fax"}
    monkeypatch.setattr(batches, "ROWS", 1000)
    project.upgrade()
    assert project.sql("SELECT fax FROM account WHERE id = 1") == [("7",)]


def test_a_domain_whose_check_would_lock_the_table_for_long_is_refused(project):
    project.sql("CREATE DOMAIN slow int")
    project.begin("slow", ROWS(500))
    project.sql("ALTER DOMAIN slow ADD CHECK (pg_sleep(0.01)::text = '') NOT VALID")
    with pytest.raises(ConfigError, match="type slow locks the table"):
        project.change(RENAME)


@pytest.mark.trial
def test_a_slow_batch_is_split(project):
    project.begin("integer", ROWS(100))
    up = "euros + length(pg_sleep(0.01)::text)"
    project.change(f"replace_column('account', 'euros', 'n', up={up!r}, down='n')")
    assert project.sql("SELECT count(n), count(DISTINCT xmin::text) > 1 FROM account") == [
        (100, True)
    ]


def test_a_drop_names_the_transaction_that_it_waits_for(project, caplog, monkeypatch):
    monkeypatch.setattr(contractions, "_ATTEMPTS", 1)
    project.begin()
    project.change(RENAME)
    with project.engine.begin() as report:
        pid = report.exec_driver_sql("SELECT pg_backend_pid() FROM account").scalar()
        project.finish()
    assert f"keep using account (process {pid})" in caplog.text
    project.finish()
    assert "euros" not in project.columns()


@pytest.mark.parametrize("key", ["peerupgrade_next_command", "peerupgrade_revisions"])
def test_a_command_waits_for_the_locks_of_the_last_release(project, background, key, caplog):
    caplog.set_level("INFO", "alembic")
    project.begin()
    with project.engine.begin() as other:
        other.exec_driver_sql(f"SELECT pg_advisory_xact_lock(hashtext('{key}'))")
        upgrade = background(project.change, RENAME)
        wait_until(lambda: "Waiting" in caplog.text or upgrade.done())
        assert not upgrade.done()
    upgrade.result()
