"""A copy is found wherever a revision keeps its SQL, and other texts are not taken for one."""

import textwrap

import pytest
from alembic.script import ScriptDirectory

from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql import copies

HEAD = """
import logging
from textwrap import dedent
import sqlalchemy as sa
from alembic import op
revision, down_revision, release, phase = {!r}, {!r}, "cents", {!r}
"""
# Where a revision can keep a statement. SQL is the whole of it, and FIRST and REST are its parts.
PLACES = {
    "call": "def upgrade(): op.execute(SQL)",
    "variable": "def upgrade(): query = dedent(SQL); op.execute(query)",
    "method": "def upgrade(): query = SQL.strip(); op.execute(query)",
    "sum": "def upgrade(): query = dedent(FIRST) + ' ' + REST; op.execute(query)",
    "appended": "def upgrade(): query = FIRST; query += ' '; query += REST; op.execute(query)",
    "joined": "def upgrade(): query = ' '.join([FIRST, REST]); op.execute(query)",
    "joined later": "def upgrade(): parts = [FIRST, REST]; op.execute(' '.join(parts))",
    "format": "def upgrade(): query = '{} {rest}'.format(FIRST, rest=REST); op.execute(query)",
    "percent": "def upgrade(): query = '%s %s' % (FIRST, REST); op.execute(query)",
    "f-string": "def upgrade(): end = dedent(REST); op.execute(FIRST + f' {end}')",
    "condition": "def upgrade(): query = SQL if op else 'SELECT 1'; op.execute(query)",
    "dictionary": "def upgrade(): queries = {'sqlite': SQL}; op.execute(queries['sqlite'])",
    "list": "def upgrade(): list(map(op.execute, ['SELECT 1', SQL]))",
    "annotated": "def upgrade(): query: str = SQL; op.execute(query)",
    "result": "def query(): return SQL\ndef upgrade(): op.execute(query())",
    "default": "def run(query=SQL): op.execute(query)\ndef upgrade(): run()",
    "imported function": "def upgrade(): from helpers import run; run(SQL)",
    "cursor": "def upgrade(): op.get_bind().connection.cursor().executemany(SQL, [])",
    "constant": "QUERIES = {'copy': sa.text(SQL)}\ndef upgrade(): op.execute(QUERIES['copy'])",
    "constant in a branch": "if op: Q = sa.text(SQL)\ndef upgrade(): op.execute(Q)",
    "class": "class Move:\n  def run(self): op.execute(SQL)\ndef upgrade(): Move().run()",
    "table of steps": "def a(): op.execute(SQL)\nSTEPS = [a]\ndef upgrade(): STEPS[0]()",
}
UNREACHED = {
    "docstring": "def upgrade():\n  SQL",
    "docstring of a class": "class Move:\n  SQL\ndef upgrade(): Move()",
    "downgrade": "Q = dedent(SQL)\ndef upgrade(): pass\ndef downgrade(): op.execute(Q)",
}
COPIES = [
    "UPDATE account SET fax = euros",
    "update account a set fax = a.euros where id > 1",
    "INSERT INTO other (euros) SELECT euros FROM account",
    "-- keeps the sums\nINSERT OR IGNORE INTO other SELECT * FROM account",
    "CREATE TABLE archive AS SELECT * FROM account",
    "WITH old AS (SELECT euros FROM account) INSERT INTO other SELECT * FROM old",
    "SELECT euros FROM account; INSERT INTO other (euros) VALUES (:euros)",
    "DO $$ BEGIN UPDATE account SET fax = euros; END $$",
]
NO_COPIES = [
    "UPDATE account SET euros = 0 WHERE euros IS NULL",
    "UPDATE account SET fax = 'euros'",
    "INSERT INTO account (id, euros) VALUES (2, 2)",
    "SELECT euros FROM account",
    "CREATE VIEW rich AS SELECT euros FROM account",
]
SENTENCES = [
    "Moving nothing into other; the euros of an account are no longer needed",
    "Update each account by hand, and set euros to nothing",
    "Insert into other failed for the euros of an account",
]
TRIGGER = "CREATE TRIGGER sync AFTER UPDATE ON {} BEGIN UPDATE account SET fax = euros; END"


def kept_in(place, sql):
    first, rest = sql.rsplit(" ", 1)
    return place.replace("SQL", repr(sql)).replace("FIRST", repr(first)).replace("REST", repr(rest))


@pytest.fixture
def is_refused(tmp_path):
    def check(*expansions, contraction="op.drop_column('account', 'euros')"):
        drop = f"def upgrade(): {contraction}"
        (tmp_path / "versions").mkdir()
        for number, source in enumerate([*expansions, drop]):
            phase = "contract" if source is drop else "expand"
            head = HEAD.format(f"r{number}", f"r{number - 1}" if number else None, phase)
            (tmp_path / f"versions/r{number}.py").write_text(head + textwrap.dedent(source))
        scripts = ScriptDirectory(str(tmp_path))
        try:
            copies.check(scripts, list(scripts.walk_revisions()))
        except ConfigError as refusal:
            return "copies account" in str(refusal)
        return False

    return check


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("sql", [*COPIES, *NO_COPIES])
def test_the_answer_does_not_depend_on_where_the_statement_is_kept(is_refused, place, sql):
    assert is_refused(kept_in(PLACES[place], sql)) == (sql in COPIES)


@pytest.mark.parametrize("place", UNREACHED)
def test_a_statement_that_the_upgrade_cannot_reach_copies_nothing(is_refused, place):
    assert not is_refused(kept_in(UNREACHED[place], COPIES[0]))


@pytest.mark.parametrize("sentence", SENTENCES)
def test_a_sentence_is_no_statement(is_refused, sentence):
    reads = "op.execute('SELECT euros FROM account')"
    assert not is_refused(f"def upgrade(): {reads}; logging.info({sentence!r})")


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("table", ["account", "other"])
def test_a_trigger_excuses_a_copy_wherever_it_is_kept(is_refused, place, table):
    trigger = kept_in(PLACES[place], TRIGGER.format(table))
    assert is_refused(trigger, kept_in(PLACES["variable"], COPIES[0])) == (table == "other")


def test_the_names_in_a_statement_may_come_from_a_loop(is_refused):
    assert is_refused("""
        def upgrade():
            for table in ("other", "account"):
                query = dedent("UPDATE {0} SET fax = {column}").format(table, column="euros")
                op.execute(query)
    """)


@pytest.mark.parametrize(
    ("steps", "loses_values"),
    [
        (["ALTER TABLE account DROP euros", "ALTER TABLE account RENAME fax TO euros"], True),
        (["ALTER TABLE account DROP euros", "ALTER TABLE account ADD euros text"], True),
        (["ALTER TABLE account RENAME euros TO old", "ALTER TABLE account DROP old"], True),
        (["DROP TABLE account", "ALTER TABLE other RENAME TO account"], True),
        (
            [
                "ALTER TABLE account RENAME TO old",
                "ALTER TABLE other RENAME TO account",
                "DROP TABLE old",
            ],
            True,
        ),
        (["ALTER TABLE account RENAME euros TO old"], False),
        (
            [
                "CREATE TABLE rebuilt AS SELECT * FROM account",
                "DROP TABLE account",
                "ALTER TABLE rebuilt RENAME TO account",
            ],
            False,
        ),
    ],
)
@pytest.mark.parametrize("separator", ["'); op.execute('", "; "], ids=["calls", "one call"])
def test_a_drop_counts_even_if_its_name_is_used_again(is_refused, steps, loses_values, separator):
    copy = kept_in(PLACES["call"], "INSERT INTO other SELECT euros FROM account")
    assert is_refused(copy, contraction=f"op.execute('{separator.join(steps)}')") == loses_values


def test_a_copy_that_takes_the_name_of_its_original_is_refused(is_refused):
    rename = "op.alter_column('account', 'fax', new_column_name='euros')"
    contraction = f"op.drop_column('account', 'euros'); {rename}"
    assert is_refused(kept_in(PLACES["call"], COPIES[0]), contraction=contraction)
