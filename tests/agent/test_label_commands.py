"""Labels whose values change while the agent runs."""

import pytest

from peerupgrade.agent import agent_node
from peerupgrade.agent.agent_node import AgentNode
from peerupgrade.errors import ConfigError
from peerupgrade.settings import Settings
from tests.support.waiting import eventually


@pytest.mark.asyncio
async def test_labels_follow_what_their_commands_print(tmp_path, monkeypatch):
    monkeypatch.setattr(agent_node, "_LABELS_S", 0.01)
    node = AgentNode(
        Settings(
            name="a",
            installed="1.0",
            listen="",
            state_dir=str(tmp_path),
            labels={"rack": "r1"},
            quarantine_s=0,
        )
    )
    printed = [{"role": "primary"}, ConfigError("it failed"), {"role": "replica"}]

    async def read():
        found = printed.pop(0) if len(printed) > 1 else printed[0]
        if isinstance(found, ConfigError):
            raise found
        return found

    node.read_labels_with(read)
    async with node:

        async def reported():
            snapshot = (await node.operations.report()).snapshot
            return snapshot and snapshot.members["a"].labels == {"rack": "r1", "role": "replica"}

        await eventually(reported)
