"""Generated histories in which two releases write, with a dictionary as the reference.

Each release changes one field of a table. It is either refused with nothing changed, or both
releases can write until the drop, every accepted value is found afterwards, and no view is gone.
The new release writes from the moment at which a node would let it serve. Some databases try
to skip a release, and some changes are refused; the test then does what the refusal says.
"""

import os
import re
from collections import Counter
from contextlib import suppress
from itertools import count
from random import Random

import pytest
import sqlalchemy as sa
from alembic.util import CommandError
from sqlalchemy.exc import DBAPIError

from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql.columns import batches
from tests.integrations.sql.conftest import Project

MANY = [int(end) for end in os.environ.get("SEEDS", "0-100").split("-")]
# In all statements, @ stands for the name of the field.
ADD, REMOVE = "ALTER TABLE item ADD @_new integer", "remove_column('item', '@')"
TABLE = "t = sa.table('item', sa.column('@'), sa.column('@_new'))"
COPIES = [
    ["UPDATE item SET @_new = @ * 100"],
    [TABLE, "op.execute(t.update().values(@_new=t.c.@ * 100))"],
    [
        "for key, value in op.get_bind().execute(sa.text('SELECT id, @ FROM item')).all():",
        "    op.execute(f'UPDATE item SET @_new = {value * 100} WHERE id = {key}')",
    ],
]
HARMLESS = [
    "SELECT 1",
    "CREATE INDEX @_rule ON item (@)",
    "CREATE VIEW @_ids AS SELECT id FROM item",
]
RULES = [
    "CREATE UNIQUE INDEX @_rule ON item (@) WHERE @ >= 0",
    "CREATE UNIQUE INDEX @_rule ON item (@) WHERE id > 0",
    "CREATE UNIQUE INDEX @_rule ON item (coalesce(@, 0))",
    "CREATE INDEX @_rule ON item (@) WHERE @ > 5",
    "CONSTRAINT @_rule CHECK (@ > 0)",
    "CONSTRAINT @_rule CHECK (@ >= 0)",
    "CONSTRAINT @_rule CHECK (@ IS NOT NULL OR id < 9)",
]
DROP_CHECK = [  # it runs again after a downgrade
    "if '@_rule' in str(sa.inspect(op.get_bind()).get_check_constraints('item')):",
    "    with op.batch_alter_table('item') as batch: batch.drop_constraint('@_rule')",
]
# On SQLite, Alembic rebuilds the table for that, and warns the author if an index gets lost.
MAY_LOSE_INDEX = pytest.mark.filterwarnings("ignore:Skipped unsupported reflection of expression")
# On SQLite, older releases of SQLAlchemy can read a check only if its line ends with it.
GAP = "\n" if sa.__version__.startswith("2.0.") else " "
KEEP_VIEWS = "PRAGMA legacy_alter_table = ON"  # or SQLite cannot rebuild a table that has a view
KINDS = ["rename", "convert", "remove", "remove with default", "drop", "copy", "copy and drop"]


class History:
    """A release is a dictionary with the column and the unit of each field that it knows."""

    def __init__(self, seed, project, connection):
        self.random, self.project, self.run = Random(seed), project, connection.exec_driver_sql
        self.is_postgresql = project.engine.name == "postgresql"
        self.rows, self.numbers = {}, count(1)
        self.old = {field: (field, 1) for field in ("price", "weight", "stock", "kept")}
        self.kinds = {field: self.random.choice(KINDS) for field in ("price", "weight", "stock")}
        self.rules = {field: self.random_rule(kind) for field, kind in self.kinds.items()}
        rules = [rule.replace("@", field) for field, rule in self.rules.items()]
        checks = [rule for rule in rules if "CHECK" in rule]
        parts = f",{GAP}".join([*(f"{field} integer" for field in self.old), *checks])
        table = f"CREATE TABLE item (id integer PRIMARY KEY, {parts}{GAP})"
        project.add("first", table, *(rule for rule in rules if rule not in checks))
        project.upgrade()

    def random_rule(self, kind):
        if "drop" in kind:  # the author of a contraction has to take care of the rules
            return "SELECT 1"
        share = 0.7 if "remove" in kind else 0.2
        return self.random.choice(RULES if self.random.random() < share else HARMLESS)

    def write(self, *releases):
        for release in self.random.sample(releases * 2, 2 * len(releases)):
            key, row = next(self.numbers), {field: next(self.numbers) for field in release}
            stored = {name: str(row[field] * unit) for field, (name, unit) in release.items()}
            names, values = ", ".join(stored), ", ".join(stored.values())
            self.run(f"INSERT INTO item (id, {names}) VALUES ({key}, {values})")
            self.rows[key] = row
            self.update(release)
        self.run(f"DELETE FROM item WHERE id = {(key := self.random.choice(list(self.rows)))}")
        del self.rows[key]

    def update(self, release):
        key, field = self.random.choice(list(self.rows)), self.random.choice(list(release))
        (name, unit), value = release[field], next(self.numbers)
        self.run(f"UPDATE item SET {name} = {value * unit} WHERE id = {key}")
        self.rows[key][field] = value

    def check(self, release):
        for field, (name, unit) in release.items():
            found = dict(self.run(f"SELECT id, {name} FROM item").all())
            assert found.keys() == self.rows.keys()
            written = {key: row[field] * unit for key, row in self.rows.items() if field in row}
            assert {key: found[key] for key in written} == written, "an accepted write is lost"

    def columns(self):
        return [one["name"] for one in sa.inspect(self.project.engine).get_columns("item")]

    def revisions(self, kind):
        """Return the unit of the new column, if any, and the phase and lines of each revision."""
        copy = [ADD, *self.random.choice(COPIES)]
        apart = (self.random.choice(["expand", None]), copy)
        drop = ("contract", ["ALTER TABLE item DROP @" + " CASCADE" * self.is_postgresql])
        convert = "replace_column('item', '@', '@_new', up='@ * 100', down='@_new / 100')"
        moves = [[("expand", [*copy, REMOVE])], [apart, ("expand", [REMOVE])]]
        return {
            "rename": (1, [("expand", ["replace_column('item', '@', '@_new')"])]),
            "convert": (100, [("expand", [convert])]),
            "remove": (None, [("expand", [REMOVE])]),
            "remove with default": (None, [("expand", [REMOVE.replace(")", ", default='0')")])]),
            "drop": (None, [drop]),
            "copy": (100, self.random.choice(moves)),
            "copy and drop": (100, [apart, drop]),
        }[kind]

    def deploy(self, field, first_lines=()):
        project, old, kind = self.project, self.old, self.kinds[field]
        (unit, revisions), head, columns = self.revisions(kind), project.head, self.columns()
        new = {name: place for name, place in old.items() if name != field}
        new |= {field: (f"{field}_new", unit)} if unit else {}
        for number, (phase, lines) in enumerate(revisions):
            label = {phase: "cents"} if phase else {}
            code = lines if number else [*first_lines, *lines]
            project.add(f"{field}{number}", *(one.replace("@", field) for one in code), **label)
        self.write(old)
        try:
            if is_skipped := self.random.random() < 0.5:
                self.skip(field)
            project.upgrade()
        except ConfigError as error:
            refusal = str(error)
        else:
            self.bake(new, None if "copy" in kind else head)
            outcomes = [self.contract(field, new)]
            if is_skipped:
                self.reuse(field)
                self.old = new | {f"second {field}": (field, 1)}
                self.write(new, self.old)
                self.check(self.old)
            return outcomes + ["caught up"] * is_skipped
        assert f"item.{field}" in refusal
        assert "copy" in kind or self.rules[field] in RULES, refusal
        assert self.columns() == columns
        for number in range(len(revisions)):
            project.path(f"{field}{number}").unlink()
        project.head = head
        self.write(old)
        self.check(old)
        if "use replace_column" in refusal:
            self.kinds[field] = "convert"
            return ["replaced a copy", *self.deploy(field, first_lines)]
        assert re.search(f"{field}_rule.*(earlier in the revision|that first if no)", refusal)
        rule, self.rules[field] = self.rules[field], HARMLESS[0]
        if "INDEX" in rule:
            return ["dropped an index", *self.deploy(field, ["DROP INDEX IF EXISTS @_rule"])]
        lines = DROP_CHECK if self.is_postgresql else [KEEP_VIEWS, *DROP_CHECK]
        return ["dropped a check", *self.deploy(field, lines)]

    def reuse(self, field):
        self.project.add(f"{field}_again", f"ALTER TABLE item ADD {field} integer")
        self.project.upgrade()

    def skip(self, field):
        """Try the following release, which uses the name again, and go back as the refusal says."""
        project, skipped = self.project, self.project.head
        with pytest.raises(CommandError) as refusal:
            self.reuse(field)
        project.path(project.head).unlink()
        if isinstance(refusal.value, ConfigError):
            raise refusal.value
        project.head = re.search(r"deploy the release that added (\w+)", str(refusal.value))[1]
        assert project.head == skipped
        self.write(self.old)

    def bake(self, new, way_back):
        self.write(self.old, new)
        if way_back and self.random.random() < 0.3:
            self.project.alembic("downgrade", way_back)
            self.write(self.old)
            self.check(self.old)
            self.project.upgrade()
            self.write(self.old, new)

    def contract(self, field, new):
        old, self.old, has_view = self.old, new, self.random.random() < 0.5
        if has_view:
            self.run("CREATE VIEW report AS SELECT * FROM item")
        self.project.finish()
        has_waited = field in self.columns()
        with suppress(DBAPIError):  # a straggler may fail, but must not be ignored
            self.write(old)
        self.write(new)
        if has_view:
            assert self.run("SELECT count(*) FROM report").scalar() == len(self.rows)
            self.run("DROP VIEW report")
        if has_waited:
            assert has_view or self.rules[field] in RULES
            self.run(f"DROP INDEX IF EXISTS {field}_rule")
            self.project.finish()
        self.check(new)
        assert field not in self.columns()
        return "waited" if has_waited else "dropped"


def outcomes_of(seed, project):
    options = {} if project.engine.name == "sqlite" else {"prepare_threshold": None}
    engine = sa.create_engine(
        project.url, poolclass=sa.NullPool, isolation_level="AUTOCOMMIT", connect_args=options
    )
    with engine.connect() as connection, pytest.MonkeyPatch.context() as patch:
        reset = "DROP SCHEMA public CASCADE; CREATE SCHEMA public"
        connection.exec_driver_sql(reset if options else "PRAGMA synchronous = OFF")
        history, walk = History(seed, project, connection), batches.walk

        def write_in_the_pauses(sql, doing, handle, _pause, _size):
            return walk(sql, doing, handle, lambda _: history.update(history.old), 4)

        patch.setattr(batches, "walk", write_in_the_pauses)
        return [outcome for field in history.kinds for outcome in history.deploy(field)]


@pytest.mark.parametrize("dialect", ["sqlite", "postgresql"])
@pytest.mark.parametrize(
    "seeds",
    [(2, 4), pytest.param(range(*MANY), marks=[pytest.mark.trial(bulk=True), MAY_LOSE_INDEX])],
    ids=["few", "many"],
)
def test_every_accepted_write_is_found_in_the_end(dialect, seeds, request, tmp_path):
    outcomes, failures = Counter(), []
    for seed in seeds:
        (directory := tmp_path / str(seed)).mkdir()
        is_file = dialect == "sqlite"
        url = f"sqlite:///{directory}/db" if is_file else request.getfixturevalue("server")
        try:
            outcomes.update(outcomes_of(seed, Project(directory, url)))
        except Exception as error:  # noqa: BLE001 - all of them are raised below
            print(f"seed {seed}: {str(error).splitlines()[0]}")
            failures.append(error)
    print(dialect, dict(outcomes), f"{len(failures)} failed")
    if failures:
        raise ExceptionGroup("histories have harmed a release", failures)
    followed = {"replaced a copy", "dropped an index", "dropped a check", "caught up"}
    assert outcomes.keys() >= {"dropped", *followed}
