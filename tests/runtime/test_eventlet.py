"""A node refuses to start where eventlet has replaced the threads."""

import asyncio
import sys
from types import SimpleNamespace

import pytest

from peerupgrade import ConfigError, Node, Settings


@pytest.mark.parametrize("start", [Node.start_in_thread, lambda node: asyncio.run(node.start())])
def test_a_node_does_not_start_under_eventlet(monkeypatch, start):
    patcher = SimpleNamespace(is_monkey_patched={"thread"}.__contains__)
    monkeypatch.setitem(sys.modules, "eventlet.patcher", patcher)
    with pytest.raises(ConfigError, match="eventlet"):
        start(Node(Settings(cluster="shop", installed="1", standalone=True)))
