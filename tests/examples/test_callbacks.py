"""An embedded node with a check and notifications, as the page `rollouts` describes them."""

import asyncio

import peerupgrade


async def test_a_node_with_a_check_is_notified_of_a_raise(cluster):
    notifications = asyncio.Queue()

    def release(node):
        @node.on_check(peerupgrade.Check(name="queue length", at_most=100, samples=5))
        async def measure(name):
            return 3

        node.on_notification(notifications.put, events=["raised"])

    node = await cluster.start("n1", "1.0", release)
    node.installed_changed("2.0")
    await node.wait_migrated("2.0")
    assert (await notifications.get()).event == "raised"
