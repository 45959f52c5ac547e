"""Expand and contract, on a real PostgreSQL server and a cluster in memory."""

import io
import subprocess
import sys
from contextlib import nullcontext

import pytest
import sqlalchemy
from alembic import command
from alembic.autogenerate import compare_metadata
from alembic.config import Config
from alembic.runtime.environment import EnvironmentContext
from alembic.runtime.migration import MigrationContext
from alembic.script import ScriptDirectory
from alembic.util import CommandError
from sqlalchemy import create_engine, inspect, text
from sqlalchemy.exc import DataError, OperationalError
from starlette.testclient import TestClient

from peerupgrade.errors import ConfigError, RefusedError
from peerupgrade.integrations import alembic_commands
from peerupgrade.integrations.alembic import Schema
from peerupgrade.integrations.sql import fence, ledger
from tests.support.guide import programs
from tests.support.postgres import IS_INSTALLED, postgres
from tests.support.waiting import wait_until

pytestmark = pytest.mark.skipif(not IS_INSTALLED, reason="apt install postgresql")

FIRST = """
from alembic import op

revision, down_revision = "first", None


def upgrade():
    op.execute("CREATE TABLE notes (id int PRIMARY KEY, text text)")
    op.execute("INSERT INTO notes SELECT n, 'note ' || n FROM generate_series(1, 50) n")
"""
EXPAND = """
import sqlalchemy as sa
from alembic import op

revision, down_revision = "wider", "first"
release, phase = "2.0", "expand"


def upgrade():
    op.add_column("notes", sa.Column("words", sa.Integer))
    with op.get_context().autocommit_block():
        op.create_index("by_words", "notes", ["words"], postgresql_concurrently=True)
"""
CONTRACT = """
from alembic import op

revision, down_revision = "smaller", "wider"
release, phase = "2.0", "contract"


def upgrade():
    op.drop_column("notes", "text")
"""


@pytest.fixture(scope="module")
def server():
    with postgres() as url:
        yield url


@pytest.fixture
def engine(server):
    engine = create_engine(server, poolclass=sqlalchemy.NullPool)
    with engine.begin() as connection:
        connection.execute(text("DROP SCHEMA public CASCADE"))
        connection.execute(text("CREATE SCHEMA public"))
    return engine


@pytest.fixture
def migrations(tmp_path):
    (tmp_path / "versions").mkdir()
    for name, code in {"first": FIRST, "wider": EXPAND, "smaller": CONTRACT}.items():
        (tmp_path / "versions" / f"{name}.py").write_text(code)
    return tmp_path


def columns(engine):
    return [column["name"] for column in inspect(engine).get_columns("notes")]


def fill(connection, after, limit):
    batch = "SELECT id FROM notes WHERE id > :after ORDER BY id LIMIT :limit"
    update = f"UPDATE notes SET words = length(text) WHERE id IN ({batch}) RETURNING id"
    return max(
        connection.scalars(text(update), {"after": after or 0, "limit": limit}), default=None
    )


def apply(schema, engine, revision, epoch):
    own = fence.Fence("default", epoch)
    own.create(engine)
    with engine.connect() as connection:
        schema._history.apply(connection, revision, own)


async def test_the_schema_grows_before_the_raise_and_shrinks_after_it(
    cluster, engine, migrations, caplog
):
    caplog.set_level("INFO")  # Alembic then logs each revision
    seen = []

    def release_2(node):
        schema = Schema(node, engine.url, migrations)
        schema.backfill("2.0")(fill)

        @node.before("2.0")
        def look(step):
            seen.append((node.acting, columns(engine)))

        @node.on_acting
        def switched(version, previous):
            seen.append((version, columns(engine)))

    node = await cluster.start("n1", "1.0")
    schema = Schema(node, engine.url, migrations)
    apply(schema, engine, "first", epoch=0)  # like `alembic upgrade first`
    await cluster.start("n2", "1.0")
    await cluster.install("n1", "2.0", release_2)
    await cluster.install("n2", "2.0", release_2)
    await cluster.nodes["n1"].wait_migrated("2.0")
    assert columns(engine) == ["id", "words"]
    wide = ["id", "text", "words"]
    assert ("1.0", wide) in seen
    assert ("2.0", wide) in seen
    with engine.connect() as connection:
        assert connection.scalar(text("SELECT count(*) FROM notes WHERE words IS NULL")) == 0
        assert connection.scalar(text("SELECT epoch FROM peerupgrade_fence")) > 0


ENV = """
from alembic import context
from sqlalchemy import NullPool, create_engine

from peerupgrade.integrations import alembic_commands

alembic_commands.setup()  # for releases of Alembic without plugins
url = context.config.get_main_option("url")
with create_engine(url, poolclass=NullPool).connect() as connection:
    context.configure(connection=connection)
    with context.begin_transaction():
        context.run_migrations()
"""


def configuration(engine, directory):
    (directory / "env.py").write_text(ENV)
    config = Config()
    config.set_main_option("script_location", str(directory))
    config.set_main_option("url", str(engine.url))
    return config


def upgrade_head(engine, directory):
    """Do what containers do when they start."""
    command.upgrade(configuration(engine, directory), "head")


async def test_containers_upgrade_the_schema_when_they_start(cluster, engine, migrations, tmp_path):
    def release(node):
        Schema(node, engine.url, migrations)

    old = tmp_path / "1.0"
    (old / "versions").mkdir(parents=True)
    (old / "versions" / "first.py").write_text(FIRST)
    upgrade_head(engine, old)
    await cluster.start("n1", "1.0")
    await cluster.start("n2", "1.0")
    upgrade_head(engine, migrations)
    wide = ["id", "text", "words"]
    assert columns(engine) == wide
    await cluster.install("n1", "2.0", release)
    upgrade_head(engine, old)  # a node returns to 1.0, or restarts
    upgrade_head(engine, migrations)
    assert columns(engine) == wide
    await cluster.install("n2", "2.0", release)
    await cluster.nodes["n1"].wait_migrated("2.0", timeout_s=60)
    assert columns(engine) == ["id", "words"]
    upgrade_head(engine, migrations)
    assert columns(engine) == ["id", "words"]
    with pytest.raises(CommandError, match="Can't locate revision"):
        upgrade_head(engine, old)  # it needs the column that is gone


def test_a_downgrade_reverts_only_what_has_run(engine, migrations):
    down = {
        "wider": "op.drop_column('notes', 'words')",
        "smaller": "op.add_column('notes', sa.Column('text', sa.Text))",
    }
    late = {name: migrations / "versions" / f"{name}.py" for name in down}
    codes = {name: path.read_text() for name, path in late.items()}
    for path in late.values():
        path.unlink()
    upgrade_head(engine, migrations)
    for name, path in late.items():
        path.write_text(
            f"import sqlalchemy as sa{codes[name]}\n\ndef downgrade():\n    {down[name]}\n"
        )
    for _ in range(2):
        upgrade_head(engine, migrations)
        assert columns(engine) == ["id", "text", "words"]
        command.downgrade(configuration(engine, migrations), "first")
        assert columns(engine) == ["id", "text"]


async def test_a_node_starts_with_revisions_of_a_later_release(
    cluster, engine, migrations, tmp_path
):
    old = tmp_path / "1.0"
    (old / "versions").mkdir(parents=True)
    (old / "versions" / "first.py").write_text(FIRST)
    upgrade_head(engine, old)
    upgrade_head(engine, migrations)
    node = await cluster.start("n1", "1.0", lambda node: Schema(node, engine.url, old))
    await cluster.advance(seconds=5)
    assert not (await node.operations.report()).blockers


async def test_a_contraction_that_was_run_by_hand_is_reported(cluster, engine, migrations):
    async def early():
        await cluster.advance(seconds=5)
        found = (await cluster.nodes["n1"].operations.report()).blockers
        return [(one.subject, one.evidence) for one in found if one.code == "contracted_early"]

    upgrade_head(engine, migrations)  # everything, as in a new database
    await cluster.start("n1", "1.0")
    await cluster.start("n2", "2.0", lambda node: Schema(node, engine.url, migrations))
    ((node, evidence),) = await early()
    assert node == "n2"
    assert evidence.startswith("the contraction smaller was applied before its time")
    await cluster.install("n1", "2.0")
    await cluster.nodes["n1"].wait_migrated("2.0", timeout_s=60)
    assert await early() == []


CONTAINER = """
import sys
from alembic import command
from alembic.config import Config

config = Config()
config.set_main_option("script_location", sys.argv[1])
config.set_main_option("url", sys.argv[2])
command.upgrade(config, "head")
"""
# Lets a revision go on only when the two other containers wait.
OTHERS_WAIT = """
    others = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'SELECT pg_sleep(0.2)'"
    while op.get_bind().scalar(sa.text(others)) < 2:
        op.execute("SELECT pg_stat_clear_snapshot(), pg_sleep(0.05)")"""


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("", ""),
        ("=connection", "=connection, transaction_per_migration=True"),
        ("=NullPool", "=NullPool, isolation_level='REPEATABLE READ'"),
    ],
    ids=["one transaction", "transaction_per_migration", "repeatable read"],
)
@pytest.mark.parametrize("is_new", [False, True], ids=["old database", "new database"])
def test_containers_that_start_at_the_same_time(engine, migrations, tmp_path, old, new, is_new):
    """The expansion commits, and builds an index that waits for all older snapshots."""
    if not is_new:
        command.upgrade(configuration(engine, migrations), "first")
    slow = EXPAND.replace("def upgrade():", f"def upgrade():{OTHERS_WAIT}")
    (migrations / "versions" / "wider.py").write_text(slow)
    (migrations / "env.py").write_text(ENV.replace(old, new))
    run = [sys.executable, "-c", CONTAINER, migrations, str(engine.url)]
    containers = [subprocess.Popen(run) for _ in range(3)]
    try:
        assert [one.wait(120) for one in containers] == [0, 0, 0]
    finally:
        for one in containers:
            one.kill()
            one.wait()
    assert columns(engine) == (["id", "words"] if is_new else ["id", "text", "words"])


GIVEN_CONNECTION = """
from alembic import context

context.configure(**context.config.attributes)
with context.begin_transaction():
    context.run_migrations()
"""


def with_connection(connection, directory, **options):
    alembic_commands.setup()
    config = configuration(connection.engine, directory)
    (directory / "env.py").write_text(GIVEN_CONNECTION)
    config.attributes.update(connection=connection, **options)
    return config


def locks(engine):
    with engine.connect() as connection:
        return connection.scalar(text("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'"))


@pytest.mark.parametrize("per_migration", [False, True])
@pytest.mark.parametrize("statement", ["SELECT 1", "SELECT 1 / 0"])
def test_a_pooled_connection_keeps_no_lock(engine, migrations, per_migration, statement):
    (migrations / "versions" / "smaller.py").write_text(f"{CONTRACT}    op.execute({statement!r})")
    pooled = create_engine(engine.url, pool_size=1, max_overflow=0)
    with pooled.connect() as connection:
        config = with_connection(connection, migrations, transaction_per_migration=per_migration)
        with pytest.raises(DataError) if "0" in statement else nullcontext():
            command.upgrade(config, "head")
        assert not connection.in_transaction()
        wait_until(lambda: locks(engine) == 0)
    pooled.dispose()


def test_commands_in_a_transaction_of_the_caller_keep_the_lock_until_it_ends(engine, migrations):
    (migrations / "versions" / "wider.py").write_text(EXPAND.partition("    with op")[0])
    with engine.begin() as connection:
        for revision in ("first", "head"):
            command.upgrade(with_connection(connection, migrations), revision)
            assert locks(engine) == 1
    assert locks(engine) == 0


def test_a_project_without_labels_gets_no_lock_and_no_table(engine, migrations):
    (migrations / "versions" / "smaller.py").unlink()
    (migrations / "versions" / "wider.py").write_text(EXPAND.replace('"expand"', '"beta"'))
    statements = []
    sqlalchemy.event.listen(engine, "before_cursor_execute", lambda *at: statements.append(at[2]))
    with engine.connect() as connection:
        command.upgrade(with_connection(connection, migrations), "head")
    assert columns(engine) == ["id", "text", "words"]
    assert [one for one in statements if "peerupgrade" in one] == []


def test_a_script_of_sql_leaves_contractions_to_the_cluster(engine, migrations):
    config = configuration(engine, migrations)
    command.upgrade(config, "first")
    wider = EXPAND.partition("    with op")[0] + "def downgrade(): op.drop_column('notes', 'words')"
    (migrations / "versions" / "wider.py").write_text(wider)
    (migrations / "versions" / "smaller.py").write_text(CONTRACT + "def downgrade(): pass")
    (migrations / "env.py").write_text(ENV.replace("connection=connection", "url=url"))

    def run_script(change, revisions):
        config.output_buffer = io.StringIO()
        change(config, revisions, sql=True)
        with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
            connection.exec_driver_sql(config.output_buffer.getvalue())
            return ledger.phases(connection), columns(engine)

    wide = ["id", "text", "words"]
    assert run_script(command.upgrade, "first:wider") == ({"wider": "expand"}, wide)
    assert run_script(command.downgrade, "wider:first") == ({}, ["id", "text"])
    assert run_script(command.upgrade, "first:head") == (
        {"wider": "expand", "smaller": "due"},
        wide,
    )
    with pytest.raises(CommandError, match="--sql cannot revert the contraction smaller"):
        run_script(command.downgrade, "smaller:first")


def test_a_command_of_another_tool_leaves_contractions_to_the_cluster(engine, migrations):
    config = configuration(engine, migrations)
    command.upgrade(config, "first")
    scripts = ScriptDirectory.from_config(config)
    with EnvironmentContext(config, scripts, fn=lambda now, _: scripts._upgrade_revs("head", now)):
        scripts.run_env()
    assert columns(engine) == ["id", "text", "words"]
    assert "_upgrade_revs" not in vars(scripts)


def test_half_a_label_does_not_let_a_contraction_run_at_once(engine, migrations):
    (migrations / "versions" / "smaller.py").write_text(CONTRACT.replace("contract", "contrac"))
    with pytest.raises(ConfigError, match="phase 'contrac'"):
        upgrade_head(engine, migrations)


def test_a_revision_beside_ours_may_have_a_table_named_release(engine, migrations):
    own = "import sqlalchemy as sa\nrelease, phase = sa.table('release'), sa.column('phase')"
    (migrations / "versions" / "first.py").write_text(own + FIRST)
    upgrade_head(engine, migrations)
    assert columns(engine) == ["id", "words"]


def test_a_new_database_gets_all_revisions_at_once(engine, migrations):
    late = EXPAND.replace('"wider", "first"', '"widest", "wider"').replace("2.0", "3.0")
    late = late.replace("words", "letters").replace("by_", "by_all_")
    (migrations / "versions" / "widest.py").write_text(late)
    upgrade_head(engine, migrations)  # there are two heads
    assert columns(engine) == ["id", "words", "letters"]


def test_the_program_of_the_guide(engine, program, tmp_path, monkeypatch):
    (tmp_path / "migrations" / "versions").mkdir(parents=True)
    for name in ("add_cents", "drop_balance"):
        (tmp_path / "migrations" / "versions" / f"{name}.py").write_text(programs()[name])
    with engine.begin() as connection:
        connection.execute(text("CREATE TABLE accounts (id int PRIMARY KEY, balance text)"))
        connection.execute(
            text("INSERT INTO accounts SELECT n, n || '.50' FROM generate_series(1, 99) n")
        )
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DATABASE_URL", str(engine.url))
    app = program("accounts_app")
    with TestClient(app.app) as client:
        assert client.get("/accounts/7").json() == 7.5
        client.portal.call(app.node.installed_changed, "2.0")
        client.portal.call(app.node.wait_migrated, "2.0")
        assert client.get("/accounts/7").json() == 7.5
    app.engine.dispose()
    assert [one["name"] for one in inspect(engine).get_columns("accounts")] == ["id", "cents"]


LATER = """
from alembic import op
revision, down_revision = "later", "drop_balance"
def upgrade():
    op.execute("UPDATE accounts SET cents = 0 WHERE cents IS NULL")
"""


def test_the_backfill_of_the_guide_cannot_be_skipped(engine, tmp_path):
    (versions := tmp_path / "versions").mkdir()
    for name in ("add_cents", "drop_balance"):
        (versions / f"{name}.py").write_text(programs()[name])
    (versions / "later.py").write_text(LATER)
    with engine.begin() as connection:
        connection.execute(text("CREATE TABLE accounts AS SELECT 1 AS id, '7.50' AS balance"))
    with pytest.raises(CommandError, match="deploy the release that added drop_balance"):
        upgrade_head(engine, tmp_path)
    with engine.connect() as connection:
        assert connection.scalar(text("SELECT balance FROM accounts")) == "7.50"


@pytest.mark.parametrize("head", ["head", "notes@head"])
def test_a_database_that_was_made_from_the_models(engine, migrations, head):
    labelled = FIRST.replace("revision, down", 'branch_labels = "notes"\nrevision, down')
    (migrations / "versions" / "first.py").write_text(labelled)
    late = EXPAND.replace('"wider", "first"', '"widest", "wider"').replace("2.0", "3.0")
    (migrations / "versions" / "widest.py").write_text(late)  # so there are two heads
    with engine.begin() as connection:
        connection.execute(text("CREATE TABLE notes (id int PRIMARY KEY, words int)"))
    command.stamp(configuration(engine, migrations), head)
    command.upgrade(configuration(engine, migrations), head)
    assert columns(engine) == ["id", "words"]


def test_a_generated_revision_drops_only_tables_of_the_application(engine, migrations):
    upgrade_head(engine, migrations)
    with engine.connect() as connection:
        ledger.FENCE.create(connection)
        connection.execute(text("CREATE TABLE peerupgrade_notes (id int)"))
        context = MigrationContext.configure(connection)
        changes = compare_metadata(context, sqlalchemy.MetaData())
    assert {table.name for kind, table in changes if kind == "remove_table"} == {
        "notes",
        "peerupgrade_notes",
    }


async def test_a_program_with_two_databases(cluster, tmp_path):
    """With revisions as in Alembic's template `multidb`."""
    (tmp_path / "versions").mkdir()
    (tmp_path / "versions" / "wider.py").write_text("""
from alembic import op

revision, down_revision = "wider", None
release, phase = "2.0", "expand"


def upgrade(engine_name):
    op.execute(f"CREATE TABLE notes (id int, {engine_name} int)")
""")
    engines = {
        name: create_engine(f"sqlite:///{tmp_path}/{name}", poolclass=sqlalchemy.NullPool)
        for name in ("users", "orders")
    }

    def release_2(node):
        for name, engine in engines.items():
            Schema(node, engine.url, tmp_path, name=name)

    await cluster.start("n1", "1.0")
    await cluster.install("n1", "2.0", release_2)
    await cluster.nodes["n1"].wait_migrated("2.0")
    assert [columns(engine) for engine in engines.values()] == [["id", "users"], ["id", "orders"]]


async def test_a_replaced_master_changes_nothing(cluster, engine, migrations):
    node = await cluster.start("n1", "1.0")
    schema = Schema(node, engine.url, migrations)
    apply(schema, engine, "first", epoch=7)
    with pytest.raises(RefusedError, match="epoch 6 of cluster 'default'"):
        apply(schema, engine, "wider", epoch=6)
    schema.backfill("2.0")(fill)
    with pytest.raises(RefusedError, match="a newer master"):
        schema._database.backfills[0]._batch(engine, fence.Fence("default", 6), None, 10)
    assert columns(engine) == ["id", "text"]


async def test_a_change_does_not_wait_long_for_a_lock(cluster, engine, migrations, monkeypatch):
    monkeypatch.setitem(fence._LIMITS, "postgresql", ("SET LOCAL lock_timeout = '50ms'",))
    schema = Schema(await cluster.start("n1", "1.0"), engine.url, migrations)
    apply(schema, engine, "first", epoch=1)
    with engine.connect() as busy:
        busy.execute(text("SELECT * FROM notes"))
        with pytest.raises(OperationalError, match="lock timeout"):
            apply(schema, engine, "wider", epoch=1)
    apply(schema, engine, "wider", epoch=1)


async def test_a_backfill_sees_how_fast_the_application_is(cluster, engine, migrations):
    schema = Schema(await cluster.start("n1", "1.0"), engine.url, migrations)
    schema.observe(engine)
    with engine.connect() as connection:
        connection.execute(text("SELECT pg_sleep(0.01)"))
    assert schema.latency.take().recent_s >= 0.01


@pytest.mark.parametrize(
    ("name", "old", "new", "message"),
    [
        ("wider", '"expand"', '"expend"', "has release '2.0' and phase 'expend'"),
        ("wider", "release, phase", "release, _", "has release '2.0' and phase ''"),
    ],
)
async def test_wrong_labels_are_refused(cluster, engine, migrations, name, old, new, message):
    file = migrations / "versions" / f"{name}.py"
    file.write_text(file.read_text().replace(old, new))
    with pytest.raises(ConfigError, match=message):
        Schema(await cluster.start("n1", "1.0"), engine.url, migrations)


async def test_the_url_of_an_asynchronous_application_is_refused(cluster, migrations):
    url = "postgresql+psycopg_async://localhost"
    with pytest.raises(ConfigError, match=r"unlike postgresql\+psycopg_async: give"):
        Schema(await cluster.start("n1", "1.0"), url, migrations)


async def test_an_expansion_can_follow_a_contraction(cluster, engine, migrations):
    late = EXPAND.replace('"wider", "first"', '"widest", "smaller"').replace("2.0", "3.0")
    (migrations / "versions" / "widest.py").write_text(late.replace("words", "letters"))
    seen = []

    def release_3(node):
        Schema(node, engine.url, migrations)
        node.before("3.0", name="look")(lambda _: seen.extend(columns(engine)))

    await cluster.start("n1", "1.0")
    await (await cluster.install("n1", "3.0", release_3)).wait_migrated("3.0")
    assert seen == ["id", "text", "words", "letters"]
    assert columns(engine) == ["id", "words", "letters"]


async def test_a_schema_that_is_made_in_the_startup_takes_effect(cluster, engine, migrations):
    await cluster.start("a", "1.0")
    node = await cluster.install("a", "2.0", lambda node: node.expect_startup())
    schema = Schema(node, engine.url.render_as_string(hide_password=False), migrations)
    apply(schema, engine, "first", 0)
    schema.backfill("2.0")(fill)
    await node.wait_operating()
    node.startup_done()
    await node.wait_migrated("2.0", timeout_s=600)
    assert columns(engine) == ["id", "words"]
