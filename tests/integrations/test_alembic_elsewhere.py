"""Alembic loads our plugin in every project. One that does not use it must not notice."""

import importlib.util
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import peerupgrade
from tests.support.packages import install

ALEMBIC = """
import importlib.metadata, sys

if sys.argv.pop(1) == "absent":
    importlib.metadata.entry_points = lambda **_: []
elif __import__("alembic").__version__ < "1.18":  # before 1.18, env.py does this
    from peerupgrade.integrations.alembic_commands import setup

    setup()
from alembic.config import CommandLine

for line in sys.argv[1:]:
    try:
        CommandLine(prog="alembic").main(line.split())
    except SystemExit as ended:
        print(line, "exits with", ended.code)
"""
SETTINGS = "[alembic]\nscript_location = .\n"
ENV = """
import logging, sys
import sqlalchemy as sa
from alembic import context

logging.basicConfig(level=logging.INFO, stream=sys.stdout)
if context.is_offline_mode():
    context.configure(url="postgresql://")
    context.run_migrations()
else:
    engine = sa.create_engine("sqlite:///data")
    sa.event.listen(engine, "before_cursor_execute", lambda *at: print(at[2]))
    with engine.begin() as connection:
        context.configure(connection=connection, target_metadata=sa.MetaData())
        context.run_migrations()
"""
OWN_VARIABLES = (
    'release = sa.table("release")',
    'phase = sa.Enum("draft", "final")',
    'release = "2024.1"',
    'release, phase = "2024.1", "beta"',
    'phase = "contract"',
)
OURS = ('release, phase = "2.0", "expand"', 'release, phase = "2.0", "contract"')
COMMANDS = (
    *("upgrade head --sql", "downgrade r1:r0 --sql", "upgrade r0", "upgrade head", "current"),
    *("upgrade unknown", "downgrade base", "check", "stamp head", "downgrade -1", "check"),
)


def project(directory, variables):
    (directory / "versions").mkdir(parents=True)
    (directory / "alembic.ini").write_text(SETTINGS)
    (directory / "env.py").write_text(ENV)
    for number, line in enumerate(variables):
        before = f"r{number - 1}" if number else None
        (directory / "versions" / f"r{number}.py").write_text(f"""
import sqlalchemy as sa
from alembic import op
revision, down_revision = "r{number}", {before!r}
{line}
def upgrade(): op.execute("CREATE TABLE t{number} (id int)")
def downgrade(): op.execute("DROP TABLE IF EXISTS t{number}")
""")
    return directory


def alembic(directory, *commands, plugin="present", path=""):
    """Return all that some commands print, including the statements that they send."""
    (directory / "data").unlink(missing_ok=True)
    done = subprocess.run(
        [sys.executable, "-c", ALEMBIC, plugin, *commands],
        cwd=directory,
        env={**os.environ, "PYTHONPATH": path},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


def assert_unnoticed(directory, path=""):
    usual = alembic(project(directory, OWN_VARIABLES), *COMMANDS, plugin="absent", path=path)
    assert "CREATE TABLE t4" in usual
    assert alembic(directory, *COMMANDS, path=path) == usual


def test_another_project_prints_and_sends_the_same(tmp_path):
    assert_unnoticed(tmp_path)


@pytest.mark.trial
@pytest.mark.parametrize(
    "packages",
    ["alembic==1.13.0 sqlalchemy<2.1", "alembic==1.18.0 sqlalchemy<2", "alembic==1.20.0"],
)
def test_other_releases_of_alembic(tmp_path, packages):
    path = install(tmp_path / "packages", *packages.split())
    assert_unnoticed(tmp_path / "other", path)
    printed = alembic(project(tmp_path / "ours", OURS), "upgrade r0", "upgrade head", path=path)
    assert "r1 is left to the cluster" in printed


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("_upgrade_revs", "_steps_up"),
        ("current_rev: str\n", "current_rev: str, strict: bool = False\n"),
    ],
    ids=["renamed", "new parameter"],
)
def test_an_alembic_that_has_changed_a_private_method(tmp_path, old, new):
    future = tmp_path / "future"
    shutil.copytree(Path(importlib.util.find_spec("alembic").origin).parent, future / "alembic")
    for name in ("command.py", "script/base.py", "runtime/migration.py"):
        file = future / "alembic" / name
        file.write_text(file.read_text().replace(old, new))
    assert_unnoticed(tmp_path / "other", str(future))
    printed = alembic(project(tmp_path / "ours", OURS), "upgrade head", path=str(future))
    assert f"changed _upgrade_revs, which peerupgrade {peerupgrade.__version__} relies" in printed
    assert "install a tested version of alembic (1.13 to" in printed
    assert "CREATE TABLE" not in printed
