"""A node that waits says so in a warning, once, and its log is made of sentences."""

import asyncio
import logging

import pytest

from peerupgrade import Node, Settings
from peerupgrade.core.messages.requests import SetHold
from peerupgrade.runtime.life.reachable import start_reachable


def warnings(caplog):
    return [one.getMessage() for one in caplog.records if one.levelno >= logging.WARNING]


async def waiting(cluster, /, **settings):
    node = Node(Settings(name="a", installed="1.0", **settings), connect=cluster.connect)
    await node.start()
    cluster.nodes["a"], cluster.programs["a"] = node, None
    await cluster.advance(minutes=5)


async def test_a_new_cluster_says_how_many_nodes_it_lacks(cluster, caplog):
    await waiting(cluster, bootstrap_expect=3, cluster="web")
    (said,) = warnings(caplog)
    assert said.startswith("a: Waiting for 2 more nodes before the new cluster 'web' chooses")


async def test_a_node_says_that_its_store_is_down(cluster, caplog):
    cluster.store.down = True
    await waiting(cluster)
    (said,) = warnings(caplog)
    assert said.startswith("a: Waiting for the store. If it does not answer, start it")


async def test_a_wait_for_a_version_is_told_once(cluster, caplog):
    node = await cluster.start("a", "1.0")
    with pytest.raises(TimeoutError):
        await node.wait_settled("2.0", timeout_s=600)
    (said,) = warnings(caplog)
    assert "waits until every member operates at 2.0. The cluster acts at 1.0" in said
    assert "because no member has 2.0 yet" in said


@pytest.mark.parametrize("wait", [Node.wait_settled, Node.wait_migrated])
@pytest.mark.parametrize(
    ("other", "is_store_down", "cause"),
    [
        ("2.0", False, "because ann holds the acting version: month end."),
        ("1.0", False, "because b has 1.0"),
        ("2.0", True, "because the store does not answer."),
    ],
)
async def test_a_wait_names_its_real_cause(cluster, caplog, wait, other, is_store_down, cause):
    await (await cluster.start("a", "1.0")).operations.submit(SetHold("ann", "month end"))
    await cluster.start("b", other)
    node = await cluster.install("a", "2.0")
    cluster.store.down = is_store_down
    with pytest.raises(TimeoutError):
        await wait(node, "2.0", timeout_s=60)
    (said,) = (text for text in warnings(caplog) if "The program waits" in text)
    assert cause in said


async def test_an_upgrade_is_told_in_sentences_and_keeps_its_fields(cluster, caplog):
    caplog.set_level(logging.INFO, "peerupgrade")
    await cluster.start("a", "1.0")
    node = await cluster.install("a", "2.0")
    await node.wait_migrated("2.0")
    await cluster.advance(minutes=1)
    assert not warnings(caplog)
    said = {(one.event["event"], one.event["detail"]): one.getMessage() for one in caplog.records}
    assert said["committed", "formed"] == "a: The cluster has formed and acts at 1.0."
    assert said["acting", "2.0, was 1.0"] == "a: The cluster now acts at 2.0 instead of 1.0."
    assert [one for one in said.values() if not (one[3].isupper() and one.endswith("."))] == []


async def test_commands_reach_a_node_while_it_waits_and_a_cancelled_start_stops_it(cluster):
    settings = Settings(name="a", installed="1.0", bootstrap_expect=2)
    node = Node(settings, connect=cluster.connect)
    starting = asyncio.create_task(start_reachable(node))
    await cluster.advance(seconds=10)
    assert not starting.done()
    assert node.status().address.startswith("http://127.0.0.1:")
    blockers = (await node.operations.report()).blockers
    assert [one.evidence for one in blockers] == ["1 of 2 nodes have joined"]
    starting.cancel()
    await asyncio.wait([starting])
    assert not node.is_running


@pytest.mark.parametrize("leave", [True, False])
async def test_a_cancelled_stop_warns_if_the_node_was_to_leave(cluster, caplog, leave):
    node = await cluster.start("a", "1.0")
    async with node.guard():
        stopping = asyncio.create_task(node.stop(leave=leave))
        await cluster.advance(seconds=1)
        stopping.cancel()
        await asyncio.wait([stopping])
    assert stopping.cancelled()
    assert "a" in cluster.store.state.members
    assert ("a: The stop was cancelled" in caplog.text) == leave
