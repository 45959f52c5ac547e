"""Alembic's commands with a straight history, in which revisions follow a due contraction."""

import re

import pytest
import sqlalchemy as sa
from alembic.util import CommandError
from sqlalchemy.exc import DBAPIError

from peerupgrade import Node, Settings
from peerupgrade.errors import ConfigError, VersionError
from peerupgrade.integrations.alembic import Schema
from peerupgrade.integrations.sql.fence import Fence

DROP = "op.drop_column('account', 'fax')"


@pytest.mark.parametrize(
    ("line", "phase"),
    [
        (DROP, "contract"),
        ('ALTER TABLE "account" DROP fax', "contract"),
        ("with op.batch_alter_table('account') as t: t.drop_column('fax')", "contract"),
        ("for t, c in [('account', 'fax')]: op.execute(f'alter table {t} drop {c}')", "contract"),
        ("op.drop_column(*'account fax'.split())", "contract"),
        ("remove_column('account', 'fax')", "expand"),
    ],
)
def test_a_due_drop_is_not_generated_again(project, line, phase):
    project.begin("integer", "CREATE INDEX by_fax ON account (fax)")
    project.add("drop", line, **{phase: "2.0"})
    project.upgrade()
    table = sa.Table("account", project.given["models"], sa.Column("id", sa.Integer))
    with pytest.raises(CommandError, match=r"remove_column.*euros") as found:
        project.alembic("check")
    assert "fax" not in str(found.value)
    table.append_column(sa.Column("euros", sa.Integer))
    project.alembic("check")


@pytest.mark.parametrize(
    ("line", "top", "reason"),
    [
        ("op.add_column('account', sa.Column('fax', sa.Integer))", "", "both concern account.fax"),
        (DROP, "", "both concern account.fax"),
        ("op.rename_table('account', 'customer')", "", "both concern account"),
        ("SELECT 1", "depends_on = 'drop'", "it names that revision in depends_on"),
    ],
)
def test_a_revision_that_depends_on_a_due_contraction_is_refused(project, line, top, reason):
    project.begin()
    project.add("drop", DROP, contract="2.0")
    project.add("tags", "CREATE TABLE tag (fax text)", "ALTER TABLE account ADD phone text")
    project.add("late", line, top=top)
    with pytest.raises(CommandError, match=f"Revision late .* revision drop, because {reason}"):
        project.upgrade()
    assert project.columns() == {"euros", "fax", "phone"}


def test_an_error_after_a_due_contraction_names_it(project):
    project.begin()
    project.add("drop", "ALTER TABLE account RENAME fax TO phone", contract="2.0")
    project.add("late", "UPDATE account SET phone = ''")
    with pytest.raises(DBAPIError, match="late may depend on revision drop"):
        project.upgrade()


def test_the_previous_release_restarts_but_a_revert_is_noticed(project):
    project.begin()
    project.add("drop", DROP, contract="2.0")
    project.add("tags", "CREATE TABLE tag (name text)")
    project.upgrade()
    for name in ("drop", "tags"):
        project.path(name).unlink()
    project.upgrade()
    project.head = "first"
    project.add("other", "SELECT 1")
    with pytest.raises(CommandError, match="Can't locate revision"):
        project.upgrade()


def test_a_contraction_that_has_run_is_seen_behind_an_expansion(project):
    project.begin(upgrade=False)
    project.add("drop", DROP, contract="2.0")
    project.add("tags", "CREATE TABLE tag (name text)", expand="3.0")
    project.upgrade()
    for name in ("drop", "tags"):
        project.path(name).unlink()
    with pytest.raises(CommandError, match="Can't locate revision"):
        project.upgrade()


def test_a_table_from_before_alembic_is_not_new(project):
    project.sql("CREATE TABLE account (id int, fax text)")
    project.add("drop", DROP, contract="2.0")
    project.upgrade()
    assert project.columns() == {"fax"}


@pytest.mark.parametrize(
    "top",
    [
        "release, phase = 2.0, 'contract'",
        "release, phase = None, 'contract'",
        "release, phase = '2.0', 'Contraction'",
        "release = '2.0',\nphase = 'contract',",
        "version, phase = '2.0', 'contract'",
    ],
)
def test_a_wrong_first_label_is_refused(project, top):
    project.begin()
    project.add("drop", DROP, top=top)
    with pytest.raises(ConfigError, match="revision drop has release"):
        project.upgrade()
    assert "fax" in project.columns()


def test_a_release_alone_is_half_a_label_only_in_the_database_of_a_cluster(project):
    project.begin()
    project.add("drop", DROP, top="release = '2.0'")
    project.upgrade()
    Fence("shop").create(project.engine)
    project.add("more", DROP.replace("fax", "euros"), top="release = '2.0'")
    with pytest.raises(ConfigError, match="revision more has release"):
        project.upgrade()
    assert project.columns() == {"euros"}


@pytest.mark.parametrize("is_skipped", [False, True], ids=["one deploy later", "skipped"])
@pytest.mark.parametrize(
    ("line", "is_refused"),
    [
        ("UPDATE account SET fax = cents", True),
        ("UPDATE account SET cents = cents * 10", True),
        ("op.alter_column('account', 'cents', new_column_name='sum')", True),
        ("replace_column('account', 'cents', 'sum')", True),
        ("CREATE INDEX by_cents ON account (cents)", False),
        ("UPDATE account SET fax = ''", False),
    ],
)
def test_a_revision_does_not_use_a_column_before_its_backfill(
    project, line, is_refused, is_skipped
):
    project.begin()
    project.add("add", "ALTER TABLE account ADD cents integer", expand="cents")
    project.add("drop", "ALTER TABLE account DROP euros", contract="cents")
    if not is_skipped:
        project.upgrade()
    project.add("late", line, **({"expand": "sum"} if "replace" in line else {}))
    if is_refused:
        with pytest.raises(CommandError, match="backfill of cents may have yet") as refusal:
            project.upgrade()
        project.append(re.search(r"lossy = \[.*\]", str(refusal.value))[0])
    project.upgrade()


def test_a_contraction_of_a_required_column_is_refused(project):
    project.begin("integer NOT NULL")
    project.add("drop", "ALTER TABLE account DROP euros", contract="2.0")
    with pytest.raises(ConfigError, match=r"account\.euros stays NOT NULL") as refusal:
        project.upgrade()
    project.append(re.search(r"ignored_dependents = \[.*\]", str(refusal.value))[0])
    project.upgrade()


@pytest.mark.parametrize(
    ("dialect", "table", "column", "named"),
    [
        ("sqlite", "Bill", "Total", "bill.total"),
        ("postgresql", '"Bill"', '"Total"', "bill.total"),
        ("postgresql", "sales.bill", "total", "sales.bill.total"),
    ],
)
def test_a_required_column_is_found_by_any_name(project, table, column, named):
    schema = ["CREATE SCHEMA sales"] * ("." in table)
    project.begin("integer", *schema, f"CREATE TABLE {table} (id int, {column} int NOT NULL)")
    project.add("drop", f"ALTER TABLE {table} DROP {column}", contract="2.0")
    with pytest.raises(ConfigError) as refusal:
        project.upgrade()
    if schema:  # other tests share the server
        project.sql("DROP SCHEMA sales CASCADE")
    assert f"{named} stays NOT NULL" in str(refusal.value)


def test_a_retired_name_is_told_from_a_misspelt_one(project):
    def load(*changes):
        Schema(Node(Settings(standalone=True, changes=changes)), project.url, project.directory)

    project.add("a", "SELECT 1", contract="no-fax")
    project.add("b", "SELECT 1", expand="cents")
    load("1-dropped", "cents")
    with pytest.raises(VersionError, match="revision a: there is no change 'no-fax'"):
        load("cents")
    project.add("c", "SELECT 1", contract="cent")
    with pytest.raises(VersionError, match="did you mean 'cents'"):
        load("5-dropped", "cents")
