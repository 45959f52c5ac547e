"""Nodes do what the database still needs, whatever the store remembers."""

import asyncio
import re
import threading

import pytest
import sqlalchemy as sa

from peerupgrade import Node, Settings
from peerupgrade.core.messages.requests import SetHold, SkipMigration
from peerupgrade.core.model.migration_notes import Migration
from peerupgrade.core.raising.migration_orders import MigrationOrder
from peerupgrade.errors import ConfigError, RefusedError, UnavailableError
from peerupgrade.integrations.alembic import Schema
from peerupgrade.integrations.sql.contractor import Contractor
from tests.support.waiting import wait_until

both = pytest.mark.parametrize("dialect", ["sqlite", "postgresql"])

BAKE_S = 30
CENTS = "replace_column('account', 'euros', 'cents', up='euros * 100', down='cents / 100')"
TRIGGER = "CREATE TRIGGER same AFTER DELETE ON account BEGIN SELECT 1; END"


class Shop:
    def __init__(self, cluster, project):
        self.cluster, self.project, self.batches, self.backfill = cluster, project, [], None

    def gated_change(self, *more, **options):
        self.project.add("add", "ALTER TABLE account ADD cents integer", *more, expand="cents")
        self.project.add("drop", "ALTER TABLE account DROP euros", contract="cents")
        self.project.upgrade()
        self.backfill = options

    def fill(self, connection, after, _limit):
        self.batches.append(after)
        connection.execute(sa.text("UPDATE account SET cents = euros * 100"))
        return None if after else 1

    def release(self, node, *, has_models=True):
        schema = Schema(node, self.project.url, self.project.directory)
        if not has_models:  # all nodes share this process
            schema._history.modules.add("models")
        if self.backfill is not None:
            schema.backfill("cents", **self.backfill)(self.fill)

    async def start(self, name, *changes, has_models=True, bake_s=BAKE_S):
        return await self.cluster.start(
            name,
            release=lambda node: changes and self.release(node, has_models=has_models),
            ephemeral=True,
            changes=changes,
            bake_s=bake_s,
        )

    async def stop(self, name):
        await self.cluster.stop(name, leave=True)

    async def deploy(self, name, *changes, **options):
        old = list(self.cluster.nodes)
        node = await self.start(name, *changes, **options)
        for other in old:
            await self.stop(other)
        return node

    async def columns_after(self, seconds):
        await self.cluster.advance(seconds=seconds)
        return self.project.columns()

    async def why(self):
        report = await next(iter(self.cluster.nodes.values())).operations.report()
        return "; ".join(blocker.evidence for blocker in report.blockers)


@pytest.fixture
def shop(cluster, project):
    project.begin()
    return Shop(cluster, project)


@both
async def test_at_the_adoption_the_backfill_comes_first_and_the_drop_after_a_bake_time(shop):
    shop.gated_change()
    await asyncio.gather(shop.start("a", "cents"), shop.start("b", "cents"))
    assert shop.project.sql("SELECT cents FROM account") == [(700,)]
    assert "euros" in await shop.columns_after(BAKE_S - 5)
    assert "drop waits, because no raise has shown" in await shop.why()
    assert "euros" not in await shop.columns_after(10)
    assert (shop.batches, await shop.why()) == ([None, 1], "")


async def test_a_rollback_of_the_adoption_starts_the_time_over(shop):
    shop.gated_change()
    await shop.start("a", "cents")
    await shop.cluster.advance(seconds=BAKE_S - 5)
    await shop.stop("a")
    await shop.cluster.advance(hours=1)
    await shop.start("b", "cents")
    assert "euros" in await shop.columns_after(BAKE_S - 5)


async def test_a_hold_and_a_store_that_is_down_keep_the_column(shop):
    shop.gated_change()
    node = await shop.start("a", "cents")
    await node.operations.submit(SetHold("test", "old pods"))
    assert "euros" in await shop.columns_after(BAKE_S + 5)
    await shop.cluster.release_hold()
    shop.cluster.cut_off("a")
    assert "euros" in await shop.columns_after(10)
    shop.cluster.reconnect("a")
    assert "euros" in await shop.columns_after(9), "the previous release needs time to join"
    assert "euros" not in await shop.columns_after(15)


async def test_a_gated_backfill_delays_no_start(shop):
    await shop.start("old")
    shop.gated_change(TRIGGER)
    shop.project.add("tags", "CREATE TABLE tag (name text)")
    shop.project.upgrade()
    node = await shop.deploy("new", "cents")
    await shop.cluster.advance(seconds=BAKE_S - 5)
    assert shop.batches == []
    await node.wait_migrated("cents")
    assert (shop.batches, shop.project.columns()) == ([None, 1], {"cents", "fax"})


@pytest.mark.parametrize(
    ("mapped", "before_serving", "cents"),
    [("cents", None, 700), ("cents euros", None, None), ("cents", False, None), ("", True, 700)],
)
async def test_a_backfill_without_a_gate_runs_once_before_the_release_serves(
    shop, mapped, before_serving, cents
):
    await shop.start("old")
    shop.gated_change(TRIGGER, before_serving=before_serving)
    shop.project.map(*mapped.split())
    node = await shop.deploy("new", "cents")
    assert shop.project.sql("SELECT cents FROM account") == [(cents,)]
    await node.wait_migrated("cents")
    assert shop.batches == [None, 1]


async def test_a_backfill_that_an_older_peerupgrade_has_run_is_not_repeated(shop):
    await shop.start("old")
    shop.gated_change()
    shop.project.map("euros")  # so the contraction stays due
    await (await shop.deploy("new", "cents")).wait_migrated("cents")
    await shop.stop("new")
    shop.project.sql("DROP TABLE peerupgrade_progress")
    await shop.start("newer", "cents")
    assert shop.batches == [None, 1]


@both
@pytest.mark.parametrize("has_command", [False, True])
async def test_a_replaced_column_is_filled_by_the_nodes_if_no_command_could(shop, has_command):
    await shop.start("old")
    shop.project.add("cents", CENTS, expand="cents")
    if has_command:
        shop.project.given["connect"] = shop.project.engine.begin
        shop.project.upgrade()
    node, _ = await asyncio.gather(shop.start("a", "cents"), shop.start("b", "cents"))
    assert shop.project.sql("SELECT euros, cents FROM account") == [(7, 700)]
    assert "euros" in await shop.columns_after(2 * BAKE_S)
    await shop.stop("old")
    await node.wait_migrated("cents")
    assert shop.project.columns() == {"cents", "fax"}


@both
@pytest.mark.parametrize("arguments", ["'account', 'fax'", "*'account fax'.split()"])
async def test_a_column_stays_while_any_member_maps_it(shop, arguments):
    await shop.start("old")
    shop.project.add("drop", f"op.drop_column({arguments})", contract="no-fax")
    shop.project.map("fax")
    await (await shop.deploy("maps", "no-fax", bake_s=10)).wait_migrated("no-fax")
    assert "fax" in await shop.columns_after(3)
    assert "the model Account still maps account.fax" in await shop.why()
    await shop.start("fixed", "no-fax", has_models=False, bake_s=10)
    assert "fax" in await shop.columns_after(15)
    await shop.stop("maps")
    assert "fax" in await shop.columns_after(8)
    assert "fax" not in await shop.columns_after(10)


async def test_a_delay_holds_up_no_later_change_and_outlives_its_name(shop):
    await shop.start("old")
    top = "contract_after = timedelta(days=2)"
    shop.project.add("drop", "ALTER TABLE account DROP fax", contract="no-fax", top=top)
    await (await shop.deploy("a", "no-fax")).wait_migrated("no-fax")
    shop.project.add("cents", CENTS, expand="cents")
    await (await shop.deploy("b", "no-fax", "cents")).wait_migrated("cents")
    assert await shop.columns_after(1) == {"cents", "fax"}
    assert "it has a delay (until thu 2023-11-16" in await shop.why()
    await shop.stop("b")
    await shop.cluster.advance(hours=47, minutes=57)
    await shop.start("c", "1-dropped", "cents")
    assert await shop.columns_after(60) == {"cents", "fax"}
    assert await shop.columns_after(180) == {"cents"}


async def test_a_contraction_does_not_overtake_one_that_still_needs_its_column(shop):
    await shop.start("old")
    top = "contract_after = timedelta(minutes=2)"
    shop.project.add("copy", "UPDATE account SET fax = euros", contract="a", top=top)
    shop.project.add("drop", "ALTER TABLE account DROP euros", contract="b")
    await (await shop.deploy("new", "a", "b")).wait_migrated("b")
    assert "euros" in shop.project.columns()
    await shop.cluster.advance(minutes=3)
    assert shop.project.sql("SELECT * FROM account") == [(1, "7")]


@pytest.mark.parametrize("is_active", [False, True])
async def test_a_contraction_that_is_added_to_a_deployed_change_waits_for_its_deploy(
    shop, is_active
):
    await shop.start("old")
    await shop.deploy("a", "cents", bake_s=10)
    await shop.cluster.advance(seconds=30 if is_active else 5)
    shop.project.add("drop", "ALTER TABLE account DROP fax", contract="cents")
    await shop.start("b", "cents", bake_s=10)
    assert "fax" in await shop.columns_after(60)
    await shop.stop("a")
    assert "fax" in await shop.columns_after(8)  # the raise does not replace this bake time
    assert "fax" not in await shop.columns_after(12)


async def test_a_skipped_contraction_stays_skipped(shop):
    await shop.start("old")
    shop.project.add("drop", "SELECT * FROM tag", "ALTER TABLE account DROP fax", contract="a")
    node = await shop.deploy("new", "a")
    await node.wait_settled("a")
    await shop.cluster.advance(seconds=2)
    await node.operations.submit(SkipMigration(node.scheme.parse("a"), "contract", "test"))
    await node.wait_migrated("a")
    shop.project.sql("CREATE TABLE tag (name text)")
    assert "fax" in await shop.columns_after(4 * BAKE_S)


async def test_a_change_that_was_retired_before_its_backfill_drops_nothing(shop):
    shop.gated_change()
    shop.project.add("next", "SELECT 1", expand="next")
    shop.project.upgrade()
    shop.backfill = None
    await shop.start("a", "1-dropped", "next", bake_s=0)
    assert "euros" in await shop.columns_after(5)
    assert "the backfills of cents are not complete" in await shop.why()


async def test_a_new_database_beside_an_old_store_is_refused_with_a_remedy(shop):
    await shop.start("old")
    await shop.stop("old")
    (shop.project.directory / "db").unlink()
    shop.gated_change()
    with pytest.raises(ConfigError, match=r"ahead of cluster 'default'.*bake_s=0"):
        await shop.start("new", "cents")
    await shop.stop("new")
    await (await shop.start("new", "cents", bake_s=0)).wait_migrated("cents")
    assert shop.batches == []


async def test_a_database_that_is_down_stops_only_a_release_without_a_gate(shop):
    await shop.start("old")
    shop.gated_change()
    shop.project.url += "/absent"
    await shop.start("gated", "cents")
    shop.project.add("rename", "replace_column('account', 'fax', 'phone')", expand="phone")
    with pytest.raises(UnavailableError, match="cannot be read"):
        await shop.start("ungated", "cents", "phone")


@both
@pytest.mark.parametrize("has_cluster", [False, True])
async def test_a_standalone_node_contracts_only_its_own_database(shop, has_cluster):
    if has_cluster:
        await shop.start("production", "earlier")
    shop.gated_change()
    node = Node(Settings(standalone=True, changes=["cents"]))
    shop.release(node)
    async with node:
        expected = (1, 7, None, None) if has_cluster else (1, None, 700)
        assert shop.project.sql("SELECT * FROM account") == [expected]


@pytest.mark.parametrize("has_command", [False, True])
async def test_a_program_that_never_waits_for_its_admission(shop, has_command):
    shop.project.add("cents", CENTS, expand="cents")
    if has_command:
        shop.project.given["connect"] = shop.project.engine.begin
        shop.project.upgrade()
    node = Node(Settings(ephemeral=True, changes=["cents"], bake_s=5), connect=shop.cluster.connect)
    shop.release(node)
    await node.start()
    try:
        assert shop.project.sql("SELECT cents FROM account") == [(700,)]
        assert "euros" not in await shop.columns_after(20)
    finally:
        await node.stop()


async def open_the_gate(shop):
    """Finish the backfill while the contraction stays due, and write a newer value."""
    earlier = set(threading.enumerate())  # a transaction may outlive its node for a moment
    await shop.start("old")
    shop.gated_change()
    shop.project.map("euros")
    await (await shop.deploy("new", "cents", bake_s=1)).wait_migrated("cents")
    await shop.stop("new")
    wait_until(
        lambda: all(one.name != "peerupgrade-call" for one in set(threading.enumerate()) - earlier)
    )
    shop.project.registry.dispose()
    shop.project.sql("UPDATE account SET euros = 12, cents = 1250")


def follow_up(shop):
    shop.project.add("index", "CREATE INDEX IF NOT EXISTS i ON account (cents)", expand="cents")
    shop.project.upgrade()


def rename_the_function(shop):
    shop.backfill = {"name": "fill_cents"}


def raise_by_a_master_that_records_nothing(shop):
    shop.project.sql("DELETE FROM peerupgrade_progress WHERE name = 'fill'")
    shop.project.sql("UPDATE peerupgrade_progress SET value = 'open' WHERE kind = 'release'")


def repeat_a_follow_up(shop):
    follow_up(shop)
    shop.project.alembic("downgrade", "drop")
    shop.project.upgrade()


@pytest.mark.parametrize(("answer", "cents"), [("done", 1250), ("run", 1200)])
@pytest.mark.parametrize(
    "event", [rename_the_function, raise_by_a_master_that_records_nothing, repeat_a_follow_up]
)
async def test_a_backfill_of_unknown_state_waits_for_an_operator(shop, event, answer, cents):
    await open_the_gate(shop)
    event(shop)
    await shop.start("newer", "cents", bake_s=1)
    await shop.cluster.advance(seconds=10)
    assert shop.project.sql("SELECT * FROM account") == [(1, 12, None, 1250)]
    shop.project.sql(re.search("`(UPDATE.*?)`", await shop.why())[1].replace("done", answer))
    await shop.cluster.advance(seconds=10)
    assert shop.project.sql("SELECT * FROM account") == [(1, None, cents)]
    assert await shop.why() == ""


async def test_a_follow_up_revision_does_not_reopen_an_unrecorded_backfill(shop):
    await open_the_gate(shop)
    shop.project.sql("DROP TABLE peerupgrade_progress")
    follow_up(shop)
    await shop.start("newer", "cents", bake_s=1)
    await shop.cluster.advance(seconds=20)  # for the election of a master, too
    assert shop.project.sql("SELECT * FROM account") == [(1, None, 1250)]


async def test_a_backfill_without_a_gate_that_is_renamed_holds_back_the_raise(shop):
    await shop.start("old")
    shop.gated_change(before_serving=True)
    await shop.start("new", "cents")
    shop.backfill["name"] = "renamed"
    node = await shop.deploy("newer", "cents", bake_s=1)
    await shop.cluster.advance(seconds=10)
    assert (shop.batches, node.is_active("cents")) == ([None, 1], False)
    shop.project.sql(re.search("`(UPDATE.*?)`", await shop.why())[1])
    await shop.cluster.advance(seconds=10)
    assert "'fill' must run before cents, but no running member has it" in await shop.why()
    former = Migration(node.scheme.parse("cents"), "fill")
    await node.operations.run_command(MigrationOrder(former, is_done=True, by="ann"))
    await node.wait_migrated("cents")
    assert shop.batches == [None, 1]


async def test_a_backup_from_before_the_backfill_is_filled(shop):
    database = shop.project.directory / "db"
    backup = database.read_bytes()
    await open_the_gate(shop)
    database.write_bytes(backup)
    shop.project.upgrade()
    await shop.start("newer", "cents")
    assert shop.project.sql("SELECT cents FROM account") == [(700,)]


@pytest.mark.parametrize("is_active", [False, True])
async def test_a_command_applies_no_revision_but_names_the_missing_one(
    shop, is_active, caplog, monkeypatch
):
    monkeypatch.setattr("sys.argv", ["flask", "db", "current"])
    if not is_active:
        await shop.start("old")
    shop.project.add("cents", CENTS, expand="cents")
    await shop.start("new", "cents", bake_s=1)
    assert "lacks the revision cents" in caplog.text
    assert await shop.columns_after(10) == {"euros", "fax"}
    assert "lacks the revision cents" in await shop.why()
    shop.project.upgrade()
    await shop.cluster.advance(seconds=10)
    assert "lacks" not in await shop.why()


async def test_a_delay_on_the_expansion_counts(shop):
    await shop.start("old")
    shop.project.add("add", "SELECT 1", expand="a", top="contract_after = timedelta(minutes=1)")
    shop.project.add("drop", "ALTER TABLE account DROP fax", contract="a")
    await (await shop.deploy("new", "a")).wait_migrated("a")
    assert "fax" in await shop.columns_after(50)
    assert "fax" not in await shop.columns_after(20)


async def test_a_forgotten_name_does_not_pass_as_retired(shop):
    shop.project.add("drop", "remove_column('account', 'fax')", expand="no-fax")
    shop.project.upgrade()
    await shop.start("a", "1-dropped", "titles", bake_s=1)
    assert "fax" in await shop.columns_after(10)
    assert "Append 'no-fax'" in await shop.why()
    await (await shop.deploy("b", "1-dropped", "titles", "no-fax")).wait_migrated("no-fax")
    assert "fax" not in shop.project.columns()


async def test_the_remedy_for_a_dump_of_another_cluster_works(shop):
    await shop.start("old", "titles")
    shop.project.sql("UPDATE peerupgrade_fence SET epoch = 99")
    shop.gated_change()
    node = await shop.deploy("new", "titles", "cents", bake_s=1)
    await shop.cluster.advance(seconds=10)
    shop.project.sql(re.search("dump.*`(DELETE.*?)`", await shop.why())[1])
    await node.wait_migrated("cents")
    assert shop.project.sql("SELECT * FROM account") == [(1, None, 700)]


@both
async def test_why_names_lost_values_until_a_release_accepts_them(shop):
    await shop.start("old")
    shop.project.change("replace_column('account', 'euros', 'n', up='euros / 2', down='n * 2')")
    await (await shop.deploy("new", "cents", bake_s=1)).wait_migrated("cents")
    assert "euros" in await shop.columns_after(5)
    assert "1 value of account.euros would be lost (key 1)" in await shop.why()
    shop.project.append(re.search(r"lossy = \S+", await shop.why())[0])
    await shop.deploy("newer", "cents")
    assert "euros" not in await shop.columns_after(601)
    assert await shop.why() == ""


@pytest.mark.parametrize("event", ["hold", "outage"])
async def test_the_cluster_is_asked_again_after_the_comparison(shop, event, monkeypatch):
    async def interfere(contractor):
        monkeypatch.undo()
        if event == "hold":
            await contractor.node.operations.submit(SetHold("test", "wait"))
        else:
            shop.cluster.cut_off("a")
        return await contractor.limits()

    shop.project.change(CENTS)
    monkeypatch.setattr(Contractor, "limits", interfere)
    await shop.start("a", "cents", bake_s=1)
    assert "euros" in await shop.columns_after(10)
    await shop.cluster.release_hold() if event == "hold" else shop.cluster.reconnect("a")
    assert "euros" not in await shop.columns_after(30)


async def test_a_delayed_drop_waits_for_a_member_that_lacks_the_revision(shop):
    top = "contract_after = timedelta(seconds=30)"
    shop.project.add("drop", "ALTER TABLE account DROP fax", contract="cents", top=top)
    await shop.start("new", "cents", bake_s=1)
    await shop.cluster.advance(seconds=15)
    shop.project.path("drop").rename(aside := shop.project.directory / "drop")
    await shop.start("old", "cents", bake_s=1)
    aside.rename(shop.project.path("drop"))
    assert "fax" in await shop.columns_after(40)
    await shop.stop("old")
    assert "fax" not in await shop.columns_after(15)


@pytest.mark.parametrize(
    ("dialect", "phase", "line", "said"),
    [
        ("postgresql", "contract", "ALTER TABLE account ALTER euros SET NOT NULL", "made it NOT"),
        ("sqlite", "contract", "DROP TABLE account", "removed"),
        ("sqlite", "expand", CENTS, "removed"),
    ],
)
async def test_a_release_whose_models_no_longer_fit_is_refused(shop, phase, line, said):
    shop.project.add("late", line, **{phase: "cents"})
    shop.project.upgrade()
    await shop.start("new", "cents", bake_s=1)
    await shop.cluster.advance(seconds=15)
    shop.project.path("late").unlink()
    await shop.start("fits", "cents")
    shop.project.map("euros")
    with pytest.raises(RefusedError, match=rf"account\.euros.*revision late has {said}"):
        await shop.start("old", "cents")
