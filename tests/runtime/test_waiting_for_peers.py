"""The log and `why` name startups that wait for each other, and no others."""

import asyncio

import pytest

from peerupgrade import Node
from peerupgrade.api.responses import why_response
from peerupgrade.runtime.node import internals_of
from tests.support.guide import load


async def watch(node):
    async for peers in node.watch_peers():
        if any(peer.operating for peer in peers):
            return


async def poll(node, pause_s=0.1):
    while not any(peer.operating for peer in await node.peers()):
        await asyncio.sleep(pause_s)


async def in_other_task(node):
    await asyncio.create_task(watch(node))


async def slow(node):
    for _ in range(2):
        await node.peers()
        await node.peers()
        await asyncio.sleep(9)


async def slow_beside_watcher(node):
    watcher = asyncio.create_task(watch(node))
    await asyncio.sleep(15)
    watcher.cancel()


async def polls_and_is_then_slow(node):
    for _ in range(6):
        await node.peers()
        await asyncio.sleep(1)
    await asyncio.sleep(100)


async def polls_late(node):
    await asyncio.sleep(10)
    await poll(node)


async def told(cluster, caplog, startups, seconds):
    """Run the startups for a time. Return whether `why` has ever named them, and the log lines."""

    async def run(node, startup):
        internals_of(node).expect_reported_startup()
        await startup(node)
        node.startup_done()

    names = "abc"[: len(startups)]
    nodes = [await cluster.start(name, "1.0", Node.expect_startup, lock_ttl_s=3) for name in names]
    tasks, is_named = (
        [asyncio.create_task(run(*pair)) for pair in zip(nodes, startups, strict=True)],
        False,
    )
    for _ in range(seconds):
        await cluster.advance(seconds=1)
        is_named |= "wait for each other" in str(why_response(await nodes[0].operations.report()))
    for task in tasks:
        task.cancel()
    return is_named, caplog.text.count("wait for each other")


@pytest.mark.parametrize(
    ("startup", "seconds"),
    [(watch, 8), (poll, 8), (lambda node: poll(node, 5), 15), (in_other_task, 25)],
)
async def test_startups_that_wait_for_each_other_are_named(cluster, caplog, startup, seconds):
    assert await told(cluster, caplog, [startup] * 2, seconds) == (True, 2)


@pytest.mark.parametrize(
    "startups",
    [
        [slow, slow],
        [slow_beside_watcher, slow_beside_watcher],
        [watch, slow],
        [watch, watch, slow],
        [polls_and_is_then_slow, polls_late],
        [watch],
    ],
)
async def test_other_slow_startups_are_not(cluster, caplog, startups):
    assert await told(cluster, caplog, startups, 40) == (False, 0)


async def test_the_recipe_of_the_guide_ends_a_cold_start(cluster, caplog):
    recipe = load("wait_for_peers").wait_for_peers
    assert await told(cluster, caplog, [lambda node: recipe(node, 1)] * 2, 5) == (False, 0)
    assert all([(await node.peers())[0].operating for node in cluster.nodes.values()])
