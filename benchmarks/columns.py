"""Time to replace a column of a large table on PostgreSQL, compared to the last release."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from benchmarks.frame import Figures, Goal, Run, note

ABOUT = "rename and convert a column of a million rows beside a writer, also with the last release"
LASTS = "about 5 min"
TAKES = ()
GOALS = (
    Goal("rename_of_last_release", at_most=2.0),
    Goal("convert_of_last_release", at_most=2.0),
    Goal("rename_stall_s", at_most=2.0),
    Goal("convert_stall_s", at_most=2.0),
)
_ROWS = 1_000_000
_ARGUMENTS = {"rename": "", "convert": "up='euros * 100', down='cents / 100'"}
_TABLE = """
DROP SCHEMA public CASCADE; CREATE SCHEMA public;
CREATE TABLE account (id int PRIMARY KEY, euros int NOT NULL, visits int);
INSERT INTO account SELECT n, n, 0 FROM generate_series(1, {}) n;
CREATE INDEX ix_euros ON account (euros); ANALYZE account"""
_REVISION = """
from peerupgrade.integrations.alembic import replace_column
revision, down_revision, release, phase = "cents", None, "cents", "expand"
def upgrade(): replace_column("account", "euros", "cents", {})
"""
_ENV = """
import sys, sqlalchemy
from alembic import context
with sqlalchemy.create_engine(sys.argv[1]).connect() as connection:
    context.configure(connection=connection)
    with context.begin_transaction(): context.run_migrations()
"""
_DEPLOY = """
import os, sys, alembic.command, alembic.config, peerupgrade
from peerupgrade.integrations.alembic import Schema
assert peerupgrade.__file__.startswith(os.getcwd())
config = alembic.config.Config()
config.set_main_option("script_location", sys.argv[2])
alembic.command.upgrade(config, "head")
node = peerupgrade.Node(peerupgrade.Settings(standalone=True, changes=["cents"]))
Schema(node, *sys.argv[1:])
node.start_in_thread()
node.stop_thread()
"""


async def run(run: Run) -> Figures:
    return await asyncio.to_thread(_measure, run.figures, max(1, round(_ROWS * run.scale)))


def _measure(figures: dict[str, float], rows: int) -> Figures:
    from tests.support.postgres import IS_INSTALLED, postgres
    from tests.support.releases import last_wheel, unpack

    figures["rows"] = rows
    if not IS_INSTALLED:
        note("PostgreSQL is not installed, so nothing is measured.")
        return figures
    with tempfile.TemporaryDirectory() as name, postgres() as url:
        top = Path(name)
        (top / "versions").mkdir()
        (top / "env.py").write_text(_ENV)
        packages = {
            "_last_release": unpack(last_wheel(), top / "last"),
            "": Path(__file__).parents[1],
        }
        for kind, arguments in _ARGUMENTS.items():
            (top / "versions/cents.py").write_text(_REVISION.format(arguments))
            for which, package in packages.items():
                took_s, stall_s = _deploy(url, top, package, rows)
                figures |= {f"{kind}{which}_s": took_s, f"{kind}{which}_stall_s": stall_s}
            figures[f"{kind}_of_last_release"] = (
                figures[f"{kind}_s"] / figures[f"{kind}_last_release_s"]
            )
    return figures


def _deploy(url: str, migrations: Path, package: Path, rows: int) -> tuple[float, float]:
    """Return the time from the expansion to the drop, and that of the slowest write meanwhile."""
    import sqlalchemy as sa

    engine = sa.create_engine(url, poolclass=sa.NullPool, isolation_level="AUTOCOMMIT")
    with engine.connect() as connection:
        connection.exec_driver_sql(_TABLE.format(rows))
        began_s, stall_s = time.monotonic(), 0.0
        write = f"UPDATE account SET visits = 1 WHERE id = (SELECT (random() * {rows})::int)"
        with subprocess.Popen(
            [sys.executable, "-c", _DEPLOY, url, migrations], cwd=package
        ) as deploy:
            while deploy.poll() is None:
                sent_s = time.monotonic()
                connection.exec_driver_sql(write)
                stall_s = max(stall_s, time.monotonic() - sent_s)
                time.sleep(0.01)
        if "euros" in connection.exec_driver_sql("TABLE account LIMIT 1").one()._fields:
            raise RuntimeError("the old column was not dropped: see the message above")
        return time.monotonic() - began_s, stall_s
