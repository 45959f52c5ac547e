"""A server gets its expansion before it answers, and a mere command applies nothing."""

import asyncio
import sys

import pytest

from peerupgrade import Node, Settings
from peerupgrade.core.messages.requests import SetHold
from peerupgrade.errors import UnavailableError
from peerupgrade.integrations.asgi import NodeMiddleware
from peerupgrade.integrations.sql.columns import filling
from peerupgrade.testing.memory import MemoryConnection
from tests.integrations.sql.test_authority import CENTS, Shop, both
from tests.support.waiting import WAIT_S, wait_until

BEFORE, EXPANDED = {"euros", "fax"}, {"euros", "cents", "fax"}
ADD = "ALTER TABLE account ADD cents integer"
ENV_WITH_NODE = """
import asyncio
from peerupgrade import Node, Settings
from peerupgrade.integrations.alembic import Schema
from peerupgrade.testing import Cluster

async def start():
    settings = Settings(ephemeral=True, changes=["cents"], quarantine_s=0)
    node = Node(settings, connect=Cluster().connect)
    Schema(node, "{url}", "{directory}")
    async with node:
        pass

with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
    runner.run(start())
"""


@pytest.fixture
def shop(cluster, project):
    project.begin()
    return Shop(cluster, project)


async def waiting(start, caplog, reason):
    """Return the task of a start, once its log gives a reason for waiting."""
    task = asyncio.ensure_future(start)
    async with asyncio.timeout(WAIT_S):
        while not task.done() and reason not in caplog.text:
            await asyncio.sleep(0.1)
    assert not task.done(), task.result()
    return task


@both
@pytest.mark.parametrize("is_first_cluster", [False, True])
async def test_servers_apply_the_revisions_that_they_need(shop, is_first_cluster):
    if not is_first_cluster:
        await shop.start("old")
    shop.project.add("tags", "CREATE TABLE tag (name text)")
    shop.project.add("cents", CENTS, expand="cents")
    shop.project.add("phone", "replace_column('account', 'fax', 'phone')", expand="phone")
    await asyncio.gather(*(shop.start(name, "cents", "phone") for name in "abc"))
    assert shop.project.sql("SELECT euros, cents, phone FROM account") == [(7, 700, None)]
    assert shop.project.sql("SELECT * FROM tag") == []
    shop.project.upgrade()


@pytest.mark.parametrize(
    ("has_old", "before_serving", "is_needed"),
    [(False, False, True), (True, True, True), (True, False, False)],
)
async def test_an_expansion_by_hand_waits_only_behind_a_closed_gate(
    shop, has_old, before_serving, is_needed
):
    if has_old:
        await shop.start("old")
    shop.project.add("add", ADD, expand="cents")
    shop.backfill = {"before_serving": before_serving}
    await shop.start("new", "cents")
    assert shop.project.sql("SELECT * FROM account") == [(1, 7, None, 700)[: 3 + is_needed]]


async def test_the_expansion_needs_no_store(shop, monkeypatch):
    shop.project.add("cents", CENTS, expand="cents")
    monkeypatch.setattr(MemoryConnection, "down", True)
    await shop.start("new", "cents")
    assert shop.project.columns() == EXPANDED


@pytest.mark.parametrize("change", [CENTS, ADD])
async def test_a_server_waits_for_a_revision_that_fails(shop, change, caplog):
    shop.project.add("cents", "SELECT * FROM tag", change, expand="cents")
    start = await waiting(shop.start("new", "cents"), caplog, "no such table: tag")
    await asyncio.sleep(120)
    assert not start.done()
    assert caplog.text.count("no such table: tag") == 1
    shop.project.sql("CREATE TABLE tag (name text)")
    await start
    assert shop.project.columns() == EXPANDED


async def test_a_server_waits_for_a_column_that_cannot_be_filled(shop, caplog, monkeypatch):
    shop.project.add("cents", CENTS, expand="cents")
    with monkeypatch.context() as patched:
        patched.setattr(filling, "fill", lambda *_: 1 / 0)
        start = await waiting(shop.start("new", "cents"), caplog, "division by zero")
        await asyncio.sleep(5)
        assert not start.done()
    await start
    assert shop.project.sql("SELECT cents FROM account") == [(700,)]


@pytest.mark.parametrize("dialect", ["postgresql"])
async def test_a_server_without_privileges_waits_for_the_command(shop, caplog):
    shop.project.add("cents", CENTS, expand="cents")
    owner = shop.project.given["connect"]
    as_owner = shop.project.connect_as("server")
    as_owner("GRANT SELECT ON ALL TABLES IN SCHEMA public TO server")
    as_owner("ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO server")
    start = await waiting(shop.start("new", "cents"), caplog, "GRANT CREATE")
    shop.project.given["connect"] = owner
    shop.project.upgrade()
    await start
    assert shop.project.sql("SELECT cents FROM account") == [(700,)]


@pytest.mark.parametrize("dialect", ["postgresql"])
async def test_a_server_says_that_it_waits_for_a_lock(shop, caplog):
    shop.project.add("cents", CENTS, expand="cents")
    with shop.project.engine.begin() as report:
        report.exec_driver_sql("SELECT * FROM account")
        start = asyncio.ensure_future(shop.start("new", "cents"))
        await asyncio.to_thread(wait_until, lambda: "other transactions that use" in caplog.text)
        assert not start.done()
    await start
    assert shop.project.columns() == EXPANDED


@pytest.mark.parametrize("change", [CENTS, ADD])
async def test_a_database_that_is_down_at_the_start_is_expanded_later(shop, change, caplog):
    shop.project.add("cents", change, expand="cents")
    (file := shop.project.directory / "db").rename(aside := file.with_name("aside"))
    file.mkdir()
    start = shop.start("new", "cents")
    if change == CENTS:
        start = await waiting(start, caplog, "cannot be read")
    else:
        await start
    file.rmdir()
    aside.rename(file)
    await (start if change == CENTS else asyncio.sleep(10))
    assert shop.project.columns() == EXPANDED


async def test_a_stop_ends_the_wait(shop, caplog):
    shop.project.add("cents", "SELECT * FROM tag", ADD, expand="cents")
    node = Node(Settings(ephemeral=True, changes=["cents"]), connect=shop.cluster.connect)
    shop.release(node)
    await node.start()
    start = await waiting(node.wait_operating(), caplog, "no such table")
    await node.stop()
    with pytest.raises(UnavailableError, match="stopped"):
        await start


async def test_a_server_without_lifespan_events_answers_503_while_it_waits(shop):
    async def app(_scope, _receive, send):
        await send({"type": "http.response.start", "status": 200})

    async def status():
        sent = asyncio.Queue()
        await middleware({"type": "http", "method": "GET", "path": "/"}, None, sent.put)
        return sent.get_nowait()["status"]

    shop.project.add("cents", "SELECT * FROM tag", ADD, expand="cents")
    settings = Settings(ephemeral=True, changes=["cents"], quarantine_s=0)
    shop.release(node := Node(settings, connect=shop.cluster.connect))
    middleware = NodeMiddleware(app, node)
    try:
        assert await status() == 503
        shop.project.sql("CREATE TABLE tag (name text)")
        await asyncio.sleep(30)
        assert (await status(), shop.project.columns()) == (200, EXPANDED)
    finally:
        await node.stop()


async def test_a_running_server_does_not_undo_a_downgrade(shop):
    await shop.start("old")
    shop.project.add("cents", CENTS, expand="cents")
    node = await shop.start("new", "cents")
    await shop.cluster.advance(seconds=5)
    shop.project.alembic("downgrade", "first")
    await node.operations.submit(SetHold("test", "makes the node look at its database"))
    assert await shop.columns_after(10) == BEFORE


@pytest.mark.parametrize(
    ("line", "applies"),
    [
        ("bin/alembic stamp head", False),
        ("lib/alembic/__main__.py -c a.ini revision", False),
        ("bin/flask db current", False),
        ("lib/flask/__main__.py --app run --debug db -d m downgrade", False),
        ("bin/flask -A wsgi shell", False),
        ("bin/flask routes", False),
        ("bin/flask --help", False),
        ("bin/flask migrations current", False),
        ("manage.py db current", False),
        ("manage.py shell", False),
        ("bin/celery -A tasks inspect ping", False),
        ("bin/celery -A tasks worker -Q shell", True),
        ("bin/flask --app db run", True),
        ("bin/flask rq worker", True),
        ("bin/gunicorn wsgi", True),
        ("server.py --host db", True),
    ],
)
async def test_a_mere_command_applies_nothing(shop, line, applies, monkeypatch):
    monkeypatch.setattr(sys, "argv", line.split())
    shop.project.add("cents", CENTS, expand="cents")
    await shop.start("new", "cents")
    assert shop.project.columns() == (EXPANDED if applies else BEFORE)


async def test_a_command_that_is_alone_leaves_the_raise_to_a_server(shop, monkeypatch):
    await shop.start("old")
    await shop.stop("old")
    shop.project.add("cents", CENTS, expand="cents")
    with monkeypatch.context() as patched:
        patched.setattr(sys, "argv", ["flask", "shell"])
        await shop.start("shell", "cents", bake_s=0)
        assert await shop.columns_after(30) == BEFORE
    await (await shop.deploy("server", "cents", bake_s=0)).wait_migrated("cents")
    assert shop.project.columns() == {"cents", "fax"}


def test_a_node_that_env_py_starts_applies_nothing(project):
    project.begin()
    project.add("cents", CENTS, expand="cents")
    (project.directory / "env.py").write_text(ENV_WITH_NODE.format(**vars(project)))
    project.alembic("current")
    assert project.columns() == BEFORE


async def test_an_observer_applies_nothing(shop):
    await shop.start("old")
    shop.project.add("cents", CENTS, expand="cents")
    await shop.cluster.start(
        "job", release=shop.release, ephemeral=True, changes=["cents"], observer=True
    )
    assert await shop.columns_after(10) == BEFORE
