"""An expansion leaves both releases able to write, or is refused in one sentence."""

import re
from unittest import mock

import pytest
import sqlalchemy as sa
from alembic.util import CommandError
from sqlalchemy.exc import DBAPIError, IntegrityError

from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql.columns import batches
from peerupgrade.integrations.sql.columns.batches import Batch

both = pytest.mark.parametrize("dialect", ["sqlite", "postgresql"])
postgresql = pytest.mark.parametrize("dialect", ["postgresql"])

RENAME = "replace_column('account', 'euros', 'balance')"
TRIGGER = """
    CREATE FUNCTION own() RETURNS trigger LANGUAGE plpgsql
    AS 'DECLARE r account = NEW; BEGIN {}; RETURN NEW; END';
    CREATE TRIGGER own BEFORE {} ON account FOR EACH ROW EXECUTE FUNCTION own()""".strip()
HISTORY = "CREATE TABLE history (LIKE account)"


@pytest.mark.parametrize(
    ("dialect", "lines", "said"),
    [
        ("sqlite", [RENAME.replace(")", ", up='nullif(euros, 7)', down='7')")], "allow NULL"),
        ("sqlite", [RENAME.replace("balance", "euros")], "has the same name"),
        ("sqlite", [RENAME.replace("balance", "fax")], "already has a column fax"),
        ("sqlite", ["CREATE TABLE t (e REFERENCES account (euros))", RENAME], "foreign key of t"),
        (
            "postgresql",
            [RENAME, "op.alter_column('account', 'balance', nullable=True)"],
            "also alters",
        ),
        (
            "postgresql",
            [RENAME, "op.alter_column('account', 'euros', nullable=True)"],
            "also alters",
        ),
        (
            "postgresql",
            [RENAME, "op.alter_column('account', 'Balance'.lower(), server_default='1')"],
            "also alters",
        ),
        (
            "postgresql",
            [RENAME, "op.create_check_constraint('c', 'account', 'balance < 0')"],
            "INSERT would fail",
        ),
        (
            "postgresql",
            [HISTORY, TRIGGER.format("INSERT INTO history SELECT r.*", "UPDATE"), RENAME],
            "UPDATE would fail",
        ),
        (
            "postgresql",
            ["CREATE DOMAIN d int NOT NULL; ALTER TABLE account ALTER euros TYPE d", RENAME],
            "domain d refuses NULL",
        ),
    ],
)
def test_a_refusal_is_an_error_that_alembic_prints_in_one_line(project, lines, said):
    project.begin("integer NOT NULL")
    with pytest.raises(CommandError, match=said) as refusal:
        project.change(*lines)
    assert isinstance(refusal.value, ConfigError)
    assert project.columns() == {"euros", "fax"}


def test_a_misspelt_label_is_such_an_error(project):
    project.begin()
    project.add("cents", RENAME, expnad="cents")
    with pytest.raises(CommandError, match="phase 'expnad'"):
        project.upgrade()


@postgresql
@pytest.mark.parametrize("is_new", [False, True])
def test_null_is_allowed_before_the_call_or_in_a_new_database(project, is_new):
    project.begin("integer NOT NULL", upgrade=not is_new)
    allow = "op.alter_column('account', '{}', nullable=True)".format
    lines = (RENAME, allow("balance")) if is_new else (allow("euros"), RENAME)
    project.change(*lines, "op.alter_column('account', 'balance', comment='in euros')")
    assert project.sql("UPDATE account SET balance = NULL RETURNING balance") == [(None,)]


@pytest.mark.parametrize(
    ("dialect", "up"),
    [
        ("postgresql", "euros * euros / euros"),
        *(
            (one, up)
            for one in ("postgresql", "sqlite")
            for up in ("nullif(euros, 0)", "euros % 7")
        ),
    ],
)
def test_the_running_release_can_write_after_a_failed_fill(project, up, monkeypatch):
    monkeypatch.setattr(batches, "ROWS", 1)
    rows = "INSERT INTO account (id, euros) VALUES (2, 0), (3, 1)"
    project.begin("integer NOT NULL", rows, "CREATE UNIQUE INDEX once ON account (euros)")
    with pytest.raises((DBAPIError, ConfigError), match="alembic downgrade"):
        project.change(f"replace_column('account', 'euros', 'n', up={up!r}, down='n')")
    for euros in (2, 0, 2):
        project.sql(f"UPDATE account SET euros = {euros} WHERE id = 2")
    assert len(sa.inspect(project.engine).get_indexes("account")) == 1
    project.upgrade()
    assert project.sql("SELECT n FROM account WHERE id = 2") == [(2,)]


@postgresql
def test_a_mere_owner_fills_without_setting_off_triggers(project):
    project.connect_as("owner")("GRANT CREATE ON SCHEMA public TO owner")
    project.begin("integer", TRIGGER.format("NEW.fax = 1", "UPDATE"))
    project.change(RENAME)
    project.finish()
    assert project.sql("SELECT * FROM account") == [(1, None, 7)]
    assert project.sql("UPDATE account SET id = id RETURNING fax") == [("1",)]


@postgresql
def test_a_mere_owner_resumes_a_fill_beside_a_trigger_and_a_deferred_key(project):
    project.connect_as("owner")("GRANT CREATE ON SCHEMA public TO owner")
    project.sql("CREATE TABLE bank (id int PRIMARY KEY); INSERT INTO bank VALUES (7)")
    project.begin("integer", TRIGGER.format("NEW.fax = 1", "UPDATE"))
    interrupted = mock.patch.object(Batch, "run", side_effect=KeyboardInterrupt)
    with interrupted, pytest.raises(KeyboardInterrupt):
        project.change(RENAME)
    project.sql("ALTER TABLE account ADD FOREIGN KEY (balance) REFERENCES bank INITIALLY DEFERRED")
    project.upgrade()
    assert project.sql("SELECT fax, balance FROM account") == [(None, 7)]


@postgresql
def test_a_role_is_told_what_it_lacks(project):
    project.begin()
    as_owner = project.connect_as("app")
    as_owner("GRANT ALL ON account, alembic_version TO app")
    with pytest.raises(CommandError, match="GRANT CREATE ON SCHEMA public") as refusal:
        project.change(RENAME)
    as_owner(re.search("`(.*)`", str(refusal.value))[1])
    with pytest.raises(CommandError, match="connect as the role that owns"):
        project.upgrade()


@postgresql
def test_a_node_with_grants_on_single_tables_is_told_what_to_grant(project, caplog):
    project.begin()
    project.change(RENAME)
    as_owner = project.connect_as("app")
    as_owner("GRANT ALL ON alembic_version, peerupgrade_revisions TO app")
    as_owner("GRANT CREATE ON SCHEMA public TO app; ALTER TABLE account OWNER TO app")
    as_owner(f"ALTER FUNCTION {project.sql('SELECT tgname FROM pg_trigger')[0][0]} OWNER TO app")
    project.finish()
    as_owner(re.search("`(GRANT.*?)`", caplog.text)[1])
    project.finish()
    assert "euros" not in project.columns()


@postgresql
@pytest.mark.parametrize("action", ["", "ON DELETE RESTRICT DEFERRABLE"])
@pytest.mark.parametrize("default", [None, "0"])
def test_the_parent_of_a_removed_foreign_key_can_be_deleted(project, action, default):
    keys = "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'f'"
    project.sql("CREATE TABLE bank (id int PRIMARY KEY); INSERT INTO bank VALUES (7)")
    project.begin(f"integer {'NOT NULL' * bool(default)} REFERENCES bank {action}")
    before = project.sql(keys)
    project.change(f"remove_column('account', 'euros', default={default!r})")
    project.alembic("downgrade", "first")
    assert project.sql(keys) == before
    project.upgrade()
    project.sql("DELETE FROM bank; INSERT INTO account (id) VALUES (2)")
    assert project.sql("SELECT euros FROM account") == ([(7,), (0,)] if default else [(None,)] * 2)
    project.alembic("downgrade", "first")
    with pytest.raises(IntegrityError):
        project.sql("UPDATE account SET euros = 9")
    project.upgrade()
    project.finish()
    assert project.columns() == {"fax"}


@postgresql
@pytest.mark.parametrize("action", ["ON DELETE CASCADE", "ON UPDATE CASCADE DEFAULT 7"])
def test_a_removal_does_not_end_a_cascade(project, action):
    project.sql("CREATE TABLE bank (id int PRIMARY KEY); INSERT INTO bank VALUES (7)")
    project.begin(f"integer REFERENCES bank {action}")
    with pytest.raises(ConfigError, match=f"would end the {action[:17]}") as refusal:
        project.change("remove_column('account', 'euros')")
    project.sql("DELETE FROM bank" if "DELETE" in action else "UPDATE bank SET id = 8")
    assert (7,) not in project.sql("SELECT euros FROM account")
    project.head = "first"
    project.change(re.search("`(.*)`", str(refusal.value))[1], "remove_column('account', 'euros')")
    project.finish()
    assert project.columns() == {"fax"}


@postgresql
def test_a_downgrade_after_the_drop_says_how_to_restore_a_foreign_key(project, caplog):
    keys = "SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'f'"
    project.sql("CREATE TABLE bank (id int PRIMARY KEY); INSERT INTO bank VALUES (7)")
    project.begin("integer REFERENCES bank ON DELETE RESTRICT")
    before = project.sql(keys)
    project.change("remove_column('account', 'euros')")
    project.finish()
    project.alembic("downgrade", "first")
    project.sql(re.search("without its foreign key.*run: (.*)", caplog.text)[1])
    assert project.sql(keys) == before


@postgresql
def test_a_column_may_be_named_like_its_table(project):
    project.begin(
        "integer",
        "ALTER TABLE account ADD account text",
        TRIGGER.replace("DECLARE r account = NEW;", "").format("NEW.fax = 1", "UPDATE"),
    )
    project.change("replace_column('account', 'account', 'name')")
    project.finish()
    assert project.columns() == {"euros", "fax", "name"}


@postgresql
@pytest.mark.parametrize(
    ("arguments", "said"),
    [("sa.Integer, up='fax::int', down='n'", "key 2 .invalid input"), ("sa.String(1)", "too long")],
)
def test_a_value_that_fails_the_fill_is_explained(project, arguments, said, monkeypatch):
    monkeypatch.setattr(batches, "ROWS", 1)
    project.begin("integer", "INSERT INTO account (id, fax) VALUES (2, 'n/a'), (3, '1')")
    with pytest.raises(CommandError, match=f"{said}.*alembic downgrade"):
        project.change(f"replace_column('account', 'fax', 'n', {arguments})")


def test_sqlite_refuses_a_default_that_would_overwrite_the_old_one(project):
    project.begin("integer NOT NULL DEFAULT '5'")
    with pytest.raises(ConfigError, match="default 6 is not what `up` makes of"):
        project.change(RENAME.replace(")", ", default='6')"))
    project.head = "first"
    project.change(RENAME.replace(")", ", default='5.0')"))


def test_sqlite_runs_the_tables_insert_trigger_before_its_update_trigger(project):
    """The triggers of a full-text index rely on that order."""
    log = "CREATE TRIGGER on_{0} AFTER {0} ON account BEGIN INSERT INTO log VALUES ('{0}'); END"
    project.begin("integer", "CREATE TABLE log (what)", *map(log.format, ("insert", "update")))
    project.change(RENAME)
    project.sql("INSERT INTO account (id, euros) VALUES (2, 2)")
    assert project.sql("SELECT * FROM log")[0] == ("insert",)


@both
def test_a_refusal_takes_back_the_authors_own_statements(project):
    project.begin()
    with pytest.raises(ConfigError, match="same name"):
        project.change("ALTER TABLE account DROP fax", RENAME.replace("balance", "euros"))
    project.head = "first"
    project.change(RENAME)
    project.append("def downgrade(): op.drop_column('account', 'balance')")
    project.finish()
    with pytest.raises(ConfigError, match=r"downgrade\(\)"):
        project.alembic("downgrade", "first")
    assert project.sql("SELECT * FROM account") == [(1, None, 7)]


_LOSSES = {
    "one way": ("sqlite", "integer", [RENAME.replace(")", ", up='euros * 100')")], "only one of"),
    "unfilled": ("sqlite", "integer", [RENAME, "UPDATE account SET fax = balance"], "afterwards"),
    "existing": ("sqlite", "integer", [RENAME.replace("balance", "fax")], "already has"),
    "shared": ("sqlite", "integer", [RENAME, RENAME.replace("balance", "n")], "still changing"),
    "null": ("sqlite", "integer DEFAULT 5", [RENAME], "cannot tell"),
    "random": ("sqlite", "integer NOT NULL DEFAULT (random())", [RENAME], "is random"),
    "new default": ("sqlite", "integer", [RENAME.replace(")", ", default='5')")], "no default"),
    "old default": (
        "postgresql",
        "integer NOT NULL DEFAULT 5",
        [RENAME.replace(")", ", up='euros * 100', down='balance / 100')")],
        "has the default 5",
    ),
    "domain": (
        "postgresql",
        "integer",
        ["CREATE DOMAIN d int DEFAULT 5; ALTER TABLE account ALTER euros TYPE d", RENAME],
        "cannot tell",
    ),
    "child": ("postgresql", "integer", ["CREATE TABLE t () INHERITS (account)", RENAME], "inherit"),
    "sync trigger": (
        "sqlite",
        "integer",
        [
            "CREATE TRIGGER t AFTER INSERT ON account BEGIN UPDATE account SET euros = fax; END",
            RENAME,
        ],
        "Deploy that release first",
    ),
    "keyless": (
        "postgresql",
        "integer",
        ["ALTER TABLE account DROP CONSTRAINT account_pkey", RENAME],
        "no primary key",
    ),
}


@pytest.mark.parametrize(("dialect", "euros", "lines", "said"), _LOSSES.values(), ids=_LOSSES)
def test_a_change_that_could_lose_values_is_refused(project, euros, lines, said):
    project.begin(euros)
    with pytest.raises(ConfigError, match=said):
        project.change(*lines)
    assert project.sql("SELECT * FROM account") == [(1, 7, None)]


def test_a_fill_that_misses_a_row_is_refused(project, monkeypatch):
    project.begin()
    monkeypatch.setattr(
        "peerupgrade.integrations.sql.columns.sqlite.SQLite.fill", lambda *_, **__: 0
    )
    with pytest.raises(ConfigError, match="stays empty for the key 1"):
        project.change(RENAME)
