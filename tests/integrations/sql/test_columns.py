"""`replace_column` and `remove_column` serve two releases at once."""

import threading
from types import ModuleType, SimpleNamespace

import pytest
import sqlalchemy as sa
from alembic.util import CommandError
from sqlalchemy.exc import DBAPIError, IntegrityError

from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql.columns import batches, filling
from peerupgrade.integrations.sql.columns.waivers import Waivers, waiver
from tests.support.guide import programs
from tests.support.waiting import wait_until

both = pytest.mark.parametrize("dialect", ["sqlite", "postgresql"])
postgresql = pytest.mark.parametrize("dialect", ["postgresql"])

CENTS = "replace_column('account', 'euros', 'cents', up='euros * 100', down='cents / 100')"
RENAME = "replace_column('account', 'euros', 'balance')"


@both
def test_each_release_reads_what_the_other_writes(project):
    project.begin()
    project.change(CENTS)
    for statement, number, expected in [
        ("SELECT 1", 1, (7, 700)),
        ("UPDATE account SET euros = euros + 1", 1, (8, 800)),
        ("UPDATE account SET cents = cents + 150", 1, (9, 950)),
        ("UPDATE account SET euros = euros, fax = 'x'", 1, (9, 950)),
        ("UPDATE account SET cents = NULL", 1, (None, None)),
        ("INSERT INTO account (id, euros) VALUES (2, 3)", 2, (3, 300)),
        ("INSERT INTO account (id, cents) VALUES (3, 425)", 3, (4, 425)),
        ("UPDATE account SET euros = NULL WHERE id = 2", 2, (None, None)),
        ("INSERT INTO account (id) VALUES (4)", 4, (None, None)),
    ]:
        project.sql(statement)
        assert project.sql(f"SELECT euros, cents FROM account WHERE id = {number}") == [expected]
    project.finish()
    assert project.columns() == {"cents", "fax"}
    assert project.sql("UPDATE account SET cents = cents + 1 WHERE id = 3 RETURNING cents") == [
        (426,)
    ]


@both
def test_filling_leaves_the_old_values_as_they_are(project, caplog):
    project.begin()
    project.change("replace_column('account', 'euros', 'odd', up='euros % 2', down='odd')")
    assert project.sql("SELECT euros, odd FROM account") == [(7, 1)]
    assert "1 value of account.euros would be lost (key 1)" in caplog.text


@pytest.mark.parametrize(("dialect", "unique"), [("sqlite", ""), ("postgresql", "UNIQUE")])
def test_not_null_the_default_and_indexes_are_carried_over(project, unique):
    project.begin(
        "integer NOT NULL DEFAULT 5", f"CREATE {unique} INDEX ix_euros ON account (euros)"
    )
    project.change(CENTS.replace("100')", "100', default='500')"))
    project.sql("INSERT INTO account (id, euros) VALUES (2, 2)")
    project.sql("INSERT INTO account (id, cents) VALUES (3, 300)")
    assert project.sql("SELECT euros, cents FROM account WHERE id > 1") == [(2, 200), (3, 300)]
    for _ in ("with both columns", "after the drop"):
        assert project.sql("INSERT INTO account (id) VALUES (9) RETURNING cents") == [(500,)]
        for value in ("NULL", "700") if unique else ("NULL",):
            with pytest.raises(IntegrityError):
                project.sql(f"UPDATE account SET cents = {value} WHERE id = 9")
        project.sql("DELETE FROM account WHERE id = 9")
        project.finish()
    assert [one["name"] for one in sa.inspect(project.engine).get_indexes("account")] == [
        "ix_cents"
    ]


@postgresql
def test_a_unique_constraint_is_carried_over(project):
    project.begin("integer NOT NULL UNIQUE")
    project.change(RENAME)
    project.sql("INSERT INTO account (id, balance) VALUES (2, 7) ON CONFLICT (balance) DO NOTHING")
    project.finish()
    (constraint,) = sa.inspect(project.engine).get_unique_constraints("account")
    assert constraint["name"] == "account_balance_key"


@both
@pytest.mark.parametrize(
    ("column", "more", "named"),
    [
        ("integer CHECK (euros > 0)", "SELECT 1", "account_euros_check|CHECK"),
        ("integer", "CREATE VIEW rich AS SELECT euros FROM account", "view rich"),
        ("integer", "CREATE INDEX few ON account (euros) WHERE id > 5", "index few"),
        ("integer UNIQUE", "CREATE TABLE t (e int REFERENCES account (euros))", "t_e_fkey|UNIQUE"),
        ("integer DEFAULT 1", "SELECT 1", "allows NULL"),
    ],
)
def test_what_would_be_lost_is_refused_by_name(project, column, more, named):
    project.begin(column, more)
    with pytest.raises(ConfigError, match=named):
        project.change(RENAME)
    assert project.columns() == {"euros", "fax"}


@both
def test_a_mistake_in_an_expression_changes_nothing(project):
    project.begin("integer NOT NULL")
    with pytest.raises(DBAPIError, match="pence"):
        project.change(CENTS.replace("cents /", "pence /"))
    assert project.columns() == {"euros", "fax"}
    with pytest.raises(IntegrityError):
        project.sql("UPDATE account SET euros = NULL")


def test_a_revision_without_a_label_is_refused(project):
    project.begin()
    project.add("cents", CENTS)
    with pytest.raises(ConfigError, match='phase = "expand"'):
        project.upgrade()


@both
@pytest.mark.parametrize("per_migration", [False, True])
def test_batches_are_committed_and_an_interrupted_fill_goes_on(project, monkeypatch, per_migration):
    project.given["options"]["transaction_per_migration"] = per_migration
    rows = ", ".join(f"('k:{n % 3}', {n}, 'x')" for n in range(10))
    table = 'CREATE TABLE "Order" (k text, n int, "from" text, PRIMARY KEY (k, n))'
    project.begin("integer", table, f'INSERT INTO "Order" VALUES {rows}')
    monkeypatch.setattr(batches, "ROWS", 4)
    with monkeypatch.context() as patched:
        patched.setattr(filling.fill_all, "__defaults__", (lambda _: 1 / 0,))
        with pytest.raises(ZeroDivisionError):
            project.change("replace_column('Order', 'from', 'To')")
    assert project.sql('SELECT count("To") FROM "Order"') == [(4,)]
    project.upgrade()
    assert project.sql('SELECT count("To") FROM "Order"') == [(10,)]


@both
def test_a_later_revision_finds_the_column_filled_and_may_copy_the_table(project):
    project.begin("integer NOT NULL")
    project.add("cents", CENTS, expand="cents")
    project.add("copy", "UPDATE account SET fax = cents")
    project.add(
        "batch",
        "with op.batch_alter_table('account') as t: t.alter_column('fax', server_default='')",
    )
    project.upgrade()
    project.sql("UPDATE account SET euros = 8")
    assert project.sql("SELECT fax, cents FROM account") == [("700", 800)]


@pytest.mark.parametrize(
    "line", ["replace_column('account', 'cents', 'pence')", "op.drop_column('account', 'cents')"]
)
def test_a_column_is_not_changed_again_meanwhile(project, line):
    project.begin()
    project.change(CENTS)
    project.add("again", line, expand="again")
    with pytest.raises((ConfigError, CommandError), match="revision cents"):
        project.upgrade()


@both
@pytest.mark.parametrize("is_new", [False, True], ids=["before the drop", "after the drop"])
def test_a_downgrade_needs_no_code(project, is_new):
    project.begin(
        "integer NOT NULL", "CREATE INDEX ix_euros ON account (euros)", upgrade=not is_new
    )
    project.change(CENTS, "remove_column('account', 'fax')")
    assert project.columns() == ({"cents"} if is_new else {"euros", "cents", "fax"})
    project.sql("UPDATE account SET cents = cents + 100")
    project.alembic("downgrade", "first")
    assert project.columns() == {"euros", "fax"}
    with pytest.raises(IntegrityError):
        project.sql("UPDATE account SET euros = NULL")
    project.upgrade()
    assert project.sql("SELECT euros, cents FROM account") == [(8, 800)]


@both
def test_a_required_column_is_removed_only_with_a_default(project):
    project.begin("integer NOT NULL")
    with pytest.raises(ConfigError, match="could not insert rows"):
        project.change("remove_column('account', 'euros')")
    project.head = "first"
    project.change("remove_column('account', 'euros', default='0')")
    assert project.sql("INSERT INTO account (id) VALUES (2) RETURNING euros") == [(0,)]
    project.finish()
    assert project.columns() == {"fax"}


@postgresql
def test_requests_do_not_queue_behind_an_expansion_that_waits(project):
    project.begin()
    upgrading = threading.Thread(target=project.change, args=(CENTS,))
    with project.engine.begin() as report:
        report.exec_driver_sql("SELECT * FROM account")
        upgrading.start()
        wait_until(lambda: project.sql("SELECT 1 FROM pg_locks WHERE NOT granted"))
        project.sql("SET lock_timeout = '30s'; UPDATE account SET euros = 8")
    upgrading.join()
    assert project.sql("SELECT cents FROM account") == [(800,)]


def test_the_recipe_of_the_guide(project, monkeypatch):
    project.begin()
    project.path("cents").write_text(programs()["euros_to_cents"])
    project.upgrade()
    (project.directory / "migrations").symlink_to(".")
    monkeypatch.chdir(project.directory)
    monkeypatch.setenv("DATABASE_URL", project.url)
    monkeypatch.setenv("PEERUPGRADE_STANDALONE", "true")
    exec(programs()["schema_upgrades"], module := {})
    module["node"].start_in_thread()
    module["node"].stop_thread()
    assert project.sql("SELECT * FROM account") == [(1, None, 700)]


@postgresql
def test_the_drop_finds_the_table_that_the_search_path_had_chosen(project):
    project.begin(
        "integer",
        "CREATE SCHEMA tenant",
        "CREATE TABLE tenant.account (LIKE account INCLUDING ALL)",
    )
    project.change("SET search_path TO tenant, public", RENAME)
    project.finish()
    assert project.columns() == {"euros", "fax"}
    with pytest.raises(DBAPIError):
        project.sql("SELECT euros FROM tenant.account")


def test_a_row_that_a_trigger_protects_is_not_lost(project):
    project.begin(
        "integer", "CREATE TRIGGER locked BEFORE UPDATE ON account BEGIN SELECT RAISE(IGNORE); END"
    )
    project.change(RENAME)
    project.finish()
    project.sql("UPDATE account SET balance = 0")
    assert project.sql("SELECT * FROM account") == [(1, None, 7)]


@postgresql
def test_a_value_that_cannot_be_converted_leaves_no_trigger(project):
    project.begin("integer", "CREATE TYPE kind AS ENUM ('a')", "UPDATE account SET fax = 'b'")
    with pytest.raises(ConfigError, match="invalid input value"):
        project.change(
            "replace_column('account', 'fax', 'k', sa.Enum(name='kind'), up='fax::kind', down='k')",
        )
    assert project.columns() == {"euros", "fax"}
    project.sql("UPDATE account SET fax = 'a'")
    project.upgrade()
    assert project.sql("SELECT k FROM account") == [("a",)]


@postgresql
def test_an_open_connection_writes_after_another_column_was_dropped(project):
    project.begin()
    project.add("fax", "replace_column('account', 'fax', 'phone')", expand="cents")
    project.change("replace_column('account', 'euros', 'n', up='euros / 2', down='n * 2')")
    with project.engine.connect() as connection:
        for n in range(10):
            connection.exec_driver_sql(f"INSERT INTO account (id, n) VALUES ({n + 2}, 1)")
            connection.exec_driver_sql(f"UPDATE account SET euros = {2 * n} WHERE id = 2")
            connection.commit()
            if n == 7:
                project.finish()
                project.sql("ALTER TABLE account ADD extra int")
            elif n == 8:
                project.sql("ALTER TABLE account DROP phone")
    assert project.columns() == {"euros", "n", "extra"}


@postgresql
def test_a_colon_in_the_name_of_the_key_is_not_taken_for_a_parameter(project, monkeypatch):
    project.begin()
    project.sql("INSERT INTO account (id, euros) VALUES (2, 8), (3, 9)")
    project.sql('ALTER TABLE account RENAME id TO ":id"')
    monkeypatch.setattr(batches, "ROWS", 2)
    project.change(CENTS)
    assert project.sql("SELECT cents FROM account") == [(700,), (800,), (900,)]


@pytest.mark.parametrize("name", ["by_euros", 'the "best"', "größe", "a\\b", "a\x1b\u2028b"])
def test_a_pasted_waiver_names_its_object(name):
    line, module = waiver("ignored_dependents", name), ModuleType("revision")
    assert line.isprintable()
    exec(line, vars(module))
    assert Waivers.of(SimpleNamespace(module=module)).ignored_dependents == {name}
