"""Gates are found by syntax, and judged by what is known of the versions."""

import json

import pytest

from peerupgrade.core.model.schemes import PEP440
from peerupgrade.errors import ConfigError, ExitCode, NotFoundError
from peerupgrade.testing.gates import Gate, Problem, Releases, find_gates

PROGRAM = """
from functools import cache

import versions
from versions import ROWS as TABLES

FAST = "1.2"
notes = node.collection("notes")
notes.format("1.0")
notes.format("2.0", upgrade=str.upper)
print("{}".format("3.0"))


@node.on_acting
def switched(version, previous): ...


@node.before(TABLES)
async def add_column(step): ...


class Program:
    def __init__(self, node):
        self.fast = node.is_active(FAST)
        self.active = node.is_active

    def run(self):
        if self.node.is_active(versions.MAIL):
            pass
        fresh = self.node.is_active("2.0")
        return self.node.is_active(self.wanted())


@cache
def is_new():
    return node.is_active("2.0")
"""


@pytest.fixture
def source(tmp_path):
    (tmp_path / "program.py").write_text(PROGRAM)
    (tmp_path / "versions.py").write_text('MAIL: str = "2.1"\nROWS = "2.O"\n')
    return tmp_path


def found(source, **known):
    gates = find_gates([source], Releases(PEP440, **known))
    return [(gate.call, gate.version, gate.problem) for gate in gates]


def test_each_is_found_with_its_version(source):
    assert found(source) == [
        ("format", "1.0", None),
        ("format", "2.0", None),
        ("on_acting", "", None),
        ("before", "2.O", Problem.UNKNOWN),
        ("is_active", "1.2", Problem.CACHED),
        ("is_active", "2.1", None),
        ("is_active", "2.0", None),
        ("is_active", "", None),
        ("is_active", "2.0", Problem.CACHED),
    ]


@pytest.mark.parametrize(
    ("known", "version", "problem"),
    [
        ({"lowest_supported": "1.2"}, "1.2", Problem.DEAD),
        ({"installed": "2.0"}, "2.1", Problem.FUTURE),
        ({"known": ("1.0", "1.2", "2.0")}, "2.1", Problem.UNKNOWN),
    ],
)
def test_versions_are_judged(source, known, version, problem):
    assert ("is_active", version, problem) in found(source, **known)


def test_a_format_may_be_in_another_module_than_its_collection(source):
    (source / "next.py").write_text(
        """
class NewProgram(Program):
    def __init__(self, node):
        super().__init__(node)
        self.notes.format("2.1", upgrade=str.lower)
"""
    )
    assert ("format", "2.1", None) in found(source)


@pytest.mark.parametrize(
    ("lines", "version"),
    [
        ('NEW = "2.0"\nnode.is_active(NEW)', "2.0"),
        ("from .versions import NEW\nnode.is_active(NEW)", "1.1"),
        ("from . import versions\nnode.is_active(versions.NEW)", "1.1"),
        ("from ..b.versions import NEW\nnode.is_active(NEW)", "1.2"),
        ("import b.versions as later\nnode.is_active(later.NEW)", "1.2"),
        ("from b import NEW\nnode.is_active(NEW)", "1.3"),
        ("node.is_active(versions.NEW)", ""),  # not imported, so it is something else
    ],
)
def test_modules_with_the_same_name_are_told_apart(tmp_path, lines, version):
    for name, text in (("a/versions", "1.1"), ("b/versions", "1.2"), ("b/__init__", "1.3")):
        path = tmp_path / f"{name}.py"
        path.parent.mkdir(exist_ok=True)
        path.write_text(f'NEW = "{text}"\n')
    (tmp_path / "a" / "views.py").write_text(lines)
    (tmp_path / "b" / "views.py").write_text('NEW = "9.0"\n')
    assert found(tmp_path) == [("is_active", version, None)]


def test_the_oldest_format_is_never_dead(source):
    assert ("format", "1.0", None) in found(source, lowest_supported="2.0")


def test_what_cannot_be_read_is_named(tmp_path):
    with pytest.raises(NotFoundError, match="there is no"):
        find_gates([tmp_path / "nothing"], Releases(PEP440))
    (tmp_path / "broken.py").write_text("def\n")
    with pytest.raises(ConfigError, match=r"broken\.py:1 is not valid Python"):
        find_gates([tmp_path], Releases(PEP440))


def test_the_command_tells_pipelines(run, source):
    code, out, _ = run("gates", str(source), "-o", "sarif")
    assert code == ExitCode.NOT_SETTLED
    (report,) = json.loads(out)["runs"]
    assert [one["ruleId"] for one in report["results"]] == ["unknown", "cached", "cached"]
    (source / "program.py").unlink()
    assert run("gates", str(source))[0] == ExitCode.OK


REVISION = """
from alembic import op
import sqlalchemy as sa

revision = "a1"
release = "2.0"
phase = "expand"


def upgrade():
    op.add_column("notes", sa.Column("words", sa.Integer))
    op.add_column("notes", sa.Column("size", sa.Integer, nullable=False, server_default="0"))
    op.alter_column("notes", "text", nullable=True)
    {}


def downgrade():
    op.drop_column("notes", "words")
"""


@pytest.mark.parametrize(
    "operation",
    [
        'op.drop_column("notes", "text")',
        'op.drop_table("notes")',
        'op.rename_table("notes", "texts")',
        'op.alter_column("notes", "text", new_column_name="body")',
        'op.alter_column("notes", "text", type_=sa.Integer)',
        'op.alter_column("notes", "text", nullable=False)',
        'op.add_column("notes", sa.Column("author", sa.Text, nullable=False))',
        'op.execute("ALTER TABLE notes DROP COLUMN text")',
        'op.execute("ALTER TABLE notes DROP text")',
        'op.execute("ALTER TABLE notes ADD author text NOT NULL")',
        'op.execute(sa.text("alter table notes alter column text type int"))',
        'with op.batch_alter_table("notes") as notes: notes.drop_column("text")',
        'tidy()\ndef tidy(): op.drop_column("notes", "text")',
        'for step in [tidy]: step()\ndef tidy(): op.drop_table("notes")',
        'globals()["upgrade_" + name]()\ndef upgrade_users(): op.drop_table("notes")',
        'op.execute(SQL)\nSQL = sa.text("DROP TABLE notes")',
        'for name in ("a", "b"): op.execute(f"ALTER TABLE notes DROP {name}")',
    ],
)
def test_an_expansion_must_not_break_old_programs(tmp_path, operation):
    (tmp_path / "a1.py").write_text(REVISION.format(operation))
    revision, broken = found(tmp_path, lowest_supported="2.0")
    assert revision == ("expand", "2.0", None)
    assert broken[1:] == ("2.0", Problem.BREAKS)
    (tmp_path / "a1.py").write_text(REVISION.format(operation).replace("expand", "contract"))
    assert found(tmp_path) == [("contract", "2.0", None)]


def test_a_forgotten_label_is_reported_but_not_the_history_before_the_adoption(tmp_path):
    for name, parent, label in [
        ("ancient", None, ""),
        ("ours", "ancient", "release, phase = '2.0', 'contract'"),
        ("parallel", "ancient", ""),
        ("merged", ("ours", "parallel"), ""),
        ("checked", "merged", "phase = None"),
        ("again", "checked", "release, phase = '3.0', 'contract'"),
        ("unrelated", None, ""),
    ]:
        head = f"revision, down_revision = {name!r}, {parent!r}\n{label}"
        (tmp_path / f"{name}.py").write_text(f"{head}\ndef upgrade(): op.drop_table('notes')")
    problems = {
        one.path.stem: one.problem
        for one in find_gates([tmp_path], Releases(PEP440))
        if one.problem
    }
    assert problems == {"parallel": Problem.UNLABELLED, "merged": Problem.UNLABELLED}


def test_a_gate_has_a_place(source):
    gate = find_gates([source / "program.py"], Releases(PEP440))[0]
    assert gate == Gate(source / "program.py", 9, "format", "1.0")
