"""A backlog accounts for the jobs that are sent or finished while the store is away."""

import asyncio

import pytest

from peerupgrade.errors import PeerUpgradeError
from peerupgrade.integrations.backlog import Backlog, records_of
from peerupgrade.integrations.job_records import new_key
from peerupgrade.runtime.life import outbox
from peerupgrade.runtime.node import internals_of


async def start(cluster):
    made = []

    def release(node):
        made.append(Backlog(node))
        made[0].drain_before("2.0")

    node = await cluster.start("a", "1.0", release)
    return node, made[0], records_of(made[0])


async def open_jobs(records):
    return sum(group.open for group in (await records.count()).groups)


def lose_replies(monkeypatch, node, *, arrives):
    """Let requests about jobs hang until the returned event is set, before or after they arrive."""
    store, goes_on = internals_of(node).connected.ports.store, asyncio.Event()
    call = store.call

    async def hang(request):
        if type(request).__name__ != "TrackJobs":
            return await call(request)
        reply = await call(request) if arrives else None
        await goes_on.wait()
        return reply or await call(request)

    monkeypatch.setattr(store, "call", hang)
    return goes_on


async def test_a_job_that_ends_during_an_outage_leaves_no_record(cluster):
    _, backlog, records = await start(cluster)
    headers = await backlog.add("1.0")
    cluster.cut_off("a")
    assert not await backlog.remove(headers)
    await cluster.advance(minutes=1)
    cluster.reconnect("a")
    await cluster.advance(minutes=1)
    assert await open_jobs(records) == 0


async def test_a_send_that_is_given_up_while_the_store_stalls_leaves_no_record(
    cluster, monkeypatch
):
    node, backlog, records = await start(cluster)
    goes_on = lose_replies(monkeypatch, node, arrives=True)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(backlog.add("1.0"), 3)
    goes_on.set()
    await cluster.advance(seconds=5)
    assert await open_jobs(records) == 0


async def test_an_upgrade_does_not_overtake_a_record_that_is_on_its_way(cluster, monkeypatch):
    node, _, records = await start(cluster)
    goes_on = lose_replies(monkeypatch, node, arrives=False)
    assert await records.deliver(records.opening(new_key(), "1.0")) is None
    node.installed_changed("2.0")
    await cluster.advance(minutes=1)
    assert str(node.status().record.data) == "1.0"
    goes_on.set()
    await node.wait_settled("2.0")
    await cluster.advance(minutes=1)
    assert (str(node.status().record.data), await open_jobs(records)) == ("1.0", 1)


async def test_a_job_is_due_when_it_was_meant_to_be_however_late_its_record(cluster):
    _, _, records = await start(cluster)
    cluster.cut_off("a")
    for due_in_s in (50, 3600):
        await records.deliver(records.opening(new_key(), "1.0", due_in_s))
    await cluster.advance(minutes=1)
    cluster.reconnect("a")
    await cluster.advance(seconds=20)
    (group,) = (await records.count()).groups
    assert (group.open, group.due) == (2, 1)


async def test_a_node_says_how_many_changes_it_had_to_give_up(cluster, monkeypatch, caplog):
    monkeypatch.setattr(outbox, "_KEPT_MAX", 2)
    _, backlog, records = await start(cluster)
    cluster.cut_off("a")
    for _ in range(3):
        await records.deliver(records.opening(new_key(), "1.0"))
    await cluster.stop("a")
    assert "3 changes of the backlog 'jobs' have not reached the store" in caplog.text
    with pytest.raises(PeerUpgradeError):
        await backlog.add("1.0")


async def test_a_job_of_a_reverted_change_holds_no_upgrade(cluster):
    node, backlog, _ = await start(cluster)
    await backlog.add("a change that the cluster has forgotten")
    node.installed_changed("2.0")
    await node.wait_migrated("2.0", timeout_s=60)
    assert await backlog.give_up(after="2.0") == 1
