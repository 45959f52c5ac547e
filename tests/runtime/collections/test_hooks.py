"""Steps before a raise and migrations after it, through an upgrade on a real server."""

import asyncio
import threading
from datetime import datetime, timedelta, timezone
from enum import Enum

import pytest
import pytest_asyncio

from peerupgrade import ConfigError, DataError, Node, RefusedError, StepContext
from peerupgrade.core.messages.effects import RunHooks
from peerupgrade.core.messages.requests import ReleaseHold, SetHold
from peerupgrade.runtime.program.hook_callbacks import HookRecorder
from tests.runtime.collections.conftest import Cluster
from tests.support.waiting import WAIT_S, until

pytestmark = pytest.mark.asyncio


@pytest_asyncio.fixture
async def cluster(server, tmp_path):
    cluster = Cluster(server, tmp_path)
    yield cluster
    await cluster.aclose()


class Table:
    """Data outside of the store: rows that an upgrade step fills one by one."""

    def __init__(self, rows=6):
        self.rows, self.filled, self.begun_at = rows, [], []
        self.resume = asyncio.Event()
        self.stop_before, self.error = None, None

    async def fill(self, context):
        """Fill the remaining rows; the step may stop or fail in between."""
        at = context.checkpoint or 0
        self.begun_at.append(at)
        for row in range(at, self.rows):
            if row == self.stop_before:
                await self.resume.wait()
            if self.error:
                raise self.error
            self.filled.append((context.name, row))
            await context.save(row + 1, done=row + 1, total=self.rows)

    def before(self, node):
        node.before("2.0")(self.fill)

    def migration(self, node):
        node.migration("2.0", name="rows")(self.fill)


async def blocker(cluster, code, subject):
    return (await cluster.blockers()).get((code, subject))


async def upgrade(cluster, name, register):
    await cluster.stop(name)
    return await cluster.start(name, "2.0", register)


@pytest.mark.parametrize("kind", ["before", "migration"])
async def test_a_step_runs_once_and_the_upgrade_waits_for_it(cluster, kind):
    table = Table()
    await cluster.start("a", "1.0")
    node = await upgrade(cluster, "a", getattr(table, kind))
    await cluster.data_is("2.0")
    assert [row for _, row in table.filled] == list(range(6))
    kinds = [entry["kind"] for entry in await node.operations.history(20)]
    assert ("before" in kinds) is (kind == "before")
    await upgrade(cluster, "a", getattr(table, kind))
    await cluster.data_is("2.0")
    assert len(table.filled) == 6


async def test_another_master_continues_the_migration(cluster):
    table = Table()
    table.stop_before = 4
    for name in "ab":
        await cluster.start(name, "1.0")
    for name in "ab":
        await cluster.stop(name)
        cluster.nodes[name] = node = Node(cluster.settings(name, "2.0"))
        table.before(node)
        await node.start()

    async def waits():
        found = await blocker(cluster, "before_step", "2.0 fill")
        return found is not None and "4 of 6 done" in found.evidence

    await cluster.until(waits)
    assert str((await cluster.record()).acting) == "1.0"
    (master,) = (node for node in cluster.nodes.values() if node.status().epoch)
    await master.operations.resign()

    async def begun_again():
        return table.begun_at == [0, 4]

    await cluster.until(begun_again)
    table.resume.set()
    await cluster.data_is("2.0")
    assert [row for _, row in table.filled] == list(range(6))


async def test_a_failed_step_is_reported_and_retried(cluster):
    table = Table()
    table.error = OSError("no room")
    await cluster.start("a", "1.0")
    await cluster.stop("a")
    cluster.nodes["a"] = node = Node(cluster.settings("a", "2.0"))
    table.migration(node)
    await node.start()

    async def failed():
        return await blocker(cluster, "migration", "2.0 rows") is not None

    await cluster.until(failed)
    assert "OSError: no room" in (await blocker(cluster, "migration", "2.0 rows")).evidence
    table.error = None
    await cluster.data_is("2.0")
    assert await blocker(cluster, "migration", "2.0 rows") is None


async def test_a_paused_migration_waits(cluster):
    table = Table()
    node = await cluster.start("a", "1.0")
    await node.operations.submit(SetHold("ann", "peak hour", kind="pause"))
    node = await upgrade(cluster, "a", table.migration)
    await node.wait_settled("2.0")

    async def waits():
        found = await blocker(cluster, "migration", "2.0")
        return found is not None and "paused by ann: peak hour" in found.evidence

    await cluster.until(waits)
    assert table.filled == []
    await node.operations.submit(ReleaseHold("ann", kind="pause"))
    await cluster.data_is("2.0")
    assert len(table.filled) == 6


async def test_an_agent_hands_over_to_a_node_that_has_the_step(cluster):
    table = Table()
    agent = await cluster.start("agent", "2.0")
    assert agent.status().epoch
    node = await cluster.start("a", "2.0", lambda node: node.before("3.0")(table.fill))
    for one in (node, agent):
        one.installed_changed("3.0")

    async def acts():
        return str((await cluster.record()).data) == "3.0"

    await cluster.until(acts)
    assert len(table.filled) == 6
    assert node.status().epoch


async def test_an_old_master_saves_no_progress(cluster):
    """Like a master that was paused during a step: only the store notices."""
    kept = []

    async def keep(context):
        kept.append(context)
        await context.save({"row": 1})

    await cluster.start("a", "1.0")
    await upgrade(cluster, "a", lambda node: node.before("2.0")(keep))
    await cluster.data_is("2.0")
    (late,) = kept
    with pytest.raises(RefusedError, match="the hook is no longer due"):
        await late.save({"row": 2})
    progress = late._progress
    run = RunHooks(progress._run.job, 1, "an older token")
    stale = StepContext(HookRecorder(progress._store, run, progress.state))
    with pytest.raises(RefusedError, match="this node lost mastership to a"):
        await stale.save({"row": 3})
    snapshot = (await cluster.nodes["a"].operations.report()).snapshot
    (state,) = snapshot.steps.values()
    assert (state.checkpoint, state.finished) == ('{"row":1}', 1)


async def test_the_thread_of_a_replaced_job_writes_nothing(cluster):
    may_write, threads = threading.Event(), []

    def release(node):
        counts = node.collection("counts")
        counts.format("1.0")

        def write_late():
            may_write.wait(WAIT_S)
            node.run_sync(counts.put("count", 14))

        @node.while_master
        async def count(_epoch):
            await counts.put("count", 43)
            threads.append(None if threads else asyncio.create_task(asyncio.to_thread(write_late)))

    first = await cluster.start("a", "1.0", release)
    await until(lambda: threads)
    await cluster.start("b", "1.0", release)
    await first.operations.resign()
    await until(lambda: len(threads) > 1)
    may_write.set()
    with pytest.raises(RefusedError, match="has lost its lock"):
        await threads[0]
    assert (await first.collection("counts").get("count")).value == 43


async def test_invalid_checkpoints_and_names_are_refused(cluster):
    node = await cluster.start("a", "1.0")
    caught = []
    before_all_dates = datetime.min.replace(tzinfo=timezone(timedelta(hours=1)))

    async def bad(context):
        for checkpoint in (object(), before_all_dates, "x" * 70_000, Enum("Pass", "A").A):
            try:
                await context.save(checkpoint)
            except DataError as error:
                caught.append(str(error))

    node = await upgrade(cluster, "a", lambda node: node.before("2.0")(bad))
    await cluster.data_is("2.0")
    assert "cannot be stored" in caught[0]
    assert "cannot be stored" in caught[1]
    assert "has 70002 bytes, the limit is 65536" in caught[2]
    assert "cannot be stored" in caught[3]  # it would be read back as a number
    node.before("3.0", name="x")(bad)
    with pytest.raises(ConfigError, match="has two hooks with the name 'x'"):
        node.before("3.0", name="x")(bad)


@pytest.mark.parametrize(
    ("kind", "is_kept"), [("before", True), ("before", False), ("migration", True)]
)
async def test_the_next_release_fixes_a_failed_hook(cluster, kind, is_kept):
    broken, fixed = Table(), Table()
    broken.error = OSError("no room")
    await cluster.start("a", "1.0")
    await upgrade(cluster, "a", getattr(broken, kind))

    async def has_failed():
        return any("no room" in one.evidence for one in (await cluster.blockers()).values())

    await cluster.until(has_failed)
    await cluster.stop("a")
    await cluster.start("a", "2.1", getattr(fixed, kind) if is_kept else None)
    await cluster.data_is("2.1")
    assert len(fixed.filled) == (6 if is_kept else 0)
