"""Each blocker is caused and then removed by its own remedy.

Real nodes on real servers, all in this process; the remedies that are commands are run as they are
worded.
"""

import asyncio
import importlib
import shutil
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from redis.asyncio import Redis

from peerupgrade import Settings
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.adapters.redis.keys import Keys, partition_names
from peerupgrade.core.explain import rollout_blockers
from peerupgrade.core.messages.inputs import ContractedEarly, ContractionWaits
from peerupgrade.core.model.partitions import Layout
from peerupgrade.core.raising.blockers import raise_blockers
from peerupgrade.core.raising.repartition import ChangePartitions
from peerupgrade.core.raising.startup import Sign
from peerupgrade.core.reasons import every_code
from peerupgrade.integrations.backlog import Backlog
from peerupgrade.integrations.workers import announce_sender, announce_worker
from peerupgrade.runtime.node import internals_of
from tests.acceptance.walk import WALKED, walks
from tests.core.builders import member, record, snapshot
from tests.runtime.collections.conftest import register_1, register_2
from tests.support.backups import back_up
from tests.support.operator_client import operator_client, url_without
from tests.support.values import replace

pytestmark = pytest.mark.asyncio


# --- versions and members -------------------------------------------------------------------------


@walks("older_version")
async def test_older_version(walk):
    await walk.form("a", "b")
    walk.nodes["a"].installed_changed("2.0")
    await walk.blocked("older_version", "b", "install 2.0 on b")
    walk.nodes["b"].installed_changed("2.0")
    await walk.freed("older_version", "b")


@walks("outdated_peerupgrade")
async def test_outdated_peerupgrade(walk, monkeypatch):
    await walk.form("a")
    with monkeypatch.context() as patch:
        patch.setattr("peerupgrade.runtime.life.declaration.__version__", "0.5.9")
        await walk.start("b", "2.0")
    walk.nodes["a"].installed_changed("2.0")
    await walk.blocked("outdated_peerupgrade", "b", "upgrade peerupgrade on b to 0.6.0 first")
    await walk.again("b", "2.0")
    await walk.freed("outdated_peerupgrade", "b")
    await walk.data_is("2.0")


@walks("away")
@pytest.mark.parametrize("gone", [False, True])
async def test_away(walk, gone):
    await walk.form("a", "b")
    walk.nodes["a"].installed_changed("2.0")
    await walk.stop("b")
    await walk.blocked("away", "b", "start b again", "exclude it if it is gone")
    if gone:
        await walk.exclude("b")
    else:
        await walk.start("b", "2.0")
    await walk.freed("away", "b")
    await walk.data_is("2.0")


@walks("expected_back")
@pytest.mark.parametrize("gone", [False, True])
async def test_expected_back(walk, gone):
    not_given = Settings(name="any", installed="1.0").on_stop
    await walk.form("a", "b", on_stop=not_given)
    await walk.again("a", "2.0", on_stop=not_given)
    await walk.stop("b")
    await walk.blocked("expected_back", "b", "start b again")
    if gone:
        await walk.obey("expected_back", "b", command="exclude b --reason retired")
    else:
        await walk.start("b", "2.0")
        await walk.freed("expected_back", "b")
    await walk.data_is("2.0")


@walks("too_new")
async def test_too_new(walk):
    await walk.form("a", "b")
    await walk.again("b", "2.0", lowest_supported="2.0")
    await walk.blocked("too_new", "b", "install a version on b that still supports 1.0")
    await walk.again("b", "2.0", lowest_supported="1.0")
    await walk.freed("too_new", "b")


@walks("lowest_supported")
async def test_lowest_supported():
    """Admission prevents this situation, so the test checks the guard behind it."""
    strict = member("a", "3.0", lowest="3.0")
    view = snapshot(record(acting="1.0"), strict, member("b", "2.0"))
    (blocker,) = [one for one in raise_blockers(view, 0) if one.code == "lowest_supported"]
    assert "install 3.0 or newer on every node" in blocker.remedy
    newer = replace(view.members["b"], installed=strict.installed)
    view = replace(view, members={"a": strict, "b": newer})
    assert "lowest_supported" not in {one.code for one in raise_blockers(view, 0)}


@walks("unresponsive")
@pytest.mark.parametrize("gone", [False, True])
async def test_unresponsive(walk, gone):
    await walk.form("a", "b")
    await walk.again("b", "2.0")
    await walk.blocked("older_version", "a")
    await walk.freed("not_confirmed", "b")
    await walk.crash("b")
    walk.nodes["a"].installed_changed("2.0")
    await walk.blocked("unresponsive", "b", "start b again", "exclude it if it is gone")
    if gone:
        await walk.exclude("b")
    else:
        await walk.start("b", "2.0")
    await walk.freed("unresponsive", "b")
    await walk.data_is("2.0")


class Switching:
    """A program whose callback fails or hangs until the test ends that."""

    def __init__(self, error=None):
        self.error, self.fixed = error, asyncio.Event()

    def register(self, node):
        @node.on_acting
        async def _(version, _previous):
            if version == "2.0" and not self.fixed.is_set():
                if self.error is not None:
                    raise self.error
                await self.fixed.wait()


@walks("not_confirmed")
async def test_not_confirmed(walk):
    await walk.form("a")
    await walk.start("b", "1.0", Switching().register)
    await walk.nodes["b"].wait_operating()
    for name in "ab":
        walk.nodes[name].installed_changed("2.0")
    await walk.blocked("not_confirmed", "b", "start it again")
    await walk.crash("b")
    await walk.start("b", "2.0")
    await walk.freed("not_confirmed", "b")


@walks("callback_failed")
async def test_callback_failed(walk):
    program = Switching(RuntimeError("no room"))
    await walk.form("a", register=program.register)
    walk.nodes["a"].installed_changed("2.0")
    fix = ("fix what its callback reports", "tries again by itself")
    blocker = await walk.blocked("callback_failed", "a", *fix)
    assert "no room" in blocker.evidence
    program.fixed.set()
    await walk.freed("callback_failed", "a")


@walks("still_running")
async def test_still_running(walk):
    await walk.form("a")
    async with walk.nodes["a"].guard("GET /events"):
        walk.nodes["a"].installed_changed("2.0")
        blocker = await walk.blocked("still_running", "a", "`unguarded`")
        assert blocker.evidence.startswith("GET /events, open for")
    await walk.freed("still_running", "a")


@walks("contracted_early")
async def test_contracted_early(walk):
    await walk.form("a")
    feed = walk.nodes["a"].operations.driver.feed
    feed(ContractedEarly("drop_balance"))
    blocker = await walk.blocked("contracted_early", "a", "alembic downgrade")
    assert "drop_balance was applied before its time" in blocker.evidence
    feed(ContractedEarly(""))
    await walk.freed("contracted_early", "a")


@walks("contraction_due", "contraction_stuck")
async def test_a_contraction_that_waits(walk):
    await walk.form("a")
    feed = walk.nodes["a"].operations.driver.feed
    feed(ContractionWaits("it has a delay"))
    await walk.blocked("contraction_due", "", "peerupgrade hold")
    feed(ContractionWaits("Account still maps it", needs_operator=True))
    blocker = await walk.blocked("contraction_stuck", "", "fix the cause")
    assert blocker.evidence == "Account still maps it"
    feed(ContractionWaits(""))
    await walk.freed("contraction_stuck", "")


@walks("hold")
async def test_hold(walk):
    await walk.form("a")
    await walk.command("hold", "--reason", "Friday")
    walk.nodes["a"].installed_changed("2.0")
    await walk.obey("hold", command="release")
    await walk.data_is("2.0")


@walks("frozen")
async def test_frozen(walk):
    await walk.form("a")
    today = datetime.now(UTC)
    period = f"{today:%Y-%m-%d}..{today + timedelta(days=1):%Y-%m-%d}"
    await walk.command("freeze", "add", period, "--reason", "holidays")
    walk.nodes["a"].installed_changed("2.0")
    await walk.obey("frozen", command=f"freeze remove '{period} UTC'")
    await walk.data_is("2.0")


@walks("no_serving_member")
async def test_no_serving_member(walk):
    await walk.form("a")
    await walk.again("a", "2.0", lowest_supported="2.0")
    await walk.blocked(
        "no_serving_member", "", "start a node with a version that still supports 1.0"
    )
    await walk.start("b", "2.0", lowest_supported="1.0")
    await walk.freed("no_serving_member")
    await walk.data_is("2.0")


@walks("forming")
async def test_forming(walk):
    await walk.start("a", bootstrap_expect=2)
    await walk.blocked("forming", "", "start 1 more")
    await walk.start("b", bootstrap_expect=2)
    await walk.freed("forming")


# --- shared data and steps ------------------------------------------------------------------------


async def with_notes(walk, register, *, paused=False):
    """Upgrade one node with two notes to a release with the given collections."""
    await walk.form("a", register=register_1)
    notes = walk.nodes["a"].collection("notes")
    for key in ("one", "two"):
        await notes.put(key, "as it is")
    if paused:
        await walk.command("data", "pause", "--reason", "busy")
    await walk.again("a", "2.0", register)


@walks("converting")
async def test_converting(walk):
    await with_notes(walk, register_2, paused=True)
    await walk.obey("converting", "notes", command="data resume")
    await walk.data_is("2.0")


def register_broken(node):
    def upgrade(text):
        raise ValueError("not in my words")

    register_2(node, upgrade=upgrade)


@walks("parked")
@pytest.mark.parametrize("verdict", ["skip", "delete", "retry"])
async def test_parked(walk, verdict):
    await with_notes(walk, register_broken)
    await walk.blocked("parked", "notes/one")
    await walk.blocked("parked", "notes/two", "data retry notes two")
    if verdict == "retry":  # it helps once the codec is fixed
        await walk.again("a", "2.0", register_2)
    for key in ("one", "two"):
        await walk.command("data", verdict, "notes", key)
    await walk.freed("parked", "notes/two")
    await walk.data_is("2.0")


@walks("no_codec")
async def test_no_codec(walk):
    await with_notes(walk, None)
    await walk.blocked("no_codec", "notes", "start a program that registers the collection 'notes'")
    await walk.start("b", "2.0", register_2)
    await walk.freed("no_codec", "notes")
    await walk.data_is("2.0")


@walks("format_missing")
async def test_format_missing(walk):
    await with_notes(walk, lambda node: node.collection("notes").format("2.0"))
    await walk.blocked("format_missing", "notes", "a release that still registers format 1.0")
    await walk.again("a", "2.0", register_2)
    await walk.data_is("2.0")


@walks("partition")
async def test_partition(walk):
    await walk.form("a", register=register_1, partitions=2)
    record = Keys(partition_names(walk.name, Layout(partitions=2))[1]).record
    async with operator_client(walk.server.url) as client:
        await client.delete(record)
        await client.set(record, "of another program")
        await walk.again("a", "2.0", register_2)
        await walk.blocked("partition", "1", "start the server")
        await client.delete(record)
    await walk.freed("partition", "1")
    await walk.data_is("2.0")


@walks("moving")
async def test_moving(walk):
    await walk.form("a", register=register_1)
    node = walk.nodes["a"]
    await node.collection("notes").put("one", "as it is")
    place = node.status().record.layout_of(2, 2).place_of("one")
    records = Keys(partition_names(walk.name, place.layout)[place.partition]).records("notes")
    async with operator_client(walk.server.url) as client:
        await client.set(records, "of another program")
        await node.operations.run_command(ChangePartitions(2, "ann"))
        await walk.blocked("moving", "", "wait: the master moves them")
        await client.delete(records)
    await walk.freed("moving", "")


async def lose_all_but_partitions(walk):
    """Write a record; then the cluster's own store and its node lose everything."""
    await walk.nodes["a"].collection("notes").put("one", "as it is")
    await walk.stop("a")
    shutil.rmtree(walk.directory / "a")
    async with operator_client(walk.server.url) as client:
        await client.delete(*await client.keys(f"pu:{{{walk.name}}}:*"))


@walks("data_too_new")
async def test_data_too_new(walk):
    await walk.form("a", installed="2.0", register=register_2, partitions=2)
    await lose_all_but_partitions(walk)
    await walk.start("a", "1.0", register_1, partitions=2)
    await walk.blocked("data_too_new", "a", "install 2.0 or newer there")
    await walk.again("a", "2.0", register_2, partitions=2)
    await walk.data_is("2.0")


@walks("too_old")
async def test_too_old(walk):
    await walk.form("a", register=register_1, partitions=2)
    await lose_all_but_partitions(walk)
    await walk.start("a", "2.0", register_2, partitions=2, lowest_supported="2.0")
    await walk.blocked("too_old", "a", "install a release that supports 1.0")
    await walk.again("a", "2.0", register_2, partitions=2, lowest_supported="1.0")
    await walk.data_is("2.0")


class Stepping:
    """A program with an upgrade step that fails or hangs until the test ends that."""

    def __init__(self, kind, error=None):
        self.kind, self.error, self.fixed = kind, error, asyncio.Event()

    def register(self, node):
        @getattr(node, self.kind)("2.0", name="fill")
        async def _(_context):
            if self.error is not None and not self.fixed.is_set():
                raise self.error
            await self.fixed.wait()


@walks("before_step", "migration")
@pytest.mark.parametrize(("kind", "code"), [("before", "before_step"), ("migration", "migration")])
@pytest.mark.parametrize("error", [None, RuntimeError("no room")])
async def test_steps_of_the_application(walk, kind, code, error):
    program = Stepping(kind, error)
    await walk.form("a", register=program.register)
    walk.nodes["a"].installed_changed("2.0")

    async def told():
        blocker = (await walk.why()).get((code, "2.0 fill"))
        return blocker and (error is None or "no room" in blocker.evidence)

    await walk.until(told)
    remedy = "wait: a, the master, runs it" if error is None else "fix what it reports"
    await walk.blocked(code, "2.0 fill", remedy)
    program.fixed.set()
    await walk.freed(code, "2.0 fill")
    await walk.data_is("2.0")


@walks("migration_lost")
async def test_migration_lost(walk):
    program = Stepping("migration")
    program.fixed.set()
    await walk.form("a", register=program.register)
    node = walk.nodes["a"]
    restore = back_up(node.settings.store, node.settings.cluster)
    node.installed_changed("2.0")
    await node.wait_migrated("2.0")
    restore()
    await walk.blocked("migration_lost", "2.0 fill", "data run-migration 2.0 fill")
    await walk.obey("migration_lost", "2.0 fill", command="data skip-migration 2.0 fill")


@walks("before_step")
async def test_no_member_has_the_steps(walk):
    program = Stepping("before")
    await walk.form("a", register=program.register)
    walk.nodes["a"].installed_changed("2.0")
    await walk.blocked("before_step", "2.0 fill")
    await walk.start("b", "2.0")
    await walk.crash("a")
    await walk.start("a", "2.0")
    await walk.blocked("before_step", "2.0 fill", "start a program that registers")
    program.fixed.set()
    await walk.start("c", "2.0", program.register)
    await walk.freed("before_step", "2.0 fill")


# --- the store, the lock servers and the node itself ----------------------------------------------


@walks("store_unverified")
async def test_store_unverified(walk, store):
    await walk.form("a", quarantine_s=1.0)
    await store.stop()
    await store.start()
    await walk.blocked("store_unverified", "", "wait")
    await walk.freed("store_unverified")


@walks("not_attached")
@pytest.mark.parametrize("gone", [False, True])
async def test_not_attached(walk, store, gone):
    await walk.form("a", "b", quarantine_s=1.0)
    await walk.crash("b")
    await store.stop()
    await store.start()
    if gone:
        await walk.blocked("store_unverified", "")
        await walk.freed("store_unverified")
    await walk.blocked("not_attached", "b", "start b again", "exclude it if it is gone")
    if gone:
        await walk.exclude("b")
    else:
        await walk.start("b", quarantine_s=0.5)
    await walk.freed("not_attached", "b")


@walks("store_unreachable")
async def test_store_unreachable(walk, store):
    await walk.form("a")
    await store.stop()
    await walk.blocked("store_unreachable", "a", "start the store")
    await store.start()
    await walk.freed("store_unreachable", "a")


@walks("store_refuses")
async def test_store_refuses(walk, store):
    await walk.form("a", "b")
    async with Redis.from_url(store.url) as raw:
        await raw.config_set("maxmemory", 1)
        await walk.blocked("store_refuses", "a", "increase its maxmemory")
        await raw.config_set("maxmemory", 0)
        await walk.freed("store_refuses", "a")


@walks("no_master")
async def test_no_master_because_lock_servers_are_full(walk, tmp_path):
    full = ["maxmemory 1"]
    async with (
        EmbeddedServer(tmp_path / "l1", extra_config=full) as one,
        EmbeddedServer(tmp_path / "l2", extra_config=full) as two,
    ):
        await walk.start("a", lock_servers=(one.url, two.url))
        await walk.blocked("no_master", "a", "increase its maxmemory")


@walks("no_master")
async def test_no_master(walk, tmp_path):
    async with EmbeddedServer(tmp_path / "l1") as one, EmbeddedServer(tmp_path / "l2") as two:
        await walk.form("a", lock_servers=(one.url, two.url))
        await one.stop()
        await two.stop()
        await walk.blocked("no_master", "a", "start the lock servers that are down")
        await one.start()
        await walk.freed("no_master", "a")


@walks("handover")
async def test_handover(walk, tmp_path, monkeypatch):
    told = []

    async def receive(notification):
        told.append(notification.text)

    async def is_told():
        return any(text.startswith("a is next, and waits") for text in told)

    monkeypatch.setattr(rollout_blockers, "_HANDOVER_MS", 1000)
    async with EmbeddedServer(tmp_path / "l1") as one, EmbeddedServer(tmp_path / "l2") as two:
        await one.stop()
        await two.stop()
        await walk.form("a", register=lambda node: node.on_notification(receive, blocked_s=0))
        other = await walk.start("b", "2.0", lock_servers=(one.url, two.url))
        await other.wait_operating()
        await walk.command("upgrade", "start", "2.0")
        for asked in "ab":
            await walk.blocked("handover", "a", "the lock servers", asked=asked)
        await walk.until(is_told)
        await one.start()
        await walk.freed("handover", "a")
        assert (await walk.record()).master == "b"


@walks("suspended")
async def test_suspended_because_the_lease_ended(walk, store):
    await walk.form("a", lease_s=1.0)
    await store.stop()
    await walk.blocked("suspended", "a", "start the store")
    await store.start()
    await walk.freed("suspended", "a")


@walks("suspended")
async def test_suspended_because_it_is_too_new(walk):
    await walk.form("a", "b")
    await walk.again("a", "2.0", lowest_supported="2.0")
    await walk.blocked("suspended", "a", "still supports 1.0", asked="a")
    await walk.again("a", "2.0", lowest_supported="1.0")
    await walk.freed("suspended", "a", asked="a")


@walks("suspended")
async def test_suspended_because_it_was_excluded(walk):
    await walk.form("a", "b")
    await walk.exclude("b")
    await walk.blocked("suspended", "b", "start b again", asked="b")
    await walk.again("b", "1.0")
    await walk.freed("suspended", "b", asked="b")


@walks("suspended")
async def test_suspended_because_its_software_was_put_back(walk):
    await walk.form("a", installed="2.0")
    walk.nodes["a"].installed_changed("1.0")
    await walk.blocked("suspended", "a", "install", asked="a")
    walk.nodes["a"].installed_changed("2.0")
    await walk.freed("suspended", "a", asked="a")


@walks("bake_time")
async def test_bake_time(walk):
    await walk.form("a", "b", bake_s=3600.0)
    for node in walk.nodes.values():
        node.installed_changed("2.0")
    await walk.obey("bake_time", command="bake end")
    await walk.data_is("2.0")


@walks("requests_fail")
async def test_requests_fail(walk):
    await walk.form("a", bake_s=3600.0)
    walk.nodes["a"].installed_changed("2.0")
    for _ in range(10):
        internals_of(walk.nodes["a"]).work.count_job("task charge", 500)
    await walk.obey("requests_fail", command="bake end")
    await walk.data_is("2.0")


@walks("no_worker")
async def test_no_worker(walk):
    await walk.form("a", bake_s=3600.0)
    node = walk.nodes["a"]
    backlog = Backlog(node)
    announce_sender(node, backlog)
    await backlog.add("1.0")
    node.installed_changed("2.0")
    await walk.blocked("no_worker", "", "start a worker with 2.0")
    announce_worker(node, backlog)
    await walk.freed("no_worker", "")


@walks("still_starting")
async def test_still_starting(walk):
    await walk.form("a")
    node = walk.nodes["a"]
    node.expect_startup()
    node._declared.startup.see(Sign.SLOW_BESIDE_HOOK)  # as after 20 seconds
    node.installed_changed("2.0")
    await walk.blocked("still_starting", "a", "wait_settled")
    await node.wait_settled("2.0", timeout_s=60)


@walks("anonymous_store")
async def test_anonymous_store(walk, store):
    walk.server = SimpleNamespace(url=await url_without(store.url, "info"))
    await walk.form("a")
    walk.nodes["a"].installed_changed("2.0")
    await walk.blocked("anonymous_store", "", "wait")
    await walk.data_is("2.0")


@walks("commit_refused")
async def test_commit_refused(walk, monkeypatch):
    """The master is made to overlook a hold, which the store's script does not."""
    await walk.form("a", "b")
    await walk.command("hold", "--reason", "looking")
    monkeypatch.setattr("peerupgrade.core.raising.blockers.holds_of", lambda _: ())
    for node in walk.nodes.values():
        node.installed_changed("2.0")
    for name in "ab":
        refused = await walk.blocked("commit_refused", "", "what the rule names", asked=name)
        assert "'raised' by its rule held" in refused.evidence
    await walk.command("release")
    await walk.freed("commit_refused")
    await walk.data_is("2.0")


async def test_every_code_has_a_test():
    for name in ("test_rollout_remedies", "test_late_host", "test_evidence"):
        importlib.import_module(f"tests.acceptance.{name}")
    assert set(every_code()) == WALKED
