"""A removal or a fill runs at once only if no release can be using the database."""

import asyncio
import re
from contextlib import nullcontext

import pytest

from peerupgrade import Node, Settings
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.errors import ConfigError, RefusedError
from peerupgrade.integrations.alembic import Schema
from peerupgrade.integrations.sql.fence import Fence
from tests.integrations.sql.test_authority import Shop

postgresql = pytest.mark.parametrize("dialect", ["postgresql"])

DROP = "op.drop_column('account', 'fax')"
ADD = "op.add_column('account', sa.Column('cents', sa.BigInteger))"
FILL = "UPDATE account SET cents = euros * 100"
TABLE = "t = sa.table('account', *map(sa.column, ['id', 'euros', 'cents']))"
COMPUTED = f"{TABLE}; op.execute(t.update().values(cents=t.c.euros * 100))"
REPLACE_FAX = "replace_column('account', 'fax', 'phone')"
EACH = "for row in op.get_bind().execute(sa.text('SELECT {} FROM account')).all(): op.execute({})"
ONE_ROW = "sa.text('UPDATE account SET cents = :c WHERE id = :id').bindparams(c=5, id=row[0])"
HIDDEN = "eval('op.execute')({!r}[::-1])"  # the source shows as little as an import would


@pytest.fixture
def used(project):
    """A project whose database a cluster has used. No store says that its members are gone."""
    project.begin("integer", "CREATE TABLE other (id integer PRIMARY KEY, rate integer)")
    Fence("shop").create(project.engine)
    return project


def line_in(refusal, start):
    return re.search(rf"`({start}.*?)`", str(refusal.value))[1]


@pytest.mark.parametrize(
    ("lines", "is_refused"),
    [
        ([DROP], True),
        (["DROP TABLE other"], True),
        (["ALTER TABLE account RENAME fax TO phone"], True),
        (["with op.batch_alter_table('account') as t: t.drop_column('fax')"], True),
        (["op.drop_column(*'account fax'.split())"], True),
        ([DROP, "ALTER TABLE account ADD fax integer"], True),
        ([ADD, "op.drop_column('account', 'cents')"], False),
        (["DROP TABLE IF EXISTS gone", "CREATE INDEX i ON account (fax)", "DROP INDEX i"], False),
        (
            ["with op.batch_alter_table('account') as t: t.alter_column('fax', type_=sa.Text)"],
            False,
        ),
    ],
)
def test_a_revision_without_a_label_removes_nothing_that_is_in_use(used, lines, is_refused):
    used.add("tags", "CREATE TABLE tag (name text)")
    used.add("drop", *lines)
    if is_refused:
        with pytest.raises(ConfigError, match="at once, but the cluster 'shop' may be running"):
            used.upgrade()
        assert used.sql("SELECT * FROM alembic_version") == [("first",)]
        used.append("phase = None")
    used.upgrade()


@pytest.mark.parametrize("remedy", ["release", "alembic", "standalone", "no cluster"])
def test_each_remedy_for_a_removal_works(used, remedy, monkeypatch):
    used.add("drop", DROP)
    with pytest.raises(ConfigError, match=r"removes account\.fax") as refusal:
        used.upgrade()
    if remedy == "release":
        used.append(line_in(refusal, remedy).replace("NAME", "cents"))
    elif remedy == "standalone":
        monkeypatch.setenv("PEERUPGRADE_STANDALONE", "1")
    elif remedy == "no cluster":
        used.sql("DELETE FROM peerupgrade_fence")
    used.alembic(
        "upgrade", "head", x=line_in(refusal, remedy).split()[2:3] if remedy == "alembic" else []
    )
    assert ("fax" in used.columns()) == (remedy == "release")


RENAME = "op.alter_column('account', 'euros', new_column_name='cents')"
DROP_EUROS = "op.drop_column('account', 'euros')"


@pytest.mark.parametrize(
    ("dialect", "lines", "factor"),
    [
        ("sqlite", [RENAME], 1),
        ("sqlite", [ADD, FILL, DROP_EUROS], 100),
        ("postgresql", [ADD, FILL, DROP_EUROS], 100),
        ("postgresql", [HIDDEN.format("ALTER TABLE account RENAME euros TO cents"[::-1])], 1),
    ],
)
def test_the_safe_form_of_a_rename_or_a_copy_serves_both_releases(used, lines, factor):
    used.add("move", *lines)
    with pytest.raises(ConfigError, match=r"removes account\.euros") as refusal:
        used.upgrade()
    used.head, label = "first", line_in(refusal, "release").replace("NAME", "cents")
    used.add("move", line_in(refusal, "replace_column"), top=label)
    used.upgrade()
    used.sql("INSERT INTO account (id, euros) VALUES (2, 8)")
    assert used.sql("SELECT cents FROM account ORDER BY id") == [(7 * factor,), (8 * factor,)]


def test_a_removal_is_split_from_what_the_new_release_needs(used):
    used.add("mixed", ADD, DROP)
    with pytest.raises(ConfigError, match="move that to a revision of its own") as refusal:
        used.upgrade()
    used.head = "first"
    used.add("mixed", ADD)
    used.add("drop", DROP, top=line_in(refusal, "release").replace("NAME", "cents"))
    used.upgrade()
    assert used.columns() == {"euros", "fax", "cents"}


@pytest.mark.parametrize(
    ("lines", "advice"),
    [
        (["op.rename_table('other', 'rates')"], "keep the name other"),
        ([DROP, "ALTER TABLE account ADD fax integer"], "give the new account.fax another name"),
        ([ADD, f"{FILL} + fax", DROP], "copy account.fax with a trigger"),
        ([RENAME.replace(")", ", type_=sa.Text)")], '"euros", "cents", sa.Text'),
        ([RENAME, DROP], "replace_column.*; and move the removal of account.fax to"),
    ],
)
def test_no_label_is_offered_that_would_postpone_more_than_a_removal(used, lines, advice):
    used.add("mixed", *lines)
    with pytest.raises(ConfigError, match=advice) as refusal:
        used.upgrade()
    assert "at its top" not in str(refusal.value)


@pytest.mark.parametrize(
    ("line", "is_offered"),
    [
        ("UPDATE account SET cents = 1 WHERE fax = 'admin'", False),
        (f"{TABLE}; op.execute(t.update().where(t.c.euros > 5).values(cents=1))", False),
        (f"{FILL} WHERE euros IS NOT NULL", True),
        (COMPUTED, True),
        (EACH.format("id, euros", ONE_ROW), True),
    ],
)
def test_only_a_column_that_gives_the_value_can_be_replaced(used, line, is_offered):
    used.add("fill", ADD, line)
    with pytest.raises(ConfigError, match="fills the new column") as refusal:
        used.upgrade()
    assert ("replace_column" in str(refusal.value)) == is_offered


@pytest.mark.parametrize("dialect", ["sqlite", "postgresql"])
def test_the_first_contraction_finds_an_earlier_copy_into_a_new_table(used):
    table = "CREATE TABLE price (id int, cents int)"
    used.add("price", table, "INSERT INTO price SELECT id, euros * 100 FROM account")
    used.upgrade()
    used.add("fax", DROP, contract="cents")
    used.upgrade()
    used.add("drop", DROP_EUROS, contract="cents")
    with pytest.raises(ConfigError, match=r"revision price copies account\.euros"):
        used.upgrade()
    used.append('lossy = ["account.euros"]')
    used.upgrade()


def test_an_expansion_removes_nothing_either(used):
    with pytest.raises(ConfigError, match="move that to a revision of its own"):
        used.change(DROP)


@pytest.mark.asyncio
async def test_the_store_confirms_that_the_last_member_has_left(project, tmp_path, monkeypatch):
    project.begin()
    async with EmbeddedServer(tmp_path / "store") as store:
        monkeypatch.setenv("PEERUPGRADE_STORE", store.url)
        node = Node(Settings.from_env(cluster="shop", ephemeral=True, changes=[], quarantine_s=0))
        Schema(node, project.url, project.directory)
        async with node:
            project.add("move", ADD, FILL, "op.drop_column('account', 'euros')")
            with pytest.raises(ConfigError, match="the cluster 'shop' is running on"):
                await asyncio.to_thread(project.upgrade)
        note = "UPDATE peerupgrade_progress SET value = {} WHERE kind = 'generation'"
        project.sql(note.format("'-' || value"))
        with pytest.raises(ConfigError, match="another cluster of that name"):
            await asyncio.to_thread(project.upgrade)
        project.sql(note.format("substr(value, 2)"))
        await asyncio.to_thread(project.upgrade)
    assert project.sql("SELECT * FROM account") == [(1, None, 700)]


@pytest.mark.parametrize(
    ("line", "is_refused"),
    [
        (FILL, True),
        ("UPDATE account SET fax = coalesce(fax, ''), cents = (SELECT rate FROM other)", True),
        ("UPDATE account SET cents = 1 WHERE euros > 5", True),
        (COMPUTED, True),
        (f"{TABLE}; op.execute(t.update().where(t.c.euros > 5).values(cents=1))", True),
        (EACH.format("id, euros", ONE_ROW), True),
        (EACH.format("*", ONE_ROW), True),
        (EACH.format("id", ONE_ROW), False),
        ("UPDATE account SET cents = 0 WHERE cents IS NULL", False),
        ("UPDATE account SET cents = 0, fax = euros", False),
        ("UPDATE account SET cents = random() WHERE id = 1", False),
        (f"{TABLE}; op.execute(t.update().values(cents=0))", False),
        ("UPDATE other SET rate = (SELECT euros FROM account)", False),
    ],
)
def test_a_new_column_is_not_filled_beside_the_previous_release(used, line, is_refused):
    used.add("add", ADD)
    used.add("fill", line)
    if is_refused:
        with pytest.raises(ConfigError, match=r"fills the new column account\.cents") as refusal:
            used.upgrade()
        assert "cents" not in used.columns()
        used.append(re.search(r"lossy = \[.*\]", str(refusal.value))[0])
    used.upgrade()


@pytest.mark.parametrize("dialect", ["sqlite", "postgresql"])
@pytest.mark.parametrize(
    ("form", "fill"), [("expand", FILL), ("contract", FILL), ("contract", COMPUTED)]
)
def test_the_safe_forms_keep_a_late_write(used, form, fill):
    used.add("move", ADD, fill)
    with pytest.raises(ConfigError) as refusal:
        used.upgrade()
    used.head, label = "first", line_in(refusal, f'release, phase = "cents", "{form}')
    if form == "expand":
        used.add("move", line_in(refusal, "replace_column"), top=label)
    else:
        used.add("move", ADD)
        used.add("fill", fill, top=label)
    used.upgrade()
    used.sql("INSERT INTO account (id, euros) VALUES (2, 8)")
    used.sql("DELETE FROM peerupgrade_fence")
    used.finish()
    assert used.sql("SELECT cents FROM account ORDER BY id") == [(700,), (800,)]


def test_the_safe_form_keeps_a_value_that_the_fill_would_not_compute(used):
    used.add("move", ADD, FILL)
    with pytest.raises(ConfigError) as refusal:
        used.upgrade()
    used.head, label = "first", line_in(refusal, 'release, phase = "cents", "contract')
    used.add("move", ADD)
    used.add("fill", f"{FILL} {line_in(refusal, 'WHERE')}", top=label)
    used.upgrade()
    used.sql("INSERT INTO account (id, euros, cents) VALUES (2, 8, 850)")
    used.sql("DELETE FROM peerupgrade_fence")
    used.finish()
    assert used.sql("SELECT cents FROM account ORDER BY id") == [(700,), (850,)]


def test_a_trigger_or_a_new_table_excuses_a_fill(used):
    trigger = f"CREATE TRIGGER sync AFTER INSERT ON account BEGIN {FILL} WHERE id = NEW.id; END"
    used.add(
        "tags", "CREATE TABLE tag (a int)", "ALTER TABLE tag ADD b int", "UPDATE tag SET b = a"
    )
    used.change(ADD, trigger, FILL)


def test_a_label_shows_a_previous_release_even_without_a_cluster(project, monkeypatch):
    project.begin()
    with pytest.raises(ConfigError, match="without a node"):
        project.change(ADD, FILL)
    monkeypatch.setenv("PEERUPGRADE_STANDALONE", "1")
    project.upgrade()


@pytest.mark.parametrize("is_new", [False, True])
def test_a_removal_finds_the_fill_of_an_earlier_deploy(project, is_new):
    project.begin(upgrade=not is_new)
    project.add("fill", ADD, FILL, expand="fill")
    project.alembic("upgrade", "head", x=["now"])
    project.add("cents", "remove_column('account', 'euros')", expand="cents")
    if not is_new:
        with pytest.raises(ConfigError, match=r"revision fill copies account\.euros"):
            project.upgrade()
        project.append('lossy = ["account.euros"]')
    project.upgrade()


@postgresql
@pytest.mark.parametrize(
    ("statement", "problem"), [("ALTER TABLE account DROP fax", "removes"), (FILL, "fills")]
)
def test_what_the_source_does_not_show_is_rolled_back(used, statement, problem):
    used.add("hidden", ADD, HIDDEN.format(statement[::-1]))
    with pytest.raises(ConfigError, match=f"revision hidden {problem}"):
        used.upgrade()
    assert used.columns() == {"euros", "fax"}


@postgresql
@pytest.mark.parametrize("is_apart", [False, True])
@pytest.mark.parametrize("fill", [COMPUTED, EACH.format("id, euros", ONE_ROW)])
def test_a_fill_is_refused_if_only_the_catalog_shows_its_column(used, fill, is_apart):
    add = HIDDEN.format("ALTER TABLE account ADD cents bigint"[::-1])
    if is_apart:
        used.add("add", add)
    used.add("fill", *[add] * (not is_apart), fill)
    with pytest.raises(ConfigError, match=r"fills the new column account\.cents") as refusal:
        used.upgrade()
    assert used.columns() == {"euros", "fax"}
    used.append(re.search(r"lossy = \[.*\]", str(refusal.value))[0])
    used.upgrade()


@postgresql
@pytest.mark.parametrize("fill", [FILL, COMPUTED])
def test_a_column_that_replace_column_keeps_in_step_may_be_filled(used, fill):
    replace = "replace_column('account', 'euros', 'cents', up='euros * 100', down='cents / 100')"
    used.add("replace", replace, expand="cents")
    used.add("fill", fill)
    used.upgrade()
    used.sql("INSERT INTO account (id, euros) VALUES (2, 8)")
    assert used.sql("SELECT cents FROM account ORDER BY id") == [(700,), (800,)]


@postgresql
@pytest.mark.parametrize("is_apart", [False, True])
@pytest.mark.parametrize("helper", ["remove_column('account', 'fax')", REPLACE_FAX])
def test_a_helper_excuses_no_fill_of_a_column_that_is_added_beside_it(used, helper, is_apart):
    fill = HIDDEN.format(FILL[::-1])
    used.add("add", ADD, helper, *[fill] * (not is_apart), expand="cents")
    if is_apart:
        used.add("fill", fill)
    with pytest.raises(ConfigError, match=r"fills the new column account\.cents"):
        used.upgrade()


@postgresql
def test_the_trial_writes_of_a_helper_are_no_fill(used):
    used.sql("ALTER TABLE account ADD account text")  # each trial write names the table
    used.change(ADD, REPLACE_FAX)
    assert {"cents", "phone"} <= used.columns()


@postgresql
@pytest.mark.parametrize("dialect_name", ["sqlite", "postgresql"])
def test_a_removal_in_a_branch_counts_only_if_it_runs(used, dialect_name):
    used.add("drop", f"if op.get_bind().dialect.name == {dialect_name!r}: {DROP}")
    with nullcontext() if dialect_name == "sqlite" else pytest.raises(ConfigError, match="removes"):
        used.upgrade()
    assert "fax" in used.columns()


@postgresql
@pytest.mark.parametrize(("dialect_name", "name"), [("sqlite", "euros"), ("postgresql", "fax")])
def test_a_reused_name_in_a_branch_counts_only_if_it_runs(used, dialect_name, name):
    reuse = f"{DROP}; op.add_column('account', sa.Column('fax', sa.Integer))"
    branches = f"if op.get_bind().dialect.name == {dialect_name!r}: {reuse}", f"else: {DROP_EUROS}"
    used.add("drop", *branches)
    with pytest.raises(ConfigError, match=rf"removes account\.{name} at once"):
        used.upgrade()
    assert used.columns() == {"euros", "fax"}


def test_a_refusal_names_all_that_its_waiver_would_remove(used):
    used.add("drop", DROP, DROP_EUROS, "op.drop_column('other', 'rate')", "DROP TABLE other")
    with pytest.raises(ConfigError, match=r"account\.euros, account\.fax, other, other\.rate at"):
        used.upgrade()


@pytest.mark.parametrize("refused", ["fill", "reused name", "removal"])
async def test_a_release_whose_revisions_are_refused_does_not_serve(cluster, used, refused):
    shop = Shop(cluster, used)
    await shop.start("old")
    if refused == "reused name":
        used.add("cents", "remove_column('account', 'fax')", expand="cents")
    lines = {"fill": [ADD, FILL], "reused name": ["ALTER TABLE account ADD fax int"]}
    used.add("late", *lines.get(refused, [DROP]))
    with pytest.raises(RefusedError, match="its revisions are refused"):
        await shop.start("new", "cents")
    assert used.columns() == {"euros", "fax"}


async def test_a_starting_node_removes_nothing_on_the_way_to_its_expansion(cluster, used, caplog):
    shop = Shop(cluster, used)
    used.add("drop", DROP)
    used.add("cents", "replace_column('account', 'euros', 'sum')", expand="cents")
    start = asyncio.ensure_future(shop.start("new", "cents"))
    await asyncio.sleep(10)  # virtual time
    assert "removes account.fax at once" in caplog.text
    assert used.columns() == {"euros", "fax"}
    used.alembic("upgrade", "head", x=["now"])
    await start
