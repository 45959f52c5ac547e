"""A master job that needs the new release does its work once, when the gate opens."""

import asyncio

import pytest


@pytest.mark.parametrize(("waits", "answers"), [(False, [False, True]), (True, [True])])
@pytest.mark.parametrize("master", ["a", "b"])
async def test_a_job_that_begins_at_a_closed_gate(cluster, master, waits, answers):
    worked = []

    async def sweep(_epoch):
        pass

    def release(node):
        @node.while_master
        async def send_digests(_epoch):
            if waits:
                await node.wait_settled("2.0")
            worked.append(node.is_active("2.0"))

    def more_jobs(node):
        node.while_master(sweep, name="sweep")
        node.while_master(sweep, name="dust")

    old = await cluster.start("old", "1.0")
    await cluster.start("a", "2.0", more_jobs if master == "a" else None)
    await cluster.start("b", "2.0", release)
    await cluster.advance(seconds=60)
    assert cluster.store.state.record.master == master
    old.installed_changed("2.0")
    await cluster.advance(seconds=60)
    assert worked == answers


async def test_a_job_that_has_returned_at_an_open_gate_stays_off(cluster):
    runs = []

    def release(node):
        @node.while_master
        async def once(epoch):
            runs.append(epoch)

    await cluster.start("old", "1.0")
    await cluster.install("old", "2.0", release)
    await cluster.advance(seconds=60)
    before = runs.copy()
    await cluster.downgrade("1.0")
    await cluster.release_hold()
    await cluster.advance(seconds=60)
    assert cluster.nodes["old"].is_active("2.0")
    assert runs == before != []


@pytest.mark.parametrize(("then", "runs"), [("sleeps", 2), ("polls", 1), ("waits", 1)])
async def test_a_job_that_returns_after_the_switch_runs_again_if_it_has_missed_it(
    cluster, then, runs
):
    begun = []

    def release(node):
        @node.while_master
        async def send_digests(epoch):
            begun.append(epoch)
            while not node.is_active("2.0"):
                await (node.wait_settled("2.0") if then == "waits" else asyncio.sleep(100))
                if then != "polls":
                    return

    old = await cluster.start("old", "1.0")
    await cluster.start("b", "2.0", release)
    await cluster.advance(seconds=30)
    old.installed_changed("2.0")
    await cluster.advance(seconds=300)
    assert len(begun) == runs
