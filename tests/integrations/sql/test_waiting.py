"""A removal that waits harms no release, no other object and no replica, or is refused by name."""

import logging
import re

import psycopg
import pytest
import sqlalchemy as sa
from alembic.util import CommandError

postgresql = pytest.mark.parametrize("dialect", ["postgresql"])

REMOVE, RENAME = "remove_column('account', 'euros')", "replace_column('account', 'euros', 'n')"
ZERO, DROP = REMOVE.replace(")", ", default='0')"), "ALTER TABLE account DROP euros CASCADE"
TABLE = "t = sa.table('account', sa.column('euros'), sa.column('fax'))"


def paste_waiver(project, text):
    project.append(re.findall(r"write (\w+ = \[.*?\]) at the top", text)[-1])


@pytest.mark.parametrize(
    ("line", "is_copy"),
    [
        ("UPDATE account SET fax = 'rich' WHERE euros > 5", True),
        ('UPDATE "account" SET fax = "euros", euros = NULL', True),
        ("UPDATE account SET fax = coalesce(NULL, euros = 7)", True),
        ("CREATE TABLE archive AS SELECT * FROM account", True),
        ("INSERT INTO other (euros) SELECT euros FROM account", True),
        ("op.execute('UPDATE account SET fax = ' + 'euros')", True),
        ("op.execute('UPDATE account SET {} = {}'.format('fax', 'euros'))", True),
        (f"{TABLE}; op.execute(t.update().values(fax=t.c['euros']))", True),
        (f"{TABLE}; op.execute(t.update().values(fax=sa.text('euros * 2')))", True),
        (f"{TABLE}; op.execute(t.update().values(fax=sa.column('euros')))", True),
        (f"{TABLE}; op.execute(t.update().values(fax='euros'))", False),
        ("UPDATE account SET euros = 0 WHERE euros IS NULL", False),
        ("UPDATE account SET fax = 'euros'", False),
        ("UPDATE other SET euros = euros + 1", False),
        ("INSERT INTO account (id, euros) VALUES (2, 2)", False),
        ("INSERT INTO other SELECT count(*) FROM account", False),
        ("SELECT euros FROM account", False),
        ("UPDATE account SET fax = (SELECT o.euros FROM other o)", False),
        ("INSERT INTO other SELECT other.euros FROM account, other", False),
        ("INSERT INTO other SELECT a.euros FROM other, account AS a", True),
        ("INSERT INTO other SELECT account.euros FROM account", True),
    ],
)
def test_a_column_that_the_deploy_copies_is_not_left_to_the_old_release(project, line, is_copy):
    project.begin("integer", "CREATE TABLE other (euros integer)")
    if is_copy:
        with pytest.raises(CommandError, match=r"copies account\.euros") as refusal:
            project.change(line, REMOVE)
        paste_waiver(project, str(refusal.value))
        project.upgrade()
    else:
        project.change(line, REMOVE)
    project.finish()
    assert project.columns() == {"fax"}


def test_every_revision_that_may_copy_is_named(project):
    project.begin()
    project.add("early", "UPDATE account SET fax = euros")
    with pytest.raises(CommandError, match=r"cents copies account\.euros and revision early"):
        project.change("UPDATE account SET fax = '' WHERE euros < 0", REMOVE)


def test_a_copy_is_found_if_its_table_is_declared_at_the_top(project):
    project.begin()
    project.add("copy", "op.execute(t.update().values(fax=t.c.euros))", expand="cents")
    project.append(TABLE)
    project.add("drop", "op.drop_column('account', 'euros')", contract="cents")
    with pytest.raises(CommandError, match=r"copies account\.euros"):
        project.upgrade()


def test_a_trigger_on_another_table_does_not_excuse_a_copy(project):
    project.begin("integer", "CREATE TABLE other (euros integer)")
    trigger = "CREATE TRIGGER touch AFTER UPDATE ON other BEGIN SELECT 1; END"
    with pytest.raises(CommandError, match=r"copies account\.euros"):
        project.change(trigger, "INSERT INTO other SELECT euros FROM account", REMOVE)


@pytest.mark.parametrize(
    ("copy", "is_refused"),
    [
        ("UPDATE account SET fax = euros", True),
        ("UPDATE account SET fax = euros WHERE fax IS NULL OR id > 0", True),
        (f"{TABLE}; op.execute(t.update().values(fax=t.c.euros))", True),
        ("UPDATE account SET fax = euros WHERE fax IS NULL", False),
        ("CREATE TABLE kept AS SELECT euros FROM account", False),
    ],
)
def test_a_contraction_that_may_overwrite_newer_values_is_refused(project, copy, is_refused):
    project.begin()
    project.add("drop", copy, "op.drop_column('account', 'euros')", contract="cents")
    if is_refused:
        with pytest.raises(CommandError, match="may overwrite") as refusal:
            project.upgrade()
        paste_waiver(project, str(refusal.value))
    project.upgrade()


@postgresql
@pytest.mark.parametrize(
    ("drop", "action", "is_refused"),
    [
        ("DROP TABLE child", "NO ACTION", True),
        ("DROP TABLE child", "CASCADE", False),
        ("ALTER TABLE child DROP parent", "CASCADE", True),
        ("ALTER TABLE child DROP parent", "SET NULL", False),
    ],
)
def test_a_foreign_key_does_not_wait_with_a_contraction(project, drop, action, is_refused):
    project.begin(
        "integer", f"CREATE TABLE child (parent int REFERENCES account ON DELETE {action})"
    )
    project.add("drop", drop, contract="cents")
    if is_refused:
        with pytest.raises(CommandError, match="foreign key child_parent_fkey stays") as refusal:
            project.upgrade()
        project.head = "first"
        project.add("key", re.search("`(.*)`", str(refusal.value))[1], expand="cents")
        project.add("drop", drop, contract="cents")
    project.upgrade()


def test_a_contraction_waits_if_the_backfill_is_missing(project, caplog):
    project.begin()
    body = "BEGIN UPDATE account SET cents = NEW.euros * 100 WHERE id = NEW.id; END"
    trigger = f"CREATE TRIGGER sync AFTER INSERT ON account {body}"
    project.add("add", "ALTER TABLE account ADD cents integer", trigger, expand="cents")
    project.add("drop", "DROP TRIGGER sync", "ALTER TABLE account DROP euros", contract="cents")
    project.upgrade()
    project.finish()
    assert "a value in account.euros, but none in cents" in caplog.text
    project.sql("UPDATE account SET cents = euros * 100")
    project.finish()
    assert project.sql("SELECT * FROM account") == [(1, None, 700)]


@pytest.mark.parametrize("way_out", ["new database", "trigger", None])
def test_a_copied_table_needs_a_trigger(project, way_out):
    project.begin(upgrade=way_out != "new database")
    lines = ["CREATE TABLE ids AS SELECT id FROM account"]
    if way_out == "trigger":
        body = "BEGIN INSERT INTO ids VALUES (NEW.id); END"
        lines += [f"CREATE TRIGGER sync AFTER INSERT ON account {body}"]
    project.add("copy", *lines, expand="cents")
    project.add("drop", "op.drop_table('account')", contract="cents")
    if way_out:
        project.upgrade()
    else:
        with pytest.raises(CommandError, match="revision copy copies account,"):
            project.upgrade()


@postgresql
@pytest.mark.parametrize(
    ("rule", "call", "is_refused"),
    [
        ("CREATE UNIQUE INDEX r ON account (euros) WHERE fax IS NULL", ZERO, True),
        ("CREATE UNIQUE INDEX r ON account (euros) WHERE fax IS NULL", REMOVE, False),
        ("CREATE UNIQUE INDEX r ON account (euros) WHERE euros <> 0", ZERO, False),
        ("CREATE UNIQUE INDEX r ON account (fax) WHERE euros IS NULL", REMOVE, True),
        ("CREATE UNIQUE INDEX r ON account (abs(euros))", ZERO, True),
        ("CREATE UNIQUE INDEX r ON account (euros) NULLS NOT DISTINCT", REMOVE, True),
        ("CREATE INDEX r ON account ((1 / euros))", ZERO, True),
        ("ALTER TABLE account ADD CONSTRAINT r EXCLUDE (euros WITH =)", ZERO, True),
        ("ALTER TABLE account ADD CONSTRAINT r CHECK (euros > 0)", ZERO, True),
        ("ALTER TABLE account ADD CONSTRAINT r CHECK (euros > 0)", REMOVE, False),
        ("ALTER TABLE account ADD CONSTRAINT r CHECK (num_nulls(euros, fax) < 2)", REMOVE, True),
    ],
)
def test_the_rules_of_a_removed_column_are_found_without_a_row(project, rule, call, is_refused):
    project.begin("integer", rule, "DELETE FROM account")
    if is_refused:
        with pytest.raises(CommandError, match=r"(index|check) r may reject"):
            project.change(call)
        project.head = "first"
        drop = "DROP INDEX r" if "INDEX" in rule else "ALTER TABLE account DROP CONSTRAINT r"
        project.change(drop, call)
    else:
        project.change(call)
    project.sql("INSERT INTO account (id) VALUES (2), (3)")


@postgresql
def test_the_insert_of_the_new_release_is_tried(project):
    project.sql("CREATE DOMAIN positive int CHECK (VALUE > 0)")
    project.begin("positive")
    with pytest.raises(CommandError, match=r"INSERT would fail.*positive"):
        project.change(ZERO)


@postgresql
@pytest.mark.parametrize("drop", [DROP, "DROP TABLE account CASCADE"])
def test_a_contraction_takes_along_only_what_plain_alembic_would(project, drop, caplog):
    views = "SELECT count(*) FROM pg_views WHERE schemaname = 'public'"
    project.begin("integer CHECK (euros IS NOT NULL)", "CREATE VIEW early AS TABLE account")
    project.add("drop", drop, contract="cents")
    if drop == DROP:
        with pytest.raises(CommandError, match="may reject rows") as refusal:
            project.upgrade()
        paste_waiver(project, str(refusal.value))
    project.upgrade()
    project.sql('CREATE VIEW "a ""late"" \\view" AS TABLE account')
    project.finish()
    assert project.sql(views) == [(2,)]
    paste_waiver(project, caplog.text)
    project.finish()
    assert project.sql(views) == [(0,)]


@postgresql
@pytest.mark.parametrize("line", [RENAME, ZERO, DROP])
def test_a_required_column_of_a_published_table_waits_for_an_operator(project, line, caplog):
    default = " DEFAULT 0" * (line == DROP)  # without it, the contraction is refused
    project.begin(f"integer NOT NULL{default}", "CREATE PUBLICATION reports FOR ALL TABLES")
    try:
        project.add("cents", line, **{"contract" if line == DROP else "expand": "cents"})
        project.upgrade()
        assert "may stop the replication by publication reports" in caplog.text
        assert "each subscriber has the table peerupgrade_progress" in caplog.text
        project.finish()
        assert "euros" in project.columns()
        paste_waiver(project, caplog.text)
        project.finish()
        assert "euros" not in project.columns()
    finally:
        project.sql("DROP PUBLICATION reports")


@postgresql
def test_a_subscriber_gets_no_trigger_and_keeps_its_column(project, caplog):
    project.begin("integer", "CREATE PUBLICATION own FOR TABLE account")
    source = f"CONNECTION '{project.url.replace('+psycopg', '')}' PUBLICATION own"
    idle = "enabled = false, create_slot = false, slot_name = NONE"
    project.sql(f"CREATE SUBSCRIPTION feed {source} WITH ({idle}); DROP PUBLICATION own")
    try:
        with pytest.raises(CommandError, match="subscription feed writes its table"):
            project.change(RENAME)
        project.head = "first"
        project.change(REMOVE)
        project.finish()
        assert project.columns() == {"euros", "fax"}
        assert "Drop it on the publisher first" in caplog.text
    finally:
        project.sql("DROP SUBSCRIPTION feed")


@postgresql
def test_a_mere_owner_is_warned_of_a_standby_without_any_logging(project, caplog, capsys):
    url = project.url.replace("+psycopg", "")
    project.connect_as("owner")("GRANT CREATE ON SCHEMA public TO owner")
    project.begin()
    project.change(RENAME)
    assert "standby" not in caplog.text
    project.alembic("downgrade", "first")
    with psycopg.connect(url, replication="true"), pytest.MonkeyPatch.context() as patch:
        patch.setattr("logging.root.handlers", [])
        patch.setattr(logging.getLogger("peerupgrade"), "handlers", [])
        project.upgrade()
    assert "max_standby_streaming_delay" in capsys.readouterr().err


@postgresql
def test_a_lock_timeout_during_the_index_build_is_explained(project):
    project.begin("integer UNIQUE")
    options = {"options": "-c lock_timeout=200"}
    impatient = sa.create_engine(project.url, poolclass=sa.NullPool, connect_args=options)
    project.given["connect"] = impatient.connect
    with project.engine.connect().execution_options(isolation_level="REPEATABLE READ") as report:
        report.exec_driver_sql("SELECT 1")
        with pytest.raises(CommandError, match=r"account_n_key was not built.*raise lock_timeout"):
            project.change(RENAME)
    project.sql("INSERT INTO account (id, euros) VALUES (2, 8)")
    project.given["connect"] = project.engine.connect
    project.upgrade()
    assert project.sql("SELECT count(*) FROM pg_index WHERE NOT indisvalid") == [(0,)]


def test_a_lost_value_is_reported_without_control_characters(project, caplog):
    table = "CREATE TABLE t (key text PRIMARY KEY, a int) WITHOUT ROWID"
    project.begin("integer", table, "INSERT INTO t VALUES (char(27, 10), 7)")
    project.change("replace_column('t', 'a', 'b', up='a / 2', down='b * 2')")
    assert r"(key \x1b\n)" in caplog.text
