"""The load balancer of the demo, which learns by polling which services are ready."""

import pytest
from aiohttp import ClientSession

from peerupgrade.demo.agents import DemoCluster, DemoError
from peerupgrade.demo.load import NotesLoad


def test_a_node_that_was_undrained_after_the_last_poll_gets_the_requests(tmp_path):
    cluster = DemoCluster(tmp_path, "", None, 2)
    back, next_in_turn = cluster.nodes
    next_in_turn.is_ready = True
    assert cluster.next_node() is next_in_turn
    (next_in_turn.home / "drained").touch()
    assert cluster.next_node() is back
    (back.home / "drained").touch()
    with pytest.raises(DemoError, match="no node accepts requests"):
        cluster.next_node()


@pytest.mark.asyncio
async def test_requests_that_bypass_the_balancer_count_for_their_node(tmp_path):
    async with ClientSession() as session:
        cluster = DemoCluster(tmp_path, "", session, 2)  # not started, so its requests fail
        load = NotesLoad(session, cluster)
        load.notes["a"] = "text"
        await load.verify()
    assert ([node.requests for node in cluster.nodes], load.failed.total()) == ([1, 1], 2)
