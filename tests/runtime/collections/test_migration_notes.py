"""Programs with different migrations share a cluster on a real server (R85 to R87)."""

from unittest import mock

import pytest
import pytest_asyncio

from peerupgrade.core.model.migration_notes import Migration
from peerupgrade.core.raising.migration_orders import MigrationOrder
from peerupgrade.core.reasons.migration_reasons import missed_warning
from peerupgrade.runtime.node import internals_of
from tests.runtime.collections.conftest import Cluster
from tests.support.backups import back_up
from tests.support.waiting import until

pytestmark = pytest.mark.asyncio


class Shop(Cluster):
    def __init__(self, server, directory):
        super().__init__(server, directory)
        self.runs = []

    async def deploy(self, name, version, *migrations, **settings):
        """Start a node whose migrations belong to 2.0. An integration registers "contract"."""

        async def run(context):
            self.runs.append(context.name)
            if context.name == "faulty":
                raise ValueError("no such table")

        def register(node):
            for one in migrations:
                if one == "contract":
                    internals_of(node).repeatable_migration("2.0", one, last=True)(run)
                else:
                    node.migration("2.0", name=one)(run)

        node = await self.start(name, version, register, on_stop="leave", **settings)

        async def is_noted():
            record = await self.record()
            noted = {note.migration.name for note in record.migration_notes}
            return str(record.acting) != "1.0" or set(migrations) <= {*noted, "contract"}

        await self.until(is_noted, 20)
        return node

    async def shows(self, code, subject):
        async def is_shown():
            return (code, subject) in await self.blockers()

        await self.until(is_shown, 20)


@pytest_asyncio.fixture
async def shop(server, tmp_path):
    shop = Shop(server, tmp_path)
    await shop.deploy("old", "1.0")
    yield shop
    await shop.aclose()


async def missed(node):
    found = await node.operations.missed_migrations(await node.operations.report())
    return [migration.name for migration in found]


async def run_late(node, name):
    migration = Migration(node.scheme.parse("2.0"), name)
    await node.operations.run_command(MigrationOrder(migration, is_done=False, by="ann"))


@pytest.mark.parametrize(("release", "count"), [("2.0", 2), ("2.1", 1)])
async def test_both_programs_run_their_migration_unless_it_may_be_renamed(shop, release, count):
    web = await shop.deploy("web", "2.0", "prices")
    await shop.deploy("worker", release, "orders")
    await shop.stop("old")
    await shop.data_is("2.0")
    assert len(shop.runs) == len(set(shop.runs)) == count
    assert await missed(web) == []


async def test_no_contraction_runs_while_a_program_with_a_migration_is_stopped(shop):
    await shop.deploy("worker", "2.0", "contract")
    await shop.deploy("web", "2.0", "prices", "contract")
    await shop.stop("web")
    await shop.stop("old")
    await shop.shows("migration", "2.0 prices")
    await shop.deploy("web", "2.0", "prices", "contract")
    await until(lambda: shop.runs)
    assert shop.runs[0] == "prices"
    await shop.data_is("2.0")
    assert shop.runs == ["prices", "contract"]


@pytest.mark.parametrize("replacement", [("1.0",), ("2.0", "renamed")])
async def test_a_container_that_takes_its_place_withdraws_a_migration(shop, replacement):
    container = {"ephemeral": True, "bake_s": 0}
    await shop.deploy("first", "2.0", "prices", **container)
    await shop.stop("first")
    await shop.deploy("second", *replacement, **container)
    await shop.deploy("third", "2.0", *replacement[1:], **container)
    await shop.stop("second")
    await shop.stop("old")
    await shop.data_is("2.0")
    assert shop.runs == list(replacement[1:])


async def test_a_newer_release_on_another_node_withdraws_a_migration_that_has_failed(shop):
    await shop.deploy("first", "2.0", "faulty")
    await shop.stop("old")
    await until(lambda: shop.runs)
    await shop.stop("first")
    node = await shop.deploy("second", "2.1", "corrected")
    await shop.data_is("2.1")
    assert shop.runs[-1] == "corrected"
    assert await missed(node) == []


async def test_all_hooks_are_read_only_until_the_migrations_are_known_to_have_run(shop):
    await shop.stop("old")
    await shop.deploy("old", "2.0", "prices")
    await shop.data_is("2.0")
    await shop.stop("old")
    node = await shop.deploy("old", "3.0", "prices")
    await shop.data_is("3.0")
    assert await missed(node) == []
    report = await node.operations.report()
    with mock.patch.object(type(node.operations), "_snapshot") as read:
        assert await node.operations.missed_migrations(report) == []
    read.assert_not_called()


async def test_a_missed_migration_is_logged_and_an_order_runs_nothing_else(shop, caplog):
    await shop.deploy("worker", "3.0", "contract")
    await shop.stop("old")
    await shop.data_is("3.0")
    web = await shop.deploy("web", "3.0", "prices", "orders", "contract")
    await until(lambda: "peerupgrade data run-migration 2.0 prices" in caplog.text)
    assert await missed(web) == ["orders", "prices"]
    await run_late(web, "prices")
    await until(lambda: shop.runs == ["contract", "prices"])
    assert await missed(web) == ["orders"]


@pytest.mark.parametrize("name", ["prices", "contract"])
async def test_after_a_restore_only_an_integration_runs_again_by_itself(shop, name, caplog):
    restore = back_up(shop.server.url, shop.name)
    await shop.stop("old")
    node = await shop.deploy("old", "2.0", name)
    await node.wait_migrated("2.0")
    restore()
    if name == "prices":
        await shop.shows("migration_lost", "2.0 prices")
        await until(lambda: "peerupgrade data skip-migration 2.0 prices" in caplog.text)
        assert shop.runs == [name]
        await run_late(node, name)
    await until(lambda: shop.runs == [name, name])
    await shop.data_is("2.0")


@pytest.mark.parametrize("returns", [True, False])
async def test_the_raise_waits_for_the_before_hook_of_a_stopped_program(shop, returns):
    def worker(node):
        node.before("2.0", name="prepare")(lambda context: shop.runs.append(context.name))

    async def is_noted():
        return bool((await shop.record()).before_notes)

    web = await shop.deploy("web", "2.0")
    await shop.start("worker", "2.0", worker, on_stop="leave")
    await shop.until(is_noted, 20)
    await shop.stop("worker")
    await shop.stop("old")
    await shop.shows("before_step", "2.0 prepare")
    assert not web.is_active("2.0")
    if returns:
        await shop.start("worker", "2.0", worker)
    else:
        skip = MigrationOrder(Migration(web.scheme.parse("2.0"), "prepare"), True, "ann")
        await web.operations.run_command(skip)
    await shop.data_is("2.0")
    assert (shop.runs, (await shop.record()).before_notes) == (["prepare"] * returns, ())


async def test_a_before_hook_that_has_missed_its_raise_is_shown_until_it_is_skipped(shop):
    web = await shop.deploy("web", "2.0")
    await shop.stop("old")
    await shop.data_is("2.0")
    web.before("2.0", name="prepare")(print)
    await shop.until(lambda: missed(web), 20)
    (late,) = await web.operations.missed_migrations(await web.operations.report())
    assert missed_warning(late)[1:] == (
        "the hook 'prepare' for 2.0 has not run, because its upgrade was completed without it",
        "do its work by hand, then: peerupgrade data skip-migration 2.0 prepare",
    )
    await web.operations.run_command(
        MigrationOrder(Migration(late.version, "prepare"), True, "ann")
    )
    assert await missed(web) == []
