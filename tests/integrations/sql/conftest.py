"""An Alembic project with a table of accounts, on SQLite and on PostgreSQL."""

import asyncio
import shutil
from argparse import Namespace
from copy import copy

import pytest
import sqlalchemy as sa
from alembic import command
from alembic.config import Config
from sqlalchemy import orm

from peerupgrade import Node, Settings
from peerupgrade.integrations.alembic import Schema
from tests.support.postgres import IS_INSTALLED, postgres

ENV = """
from alembic import context

from peerupgrade.integrations import alembic_commands

alembic_commands.setup()  # for releases of Alembic without plugins
given = context.config.attributes
with given["connect"]() as connection:
    context.configure(connection=connection, target_metadata=given["models"], **given["options"])
    with context.begin_transaction():
        context.run_migrations()
"""
REVISION = """
from datetime import timedelta

import sqlalchemy as sa
from alembic import op

from peerupgrade.integrations.alembic import remove_column, replace_column

revision, down_revision = {name!r}, {parent!r}
{top}
def upgrade():
    {code}
def downgrade():
    pass
"""


class Project:
    def __init__(self, directory, url):
        self.directory, self.url, self.head = directory, url, None
        self.engine = sa.create_engine(url, poolclass=sa.NullPool)
        self.registry = orm.registry()
        self.given = {"connect": self.engine.connect, "models": sa.MetaData(), "options": {}}
        self._models = []
        (directory / "versions").mkdir()
        (directory / "env.py").write_text(ENV)
        (directory / "script.py.mako").touch()

    def add(self, name, *lines, top="", **label):
        """Append a revision, as in `add("a", "DROP ...", contract="cents")`."""
        code = "\n    ".join(f"op.execute({one!r})" if one[0].isupper() else one for one in lines)
        for phase, release in label.items():
            top += f"\nrelease, phase = {release!r}, {phase!r}"
        self.path(name).write_text(REVISION.format(name=name, parent=self.head, top=top, code=code))
        # Python misses an edit within the same second that keeps the size of the file.
        shutil.rmtree(self.directory / "versions/__pycache__", ignore_errors=True)
        self.head = name

    def append(self, line):
        """Edit the newest revision."""
        path = self.path(self.head)
        path.write_text(f"{path.read_text()}\n{line}\n")

    def connect_as(self, role):
        """Go on with a new role, and return a function that runs SQL as the superuser."""
        superuser = copy(self)
        self.sql(f"DROP ROLE IF EXISTS {role}; CREATE ROLE {role} LOGIN")
        self.sql(f"GRANT USAGE ON SCHEMA public TO {role}")
        self.url = self.url.replace("postgres@", f"{role}@")
        self.engine = sa.create_engine(self.url, poolclass=sa.NullPool)
        self.given["connect"] = self.engine.connect
        return superuser.sql

    def path(self, name):
        return self.directory / "versions" / f"{name}.py"

    def begin(self, euros="integer", *more, upgrade=True):
        table = f"CREATE TABLE account (id integer PRIMARY KEY, euros {euros}, fax text)"
        self.add("first", table, "INSERT INTO account (id, euros) VALUES (1, 7)", *more)
        if upgrade:
            self.upgrade()

    def alembic(self, name, *arguments, x=()):
        config = Config(attributes=self.given, cmd_opts=Namespace(x=list(x)))
        config.set_main_option("script_location", str(self.directory))
        getattr(command, name)(config, *arguments)

    def upgrade(self):
        self.alembic("upgrade", "head")

    def change(self, *lines, top=""):
        self.add("cents", *lines, expand="cents", top=top)
        self.upgrade()

    def finish(self):
        """Start a standalone node, which runs the due contractions."""

        async def start():
            node = Node(Settings(standalone=True, changes=["cents"]))
            Schema(node, self.url, self.directory)
            async with node:
                pass

        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            runner.run(start())

    def sql(self, statement):
        with self.engine.begin() as connection:
            result = connection.exec_driver_sql(statement)
            return list(map(tuple, result)) if result.returns_rows else None

    def columns(self):
        return {one["name"] for one in sa.inspect(self.engine).get_columns("account")} - {"id"}

    def map(self, *names):
        columns = [sa.Column(name, sa.Integer, primary_key=name == "id") for name in ("id", *names)]
        self._models.append(type("Account", (), {"__module__": "models"}))
        self.registry.map_imperatively(
            self._models[-1], sa.Table("account", sa.MetaData(), *columns)
        )


@pytest.fixture(scope="module")
def server():
    if not IS_INSTALLED:
        pytest.skip("apt install postgresql")
    with postgres() as url:
        yield url


@pytest.fixture
def dialect():
    return "sqlite"


@pytest.fixture
def project(dialect, request, tmp_path):
    if dialect == "sqlite":
        project = Project(tmp_path, f"sqlite:///{tmp_path}/db")
    else:
        project = Project(tmp_path, request.getfixturevalue("server"))
        project.sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    yield project
    project.registry.dispose()
