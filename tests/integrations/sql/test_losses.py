"""An old column is dropped only after a look at its values and at the catalog."""

import re
from contextlib import nullcontext

import pytest
from sqlalchemy.exc import IntegrityError

from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql.columns import batches, dropping
from peerupgrade.integrations.sql.fence import Fence
from tests.releases.samples import left_by, load_database, sample_of
from tests.releases.stored import restore_files

both = pytest.mark.parametrize("dialect", ["sqlite", "postgresql"])
postgresql = pytest.mark.parametrize("dialect", ["postgresql"])

RENAME = "replace_column('account', 'euros', 'balance')"
WEEKS = "replace_column('account', 'euros', 'weeks', up='euros / 7', down='weeks * 7')"
REMOVE = "remove_column('account', 'euros')"
TALLY = "CREATE OR REPLACE FUNCTION tally() RETURNS int LANGUAGE sql AS 'SELECT {} FROM account'"
# It never fires for the present rows, so only the catalog shows that it needs the column.
TRIGGER = """
    CREATE FUNCTION own() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN {}; RETURN OLD; END';
    CREATE TRIGGER own BEFORE DELETE ON account
    FOR EACH ROW WHEN (OLD.id < 0) EXECUTE FUNCTION own()""".strip()


def is_dropped(project):
    project.finish()
    return "euros" not in project.columns()


@both
@pytest.mark.parametrize("way_on", ["weeks = 2", "euros = 14", "lossy"])
def test_lost_values_are_counted_and_each_way_on_works(project, way_on, caplog, monkeypatch):
    monkeypatch.setattr(batches, "ROWS", 1)
    rows = ", ".join(f"({n}, {8 if n > 18 else 7})" for n in range(2, 24))
    project.begin("integer", f"INSERT INTO account (id, euros) VALUES {rows}")
    project.change(WEEKS)
    assert not is_dropped(project)
    assert caplog.text.count("5 values of account.euros would be lost (keys 19, 20, 21, ...)") == 2
    if way_on == "lossy":
        project.append('lossy = ["account.euros"]')
    else:
        project.sql(f"UPDATE account SET {way_on} WHERE id > 18")
    assert is_dropped(project)


@both
def test_down_cannot_vouch_for_a_value_by_copying_it(project):
    project.begin()
    project.change(
        "replace_column('account', 'euros', 'n', up='nullif(euros, 7)', down='coalesce(n, euros)')"
    )
    assert not is_dropped(project)


@postgresql
def test_a_declared_loss_does_not_cover_a_write_that_bypassed_the_trigger(project):
    project.begin()
    project.change(WEEKS, top='lossy = ["account.euros"]')
    project.sql("ALTER TABLE account DISABLE TRIGGER USER; UPDATE account SET euros = 70")
    assert not is_dropped(project)


@postgresql
def test_a_row_that_cannot_be_compared_is_named(project, caplog):
    project.begin()
    project.change(WEEKS.replace("weeks * 7", "7 / weeks"))
    project.sql("INSERT INTO account (id, euros) VALUES (2, 0), (3, 7)")
    assert not is_dropped(project)
    assert "fails for the key 2 (division by zero)" in caplog.text


@both
@pytest.mark.parametrize(
    "late", ["UPDATE account SET euros = 8", "CREATE INDEX i ON account (euros)"]
)
def test_what_happens_after_the_comparison_is_not_lost(project, dialect, late, monkeypatch):
    is_sealed = dialect == "postgresql" and "UPDATE" in late

    def compare_and_write(*arguments):
        monkeypatch.undo()
        dropping.check_values(*arguments)
        with pytest.raises(IntegrityError, match="would be lost") if is_sealed else nullcontext():
            project.sql(late)

    project.begin()
    project.change(WEEKS)
    monkeypatch.setattr(dropping, "check_values", compare_and_write)
    assert is_dropped(project) == is_sealed
    assert dropping.check_values is not compare_and_write, "nothing was compared"


@pytest.mark.parametrize(
    ("dialect", "call", "create", "named", "remedy"),
    [
        ("postgresql", RENAME, TALLY.format("euros"), "function tally", TALLY.format("balance")),
        (
            "postgresql",
            REMOVE,
            TALLY.format("1 AS euros"),
            "function tally",
            "ignored_dependents = ['tally']",
        ),
        (
            "postgresql",
            RENAME,
            "ALTER TABLE account ADD CONSTRAINT c CHECK (euros > 0)",
            "constraint c",
            "ALTER TABLE account DROP CONSTRAINT c",
        ),
        (
            "postgresql",
            RENAME,
            "ALTER TABLE account ALTER euros SET NOT NULL",
            "NOT NULL",
            "ALTER TABLE account ALTER euros DROP NOT NULL",
        ),
        (
            "postgresql",
            REMOVE,
            "CREATE VIEW v AS SELECT euros FROM account",
            "view v",
            "DROP VIEW v",
        ),
        *(
            ("postgresql", REMOVE, TRIGGER.format(code), "trigger own", "DROP FUNCTION own CASCADE")
            for code in ("PERFORM OLD.euros", "INSERT INTO history SELECT OLD.*")
        ),
        ("postgresql", REMOVE, "CREATE INDEX i ON account (fax, euros)", "index i", "DROP INDEX i"),
        (
            "sqlite",
            REMOVE,
            "CREATE INDEX i ON account (fax, euros)",
            "index i",
            "ignored_dependents = ['i']",
        ),
        (
            "sqlite",
            REMOVE,
            "CREATE TABLE t (e REFERENCES account (euros))",
            "foreign key of t",
            "DROP TABLE t",
        ),
    ],
)
def test_the_drop_waits_for_what_needs_the_column(project, call, create, named, remedy, caplog):
    project.begin()
    project.change(call)
    project.sql(create)
    assert not is_dropped(project)
    assert named in caplog.text
    (project.sql if remedy[0].isupper() else project.append)(remedy)
    assert is_dropped(project)


def test_a_drop_after_which_writes_would_fail_is_taken_back(project, caplog):
    copy = "BEGIN INSERT INTO history SELECT * FROM account; END"
    project.begin(
        "integer", "CREATE TABLE history (a, b, c)", f"CREATE TRIGGER t DELETE ON account {copy}"
    )
    project.change(REMOVE)
    assert not is_dropped(project)
    assert "DELETE would fail" in caplog.text


@both
@pytest.mark.parametrize("is_late", [False, True], ids=["before the drop", "after the drop"])
def test_a_downgrade_loses_only_what_the_operator_accepts(project, is_late):
    project.begin()
    project.change("replace_column('account', 'euros', 'c', up='euros * 100', down='c / 100')")
    project.sql("UPDATE account SET c = 1250")
    assert not is_late or is_dropped(project)
    Fence("shop").create(project.engine)
    options = []
    for problem in ["may refuse the previous"] * is_late + [r"1 value of account\.c would be lost"]:
        with pytest.raises(ConfigError, match=problem) as refusal:
            project.alembic("downgrade", "first", x=options)
        assert project.sql("SELECT c FROM account") == [(1250,)]
        options.append(re.search("`-x (.*?)`", str(refusal.value))[1])
    project.alembic("downgrade", "first", x=options)
    assert project.sql("SELECT euros FROM account") == [(12,)]
    assert project.columns() == {"euros", "fax"}


@both
@left_by("databases", "replaced_column in sqlite", "0.2.0.dev3")
@pytest.mark.parametrize("name", ["replaced_column", "replaced_column_in_a_transaction"])
def test_a_change_that_a_kept_release_has_begun_is_finished(project, dialect, release, name):
    sample = sample_of(release, "databases", f"{name} in {dialect}")
    load_database(sample, project.url)
    restore_files(sample, project.directory)
    project.directory /= "alembic"
    project.sql("INSERT INTO account (id, euros) VALUES (2, 15)")
    assert not is_dropped(project)
    project.sql("UPDATE account SET weeks = 3 WHERE id = 2")
    assert is_dropped(project)
    assert project.sql("SELECT * FROM account ORDER BY id") == [(1, 1), (2, 3)]


@postgresql
def test_the_command_warns_of_a_function_unless_a_later_revision_changes_it(project, caplog):
    project.begin("integer", TALLY.format("euros"))
    project.change(RENAME)
    project.add("later", TALLY.format("balance"))
    project.upgrade()
    assert (
        caplog.text.count("will wait, because account.euros is still used by function tally") == 1
    )
    assert is_dropped(project)


@both
def test_a_value_that_another_column_has_outdated_keeps_the_old_column(project, caplog):
    project.begin("text", "UPDATE account SET fax = 'a'")
    project.change(
        "replace_column('account', 'euros', 'n', up='euros || fax', down='substr(n, 1, 1)')"
    )
    assert "not computed again when fax changes" in caplog.text
    project.sql("UPDATE account SET fax = 'b'")
    assert not is_dropped(project)
    project.sql("UPDATE account SET n = euros || fax")
    assert is_dropped(project)


@both
def test_an_index_goes_when_all_its_columns_are_removed(project):
    project.begin("integer", "CREATE INDEX i ON account (fax, euros)")
    project.change(REMOVE, "remove_column('account', 'fax')")
    project.finish()
    assert not project.columns()
    project.alembic("downgrade", "first")
    assert project.columns() == {"euros", "fax"}
