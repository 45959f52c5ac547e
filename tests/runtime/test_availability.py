"""An application is not less available for its node, whatever its settings."""

import asyncio

import pytest

import peerupgrade
from peerupgrade.core.rollout.commands import StartRollout
from peerupgrade.settings import WorkerSettings


def with_notes(node):
    notes = node.collection("notes")
    notes.format("1.0")
    notes.format("2.0", upgrade=lambda text: {"text": text}, downgrade=lambda note: note["text"])
    return notes


async def starting(cluster):
    """Return the only member, which has 2.0 and whose application is in its startup."""
    await cluster.start("old", "1.0")
    await cluster.stop("old", leave=True)
    return await cluster.start("new", "2.0", peerupgrade.Node.expect_startup)


async def test_a_node_counts_once_its_application_has_started(cluster):
    node = await starting(cluster)
    assert not node.is_active("2.0")
    await cluster.advance(seconds=15)
    assert str(cluster.store.state.record.floor) == "1.0"
    (blocker,) = (await node.operations.report()).blockers
    assert "has not finished its startup" in blocker.evidence
    node.startup_done()
    await cluster.advance(seconds=1)
    assert node.is_active("2.0")


async def test_a_startup_that_waits_for_its_version_does_not_hang(cluster):
    await (await starting(cluster)).wait_settled("2.0", timeout_s=60)


async def test_a_startup_that_polls_its_gate_does_not_hang(cluster, caplog):
    node = await starting(cluster)
    async with asyncio.timeout(60):
        while not node.is_active("2.0"):
            await asyncio.sleep(0.1)
    assert "node.startup_done()" in caplog.text


async def test_a_startup_that_waits_for_its_callback_does_not_hang(cluster):
    switched = asyncio.Event()

    def release(node):
        node.expect_startup()
        node.on_acting(lambda version, _previous: switched.set() if version == "2.0" else None)

    await cluster.start("old", "1.0")
    await cluster.stop("old", leave=True)
    await cluster.start("new", "2.0", release)
    await cluster.advance(seconds=10)
    assert not switched.is_set()
    await asyncio.wait_for(switched.wait(), 60)


async def test_a_suspended_node_keeps_its_answer_until_it_learns_of_a_downgrade(cluster):
    await cluster.start("other", "2.0")
    node = await cluster.start("a", "2.0", lease_s=3)
    cluster.cut_off("a")
    await cluster.advance(seconds=10)
    assert (node.operating, node.is_active("2.0")) == (None, True)
    cluster.reconnect("a")
    await node.wait_operating()
    await node.operations.set_away(True)
    await cluster.advance(seconds=1)
    await cluster.downgrade("1.0")
    assert not node.is_active("2.0")


async def test_a_member_starts_from_its_disk_while_the_store_is_down(cluster):
    await cluster.start("a", "2.0", on_stop="leave")
    cluster.store.down = True
    await cluster.stop("a", leave=True)
    node = await cluster.start("a", "2.0")
    async with node.guard() as version:
        assert (version, node.is_active("2.0")) == ("2.0", True)


async def test_a_start_does_not_hang_behind_a_dead_member(cluster):
    await cluster.start("dead", "1.0")
    await cluster.crash("dead")
    cluster.store.restart()
    with pytest.raises(peerupgrade.UnavailableError, match="peerupgrade exclude dead"):
        await cluster.start("a", "1.0", start_timeout_s=5, quarantine_s=12)


async def test_a_start_waits_without_limit_for_what_ends_by_itself(cluster):
    first = asyncio.create_task(cluster.start("a", "1.0", bootstrap_expect=2, start_timeout_s=1))
    await cluster.advance(minutes=5)
    await cluster.start("dead", "1.0", lease_s=60)
    await first
    await cluster.crash("dead")
    cluster.store.restart()
    assert (await cluster.start("b", "1.0", start_timeout_s=1)).operating == "1.0"


async def test_a_kill_during_the_stop_does_not_outlast_the_lease(cluster):
    old = await cluster.start("old", "1.0", lease_s=3)
    new = await cluster.start("new", "2.0")
    with old.guard_sync():
        stopping = asyncio.create_task(old.stop(leave=True))
        await cluster.advance(seconds=1)
        cluster.cut_off("old")
        await new.wait_settled("2.0", timeout_s=120)
    await stopping


async def test_a_write_that_a_raise_overtakes_is_encoded_again(cluster):
    def release(node):
        node.on_acting(lambda version, previous: asyncio.sleep(1.5 if previous else 0))
        return with_notes(node)

    await cluster.start("old", "1.0")
    await cluster.start("a", "2.0", release)
    await cluster.stop("old", leave=True)
    while str(cluster.store.state.record.acting) != "2.0":
        await asyncio.sleep(0.01)
    notes = cluster.programs["a"]
    assert notes.active_format == "1.0"
    await notes.put("new", {"text": "milk"}, expect=0)
    record = await notes.get("new")
    assert (record.format, record.value) == ("2.0", {"text": "milk"})


async def worker(cluster, **given):
    settings = WorkerSettings(name="web-1", installed="1.0", quarantine_s=0, listen="", **given)
    return await peerupgrade.Node(settings, connect=cluster.connect).__aenter__()


async def test_a_worker_holds_its_place_for_a_while(cluster):
    first = await worker(cluster)
    canary = await cluster.start("canary", "2.0")
    await first.stop()
    await cluster.advance(seconds=25)
    second = await worker(cluster)
    await cluster.advance(minutes=5)
    assert (second.operating, canary.operating) == ("1.0", "1.0")
    await second.stop()
    await canary.wait_settled("2.0", timeout_s=90)
    assert list(cluster.store.state.members) == ["canary"]


async def test_a_worker_with_a_lease_outwaits_an_outage_instead_of_ending_its_server(cluster):
    first = await worker(cluster, lease_s=10)
    cluster.store.down = True
    await first.stop()
    second = asyncio.create_task(worker(cluster, lease_s=10))
    await cluster.advance(minutes=5)
    cluster.store.down = False
    await (await second).stop()


async def test_a_rollout_waits_for_the_startup_of_an_application(cluster):
    await cluster.start("b", "1.0")  # the master, which is upgraded last
    (await cluster.start("a", "1.0", peerupgrade.Node.expect_startup)).startup_done()
    await cluster.advance(seconds=1)
    old = cluster.nodes["a"]
    await old.operations.run_command(StartRollout(version=old.scheme.parse("2.0"), by="ann"))
    await cluster.advance(seconds=10)
    new = await cluster.install("a", "2.0")
    await cluster.advance(minutes=2)
    assert cluster.nodes["b"].operating == "1.0"
    new.startup_done()
    await cluster.advance(minutes=2)
    assert cluster.nodes["b"].operating is None, "its turn has begun"


def test_a_node_leaves_when_its_event_loop_ends(cluster):
    async def main():
        await cluster.start("a", "1.0", on_stop="leave")
        await cluster.start("b", "1.0", on_stop="stay")

    asyncio.run(main())
    assert list(cluster.store.state.members) == ["b"]
