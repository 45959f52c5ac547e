"""Work on machines with real agents, by other tools."""

import socket

import pytest

from peerupgrade.errors import ExitCode
from tests.support.waiting import eventually

pytestmark = pytest.mark.asyncio


async def test_a_slot_is_returned_after_a_restart_that_the_probes_have_missed(agents):
    def listen(port):
        return socket.create_server(("127.0.0.1", port), backlog=socket.SOMAXCONN)

    async def is_healthy():
        return (await agents.members("a"))["a"]["health"]["state"] == "healthy"

    async def is_returned():
        return (await agents.ask("a", "slot", "return", "a"))[0] == ExitCode.OK

    with listen(0) as program:
        port = program.getsockname()[1]
        await agents.form("a", health_address=f"127.0.0.1:{port}", health_interval_s="0.5")
        await eventually(is_healthy)
        await agents.ask("a", "slot", "take", "a")
        assert not await is_returned()
    with listen(port):
        await eventually(is_returned, 30)
