"""This release finishes each change of a database that a kept release has begun.

`tests/releases/fill_databases.py` describes the states. `test_losses.py` opens those of
`replace_column`.
"""

import asyncio
import os
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import pytest_asyncio
import sqlalchemy as sa
from packaging.version import Version

import peerupgrade
from tests.releases import fill
from tests.releases.fill_databases import BATCH, ROWS, execute, fill_cents, with_schema
from tests.releases.fill_states import Cluster
from tests.releases.samples import DIALECTS, KEPT, LOST, left_by, load_database, restored, sample_of
from tests.support.waiting import eventually, until_in_thread

pytestmark = pytest.mark.asyncio

FILLED = [(number, "owner", number * 100) for number in range(1, ROWS + 1)]
CHANGED = [(1, "owner", 150), *FILLED[1:]]
without_store = pytest.mark.parametrize("store", [LOST], ids=["new cluster"])


def left(name, *in_ci, dialects=DIALECTS):
    """Run a test with the state `name` of each release, which the fixture `shop` opens."""
    return lambda test: pytest.mark.parametrize(
        ("name", "dialect"), [(name, one) for one in dialects]
    )(left_by("databases", f"{name} in sqlite", *in_ci)(test))


class Shop(Cluster):
    """The cluster and the database of a sample."""

    def __init__(self, store, directory, database):
        super().__init__(store, directory)
        self.database, self.batches = database, []

    async def deploy(self):
        """Start 2.0. `batches` gets the key after which each batch of its backfill begins."""

        def backfill(connection, after, limit):
            self.batches.append(after)
            return fill_cents(connection, after, limit)

        with_schema(self, self.database, backfill)
        await self.start()
        self.client = peerupgrade.Client(self.url, fill.TOKEN)

    def accounts(self):
        return execute(self.database, "SELECT * FROM account ORDER BY id")

    async def contracted(self):
        """Wait until the old column is gone, and return the rows."""
        await until_in_thread(lambda: len(self.accounts()[0]) == len(FILLED[0]), 60)
        return self.accounts()

    async def why_says(self, words):
        """Wait until `why` has a blocker or a warning with these words, and return its text."""

        async def found():
            why = await self.client.why()
            texts = [f"{one.evidence} {one.remedy}" for one in (*why.blockers, *why.warnings)]
            return next((text for text in texts if words in text), None)

        return await eventually(found, 60)

    async def answer(self, value):
        """Wait for the question whether the backfill has run, and answer it as `why` says."""
        statement = (await self.why_says("it is unknown whether")).split("`")[1]
        assert self.batches == []
        execute(self.database, statement.replace("'done'", f"'{value}'"))


@pytest.fixture
def store():
    return KEPT


@pytest_asyncio.fixture
async def shop(release, name, dialect, store, project, tmp_path):
    sample = sample_of(release, "databases", f"{name} in {dialect}")
    load_database(sample, project.url)
    async with AsyncExitStack() as stack:
        url = await stack.enter_async_context(restored(sample, tmp_path, store))
        if store == LOST:
            (tmp_path / "state/a/state").unlink()
        opened = Shop(url, tmp_path / "state", project.url)
        stack.push_async_callback(opened.stop)
        yield opened


@left("open_expansion", "0.2.0.dev1", "0.2.0")
async def test_an_open_expansion_is_filled_and_contracted(shop):
    await shop.deploy()
    assert await shop.contracted() == FILLED
    assert shop.batches == [None, BATCH, ROWS]


@left("open_expansion", "0.2.0.dev2")
async def test_a_release_that_lacks_the_newest_revision_knows_what_is_applied(shop):
    (shop.directory / "alembic/versions/no_euros.py").unlink()
    await shop.deploy()
    await shop.nodes["a"].wait_migrated("2.0", 6)
    assert shop.accounts() == [(key, owner, key, cents) for key, owner, cents in FILLED]


@left("open_expansion", "0.2.0", "0.3.0", dialects=["postgresql"])
async def test_a_contraction_waits_only_for_an_index_that_is_known_to_be_newer(shop, release):
    execute(shop.database, "CREATE INDEX ix_late ON account (euros, owner)")
    await shop.deploy()
    if Version(release) >= Version("0.3.0"):  # earlier ones have not noted the indexes
        await shop.why_says("ix_late, which was created after the revision")
        execute(shop.database, "DROP INDEX ix_late")
    assert await shop.contracted() == FILLED


@left("half_backfill", "0.2.0.dev0", "0.2.0.dev3")
async def test_a_backfill_goes_on_after_its_last_batch(shop):
    await shop.deploy()
    assert await shop.contracted() == FILLED
    assert shop.batches == [BATCH, ROWS]


@left("due_contraction", "0.2.0.dev2")
async def test_a_contraction_runs_and_the_backfill_is_not_repeated(shop):
    await shop.deploy()
    assert len(shop.accounts()[0]) > len(CHANGED[0])
    await shop.client.resume_data(by="bob")
    assert await shop.contracted() == CHANGED
    assert shop.batches == []


@left("due_contraction", "0.2.0.dev0", "0.2.0.dev2")
@without_store
async def test_a_backfill_that_only_the_store_knew_of_overwrites_nothing(shop, release):
    execute(shop.database, "DELETE FROM peerupgrade_fence")  # as the log advises after a wipe
    await shop.deploy()
    if release in ("0.2.0.dev0", "0.2.0.dev1", "0.2.0.dev2"):
        await shop.answer("done")
    assert await shop.contracted() == CHANGED
    assert shop.batches == []


@left("half_backfill", "0.2.0.dev3")
@without_store
async def test_a_backfill_goes_on_unasked_only_if_its_record_has_no_gap(shop, release):
    shop.name = "successor"  # so the fence keeps the epochs of the earlier masters
    await shop.deploy()
    if release.startswith("0.2.0.dev"):
        await shop.answer("run")
    assert await shop.contracted() == FILLED


DJANGO_NODE = """
import asyncio, pathlib, sys
from tests.releases.fill_databases import set_up_django
from tests.releases.fill_states import Cluster

async def main(store, directory, is_paused):
    from peerupgrade.integrations.django import migrate_after_deploy

    cluster = Cluster(store, directory)
    node = cluster.add("a", "2.0", bootstrap_expect=1)
    migrate_after_deploy(node)
    await cluster.start()
    if is_paused:
        await cluster.operate("data", "resume")
    await node.wait_migrated("2.0", 6)
    await cluster.stop()

set_up_django(pathlib.Path(sys.argv[2]), sys.argv[4])
asyncio.run(main(*sys.argv[1:4]))
"""


async def finish_with_django(shop, *, is_paused):
    """Run a node in a process of its own, because Django can be configured only once."""
    assert execute(shop.database, "SELECT fax FROM club_player ORDER BY id") == [("555",), ("556",)]
    arguments = (shop.store, shop.directory, "yes" if is_paused else "", shop.database)
    node = await asyncio.create_subprocess_exec(
        sys.executable,
        "-c",
        DJANGO_NODE,
        *arguments,
        env=os.environ | {"PYTHONPATH": str(Path.cwd())},
    )
    assert await node.wait() == 0
    players = execute(shop.database, "SELECT id, name, points FROM club_player ORDER BY id")
    assert players == [(1, "ann", 7), (2, "bob", 0)]
    columns = sa.inspect(sa.create_engine(shop.database, poolclass=sa.NullPool)).get_columns
    nullable = {column["name"]: column["nullable"] for column in columns("club_player")}
    assert nullable == {"id": False, "name": False, "points": False}
    applied = execute(shop.database, "SELECT app, name FROM django_migrations ORDER BY name")
    assert applied == [("club", "0001_initial"), ("club", "0002_no_fax")]


@left("postponed_migration", "0.2.0")
async def test_a_postponed_migration_runs_after_the_raise(shop):
    await finish_with_django(shop, is_paused=False)


@left("due_migration", "0.2.0.dev3")
async def test_a_due_migration_runs(shop):
    await finish_with_django(shop, is_paused=True)
