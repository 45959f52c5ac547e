"""The load balancer of the demo, which learns by polling which services are ready."""

import pytest

from peerupgrade.lab.demo.agents import DemoCluster, DemoError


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
