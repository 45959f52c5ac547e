"""The store refuses what a job or a hook writes after another node has taken over (R72)."""

import asyncio
import contextvars
from contextlib import suppress

import pytest

from peerupgrade import RefusedError
from peerupgrade.runtime.node import internals_of


class Counter:
    """Its first run is late: a task that it has started writes only when the test says so."""

    def __init__(self, start=asyncio.create_task):
        self.start, self.may_write, self.late = start, asyncio.Event(), None

    def job(self, node):
        node.while_master(self.work(node), name="count")

    def hook(self, node):
        node.migration("2.0", name="count")(self.work(node))

    def work(self, node):
        state = node.collection("state")
        state.format("1.0")

        async def write_late():
            await self.may_write.wait()
            await state.put("count", 14)

        async def count(_):
            await state.put("count", 43 if self.late else 13)
            self.late = self.late or self.start(write_late())
            await asyncio.Event().wait()

        return count


async def replaced(cluster, counter, release):
    """Let "a" begin the work and "b" take it over; return the collection."""
    await cluster.start("a", "1.0")
    await cluster.install("a", "2.0", release)
    await cluster.advance(seconds=5)
    state = (await cluster.start("b", "2.0", release)).collection("state")
    assert (await state.get("count")).value == 13
    await cluster.nodes["a"].operations.resign()
    await cluster.advance(seconds=30)
    assert (await state.get("count")).value == 43
    counter.may_write.set()
    return state


@pytest.mark.parametrize("kind", ["job", "hook"])
async def test_a_late_write_is_refused(cluster, kind):
    counter = Counter()
    state = await replaced(cluster, counter, getattr(counter, kind))
    with pytest.raises(RefusedError, match=rf"{kind}.* has lost its lock"):
        await counter.late
    assert (await state.get("count")).value == 43
    assert await cluster.nodes["a"].collection("state").put("count", 44)


async def test_a_task_with_a_context_of_its_own_outlasts_the_job(cluster):
    counter = Counter(lambda work: asyncio.create_task(work, context=contextvars.Context()))
    state = await replaced(cluster, counter, counter.job)
    await counter.late
    assert (await state.get("count")).value == 14


@pytest.mark.parametrize("master_has_it", [True, False])
async def test_a_job_saves_its_progress_while_it_ends(cluster, master_has_it):
    def release(node):
        state = node.collection("state")
        state.format("1.0")

        @node.while_master
        async def count(_epoch):
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
            await asyncio.sleep(2)
            await state.put("saved", True)

    def other_program(node):
        for name in () if master_has_it else ("one", "two"):
            node.while_master(asyncio.sleep, name=name)

    await cluster.start("a", "1.0", other_program)
    worker = await cluster.start("b", "1.0", release)
    await cluster.advance(seconds=30)
    assert bool(cluster.store.state.job_locks) != master_has_it
    await cluster.nodes["b" if master_has_it else "a"].operations.resign()
    await cluster.advance(seconds=60)
    assert await worker.collection("state").get("saved")


async def test_a_task_of_the_node_that_a_job_has_caused_is_not_part_of_it(cluster):
    def release(node):
        state = node.collection("state")
        state.format("1.0")

        async def restart():
            await asyncio.sleep(30)
            await state.put("restarted", True)

        @node.while_master
        async def sweep(_epoch):
            if not ordered:
                ordered.append(internals_of(node).connected.driver.spawn(restart()))

    ordered = []
    node = await cluster.start("a", "1.0", release)
    await cluster.start("b", "1.0", release)
    await cluster.advance(seconds=1)
    await node.operations.resign()
    await ordered[0]
    assert await node.collection("state").get("restarted")
